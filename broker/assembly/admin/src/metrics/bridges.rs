//! Metrics of bridges and webhooks.

use dunlin_bridge::TrafficSnapshot;
use dunlin_bridge_runner::BridgeStats;
use dunlin_text::prometheus::{histogram_metric, metric_family};
use prometheus::proto::{MetricFamily, MetricType};

use super::families::{partitioned_family, with_partition};

/// Returns the Prometheus metrics of all bridges and webhooks.
pub fn families(bridges: &[BridgeStats]) -> Vec<MetricFamily> {
    if bridges.is_empty() {
        return Vec::new();
    }
    let each = |name, help, value: fn(&BridgeStats) -> u64| {
        let values = bridges.iter().map(|bridge| {
            let labels = [("bridge", bridge.name.as_str())];
            (labels, bridge.partition.as_ref(), value(bridge) as f64)
        });
        partitioned_family(name, help, values)
    };
    let mut directions = Vec::new();
    for bridge in bridges {
        let status = &bridge.status;
        for (direction, traffic) in [("out", &status.outgoing), ("in", &status.incoming)] {
            let labels = [("bridge", bridge.name.as_str()), ("direction", direction)];
            directions.push((labels, bridge.partition.as_ref(), traffic));
        }
    }
    let traffic = |name, help, value: fn(&TrafficSnapshot) -> u64| {
        let values = directions
            .iter()
            .map(|&(labels, partition, traffic)| (labels, partition, value(traffic) as f64));
        partitioned_family(name, help, values)
    };
    let answers = directions.iter().map(|&(labels, partition, traffic)| {
        with_partition(histogram_metric(&traffic.latencies, &labels), partition)
    });
    vec![
        metric_family(
            MetricType::HISTOGRAM,
            "bridge_answer_seconds",
            "Time until the remote broker confirms a message above QoS 0, or until a web server \
             responds to a webhook request.",
            answers.collect(),
        ),
        each(
            "bridge_connected",
            "1 while the bridge is connected.",
            |bridge| bridge.status.connected.into(),
        ),
        each(
            "bridge_in_flight",
            "Messages sent by a bridge that are not confirmed yet.",
            |bridge| bridge.status.in_flight,
        ),
        each(
            "bridge_stored_dead_letters",
            "Dead letters of a bridge that wait for an operator to retry or delete them.",
            |bridge| bridge.dead_letters,
        ),
        each(
            "bridge_reconnects_total",
            "Reconnects of a bridge.",
            |bridge| bridge.status.reconnects,
        ),
        traffic(
            "bridge_messages_total",
            "Messages transferred by a bridge.",
            |traffic| traffic.messages,
        ),
        traffic(
            "bridge_bytes_total",
            "Bytes of messages transferred by a bridge.",
            |traffic| traffic.bytes,
        ),
        traffic(
            "bridge_dropped_total",
            "Messages dropped by a bridge because they were too large, expired or refused, or had \
             QoS 0 while the remote side was disconnected.",
            |traffic| traffic.dropped,
        ),
        traffic(
            "bridge_skipped_total",
            "Messages skipped because their destination rejects them permanently or a plugin always \
             fails on them. Those that are lost also count as dropped.",
            |traffic| traffic.skipped,
        ),
        traffic(
            "bridge_dead_letters_total",
            "Skipped messages that were published on the dead-letter topic.",
            |traffic| traffic.dead_letters,
        ),
        traffic(
            "bridge_filtered_total",
            "Messages removed by a bridge, by its map or to prevent loops.",
            |traffic| traffic.filtered,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use dunlin_bridge::StatusSnapshot;

    use super::*;

    #[test]
    fn metrics_have_labels_for_bridge_and_direction() {
        assert!(families(&[]).is_empty());
        let bridge = BridgeStats {
            name: "cloud".into(),
            status: StatusSnapshot {
                connected: true,
                outgoing: TrafficSnapshot {
                    messages: 3,
                    ..TrafficSnapshot::default()
                },
                ..StatusSnapshot::default()
            },
            ..BridgeStats::default()
        };
        let text = prometheus::TextEncoder::new().encode_to_string(&families(&[bridge]));
        let text = text.expect("metrics");
        for line in [
            "dunlin_bridge_connected{bridge=\"cloud\"} 1",
            "dunlin_bridge_messages_total{bridge=\"cloud\",direction=\"out\"} 3",
            "dunlin_bridge_messages_total{bridge=\"cloud\",direction=\"in\"} 0",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }
}
