//! Metrics of each tenant on this node.

use dunlin_api::tenants::Tenant;
use prometheus::proto::MetricFamily;

use super::families::family;
use crate::context::Admin;
use crate::tenant_state;

/// Name, description and value of a metric. Quotas that aren't set have no value.
type Definition = (&'static str, &'static str, fn(&Tenant) -> Option<u64>);

/// Usage that adds up over the nodes.
const USAGE: &[Definition] = &[
    (
        "tenant_connections",
        "Connected clients, by tenant.",
        |it| Some(it.connections),
    ),
    (
        "tenant_sessions",
        "Persistent sessions, connected or offline, by tenant.",
        |it| Some(it.sessions),
    ),
    (
        "tenant_queued_bytes",
        "Size of the queues of persistent sessions, and of the messages and dead letters in declared queues, by tenant.",
        |it| Some(it.queued_bytes),
    ),
    (
        "tenant_stream_bytes",
        "Size of the messages in streams, by tenant.",
        |it| Some(it.stream_bytes),
    ),
    (
        "tenant_buffered_bytes",
        "Size of the queues of clean sessions beyond 64 KiB each, by tenant.",
        |it| Some(it.buffered_bytes),
    ),
    (
        "tenant_messages_received_total",
        "Messages from clients, by tenant.",
        |it| Some(it.received),
    ),
    (
        "tenant_received_bytes_total",
        "Payload bytes from clients, by tenant.",
        |it| Some(it.received_bytes),
    ),
    (
        "tenant_messages_sent_total",
        "Messages to clients, by tenant.",
        |it| Some(it.sent),
    ),
    (
        "tenant_sent_bytes_total",
        "Payload bytes to clients, by tenant.",
        |it| Some(it.sent_bytes),
    ),
    (
        "tenant_throttled_total",
        "Times that a client waited for a rate limit, by tenant.",
        |it| Some(it.throttled),
    ),
    (
        "tenant_connections_refused_total",
        "Clients refused because of max_connections or max_sessions, by tenant.",
        |it| Some(it.refused_connections),
    ),
    (
        "tenant_messages_refused_total",
        "Messages refused because of max_stored_bytes, by tenant.",
        |it| Some(it.refused_messages),
    ),
];

/// Values that are the same on every node.
const SHARED: &[Definition] = &[
    (
        "tenant_states",
        "Retained states of clients, by tenant.",
        |it| Some(it.states),
    ),
    (
        "tenant_state_bytes",
        "Size of the retained states of clients, by tenant.",
        |it| Some(it.state_bytes),
    ),
    (
        "tenant_retained_messages",
        "Retained messages, by tenant.",
        |it| Some(it.retained_messages),
    ),
    (
        "tenant_retained_bytes",
        "Size of the retained messages, by tenant.",
        |it| Some(it.retained_bytes),
    ),
    (
        "tenant_max_connections",
        "Quota of a tenant for connections in the cluster.",
        |it| it.max_connections,
    ),
    (
        "tenant_max_sessions",
        "Quota of a tenant for persistent sessions in the cluster.",
        |it| it.max_sessions,
    ),
    (
        "tenant_max_stored_bytes",
        "Quota of a tenant for queued and retained bytes in the cluster.",
        |it| it.max_stored_bytes,
    ),
];

/// Returns what each tenant uses in this process.
pub fn usage(admin: &Admin) -> Vec<MetricFamily> {
    families(admin, USAGE)
}

/// Returns the retained messages and quotas of each tenant.
pub fn shared(admin: &Admin) -> Vec<MetricFamily> {
    families(admin, SHARED)
}

fn families(admin: &Admin, definitions: &[Definition]) -> Vec<MetricFamily> {
    let tenants = tenant_state::all(admin);
    let mut families = Vec::new();
    for (name, help, value) in definitions {
        let values = tenants
            .iter()
            .filter_map(|tenant| Some(([("tenant", tenant.name.as_str())], value(tenant)? as f64)));
        families.push(family(name, help, values));
    }
    families
}
