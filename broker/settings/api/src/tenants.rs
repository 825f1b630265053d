//! Tenants with their quotas and usage.

use crate::operation::{Operation, Role};
use crate::parameter::NODE;

pub const LIST: Operation<(), Tenants> = Operation::get(
    "list_tenants",
    "tenants",
    "Tenants with their quotas and usage",
)
.open_to_tenants()
.parameters(&[NODE])
.on_all_stores();

pub const DELETE: Operation<(), TenantDeleted> = Operation::delete(
    "delete_tenant",
    "tenants/{name}",
    "Delete all data of a tenant that is no longer configured",
)
.role(Role::Admin);

responses! {
    /// Tenants, with the sums of all nodes.
    pub struct Tenants {
        /// Tenants, sorted by name.
        pub tenants: Vec<Tenant>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    }

    /// Quotas and usage of a tenant. Counts of events begin at the start of each node.
    // Retained messages and presence states are not summed, because every node has all of them.
    pub struct Tenant {
        /// Name of the tenant.
        pub name: String,
        /// Whether the configuration has the tenant. If not, only its users or data remain, and its clients are refused.
        pub configured: bool,
        /// Connected clients.
        pub connections: u64 => sum,
        /// Persistent sessions, connected or offline.
        pub sessions: u64 => sum,
        /// Size of the queues of persistent sessions, and of the tenant's messages in declared queues and their dead letters.
        pub queued_bytes: u64 => sum,
        /// Size of the tenant's messages in streams.
        pub stream_bytes: u64 => sum,
        /// Size of the queues of clean sessions, not counting the first 64 KiB of each queue.
        pub buffered_bytes: u64 => sum,
        /// Number of retained presence states (online or offline) of the tenant's clients.
        pub states: u64,
        /// Size of the retained presence states of the tenant's clients.
        pub state_bytes: u64,
        /// Retained messages.
        pub retained_messages: u64,
        /// Size of the retained messages.
        pub retained_bytes: u64,
        /// Messages from clients.
        pub received: u64 => sum,
        /// Payload bytes from clients.
        pub received_bytes: u64 => sum,
        /// Messages to clients.
        pub sent: u64 => sum,
        /// Payload bytes to clients.
        pub sent_bytes: u64 => sum,
        /// Times that a client waited for a rate limit.
        pub throttled: u64 => sum,
        /// Clients refused because of `max_connections` or `max_sessions`.
        pub refused_connections: u64 => sum,
        /// Messages refused because of `max_stored_bytes`.
        pub refused_messages: u64 => sum,
        /// Quota for `connections`, if there is one.
        pub max_connections: Option<u64>,
        /// Quota for `sessions`, if there is one.
        pub max_sessions: Option<u64>,
        /// Quota for `queued_bytes` and `retained_bytes` together, if there is one.
        pub max_stored_bytes: Option<u64>,
        /// Quota for the rate of messages on each node, if there is one.
        pub messages_per_second: Option<u64>,
        /// Quota for the rate of bytes on each node, if there is one.
        pub bytes_per_second: Option<u64>,
    }

    /// Data of a tenant that a request has deleted.
    pub struct TenantDeleted {
        /// Managed users.
        pub users: u64,
        /// Managed rules for the tenant's users or topics.
        pub rules: u64,
        /// Bans of the tenant's users and client IDs.
        pub bans: u64,
        /// Sessions, with their queued messages.
        pub sessions: u64,
        /// Retained messages, including Sparkplug certificates and the states of clients.
        pub retained_messages: u64,
        /// Queues and streams that were searched, sorted by name.
        pub queues_and_streams: Vec<DeletedMessages>,
        /// Definitions and files that still name the tenant.
        pub warnings: Vec<String>,
    }

    /// Messages of a tenant that a queue or stream has deleted.
    pub struct DeletedMessages {
        /// Kind and name, such as `queue jobs`.
        pub name: String,
        /// Number of messages and dead letters.
        pub messages: u64,
    }
}
