//! Metrics of message traffic: latencies, traffic by listener, and disconnects by reason.

use std::collections::BTreeMap;

use dunlin_data_dir::storage::Storage;
use dunlin_metrics::{DeliveryPath, DisconnectReason, RecipientKind, Timing};
use dunlin_text::prometheus::{histogram_metric, long_histogram_metric, metric_family};
use dunlin_text::timestamps::unix_seconds;
use prometheus::proto::{MetricFamily, MetricType};

use super::families::family;
use crate::context::Admin;

/// Returns the latencies of the broker, the traffic of its listeners, and the reasons of disconnects.
pub fn families(admin: &Admin) -> Vec<MetricFamily> {
    let mut families = latency_families(admin);
    families.extend(listener_traffic(admin));
    families.push(disconnects(admin));
    families
}

fn latency_families(admin: &Admin) -> Vec<MetricFamily> {
    let metrics = admin.router.metrics();
    let histogram = |name, help, metrics| metric_family(MetricType::HISTOGRAM, name, help, metrics);
    let one = |timing| vec![histogram_metric(&metrics.histogram(timing), &[])];
    let deliveries = [("here", false), ("node", true)].map(|(publisher, from_node)| {
        RecipientKind::ALL.map(|recipient| {
            let times = metrics.delivery_times(DeliveryPath {
                from_node,
                recipient,
            });
            let labels = [("publisher", publisher), ("recipient", recipient.name())];
            long_histogram_metric(&times, &labels)
        })
    });
    let mut families = vec![
        histogram(
            "delivery_seconds",
            "Time from accepting a message to its recipient's acknowledgement, or to writing it at QoS 0, including \
             queues and other nodes. Estimated from a sample under load.",
            deliveries.into_iter().flatten().collect(),
        ),
        histogram(
            "acknowledgement_seconds",
            "Time from reading a PUBLISH to sending PUBACK or PUBREC.",
            one(Timing::Acknowledgement),
        ),
        histogram(
            "authentication_seconds",
            "Duration of client authentication.",
            one(Timing::Authentication),
        ),
    ];
    if let Storage::Disk(disk) = &admin.storage {
        families.push(histogram(
            "store_commit_seconds",
            "Duration of a commit.",
            vec![histogram_metric(&disk.log().commit_times(), &[])],
        ));
    }
    families
}

fn listener_traffic(admin: &Admin) -> Vec<MetricFamily> {
    let traffic = admin.router.metrics().traffic();
    let bytes = traffic.iter().flat_map(|(listener, total)| {
        let both = [("in", total.received_bytes), ("out", total.sent_bytes)];
        both.map(|(direction, bytes)| {
            let labels = [("listener", &**listener), ("direction", direction)];
            (labels, bytes as f64)
        })
    });
    let refused = traffic
        .iter()
        .map(|(listener, total)| ([("listener", &**listener)], total.refused as f64));
    vec![
        family(
            "listener_bytes_total",
            "MQTT bytes received and sent by a listener.",
            bytes,
        ),
        family(
            "listener_refused_total",
            "Connections refused by a listener, for any reason.",
            refused,
        ),
    ]
}

/// Returns the open sockets and the certificates of the listeners.
pub fn listeners(admin: &Admin) -> Vec<MetricFamily> {
    let connections = admin.listeners.borrow().connection_counts();
    let connections = connections
        .iter()
        .map(|(listener, count)| ([("listener", listener.as_str())], f64::from(*count)));
    let mut families = vec![family(
        "listener_connections",
        "Connections of a listener, including those that have not sent CONNECT yet.",
        connections,
    )];
    // Several listeners may have the same name, if the operating system chose their ports. The earliest expiry is
    // reported for them.
    let mut expiries = BTreeMap::new();
    for (listener, _, chain) in admin.certificates() {
        let Some(expiry) = chain.first().map(|server| server.end) else {
            continue;
        };
        let first = expiries.entry(listener).or_insert(expiry);
        *first = expiry.min(*first);
    }
    let expiries = expiries
        .iter()
        .map(|(listener, expiry)| ([("listener", listener.as_str())], unix_seconds(*expiry)));
    families.push(family(
        "certificate_expiry_timestamp_seconds",
        "Expiry time of a listener's certificate, in seconds since 1970.",
        expiries,
    ));
    families
}

fn disconnects(admin: &Admin) -> MetricFamily {
    let metrics = admin.router.metrics();
    let counts = DisconnectReason::ALL.iter().map(|reason| {
        let count = metrics.disconnects(*reason) as f64;
        ([("reason", reason.name())], count)
    });
    family(
        "disconnects_total",
        "Connections that ended after a successful CONNACK, by reason.",
        counts,
    )
}
