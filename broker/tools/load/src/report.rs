//! Results of `dunlin bench`, printed as a line of JSON or as a table with one row.

use crate::histogram::Histogram;
use crate::plan::Pace;
use crate::topology::Pattern;
use serde::Serialize;
use std::time::Duration;

/// Result of a message traffic measurement.
#[derive(Debug, Serialize)]
pub struct TrafficReport {
    /// Pattern of topics that connects publishers and subscribers.
    pub pattern: Pattern,
    /// Number of publishers.
    pub publishers: u32,
    /// Number of subscribers.
    pub subscribers: u32,
    /// QoS of messages and subscriptions.
    pub qos: u8,
    /// Protocol level: 3 (MQTT 3.1), 4 (MQTT 3.1.1) or 5.
    pub protocol_level: u8,
    /// Whether the subscribers have persistent sessions.
    pub persistent: bool,
    /// Payload size in bytes.
    pub payload_bytes: usize,
    /// Pace at which publishers sent messages.
    pub pace: Pace,
    /// Duration of the measurement in seconds.
    pub seconds: f64,
    /// Number of deliveries during the measurement.
    pub deliveries: u64,
    /// Number of QoS 1 and 2 messages that the broker acknowledged during the measurement.
    pub acknowledged: u64,
    /// Bytes that the broker wrote to disks per acknowledged message.
    pub broker_written_bytes: Option<f64>,
    /// CPU time of the broker per delivery in microseconds.
    pub broker_cpu_us: Option<f64>,
    /// CPU time of the load generator per delivery in microseconds.
    pub our_cpu_us: f64,
    /// Latency from the scheduled time of a message to its delivery.
    pub latency: Option<Latency>,
    /// Latency from the scheduled time of a QoS 1 or 2 message to its last acknowledgement.
    pub acknowledgement: Option<Latency>,
    /// Number of sent messages in the whole benchmark run, including the warm-up.
    pub sent: u64,
    /// Number of deliveries in the whole benchmark run, including the warm-up.
    pub delivered: u64,
    /// Number of deliveries that were missing or out of order.
    pub lost: u64,
    /// Number of duplicate deliveries, including those that arrived after they were counted as missing.
    pub repeated: u64,
}

/// Result of an idle connection measurement.
#[derive(Debug, Serialize)]
pub struct IdleReport {
    /// Number of connections.
    pub connections: usize,
    /// Connections per second, until CONNACK.
    pub connects_per_second: f64,
    /// CPU time of the broker per connection until CONNACK, in microseconds.
    pub connect_cpu_us: f64,
    /// CPU time of the broker per connection from CONNACK to SUBACK, in microseconds.
    pub subscribe_cpu_us: f64,
    /// Resident memory of the broker per connection in bytes.
    pub connection_bytes: f64,
    /// Time from the start of a connection to its CONNACK, including all handshakes.
    pub connack: Option<Latency>,
}

/// Result of measuring short connections.
#[derive(Debug, Serialize)]
pub struct ShortConnectionsReport {
    /// Number of clients.
    pub clients: usize,
    /// Clients per second, from the first CONNECT to the last DISCONNECT.
    pub clients_per_second: f64,
    /// CPU time of the broker per client in microseconds.
    pub broker_cpu_us: f64,
    /// Time from the start of a connection to its CONNACK, including all handshakes.
    pub connack: Option<Latency>,
}

/// Result of taking numbered devices through a step.
#[derive(Debug, Serialize)]
pub struct DevicesReport {
    /// Number of devices.
    pub devices: usize,
    /// Devices per second, from the first CONNECT to the last DISCONNECT.
    pub devices_per_second: f64,
    /// CPU time of the broker per device in microseconds.
    pub broker_cpu_us: Option<f64>,
}

/// Result of measuring SUBSCRIBE requests.
#[derive(Debug, Serialize)]
pub struct SubscribeReport {
    /// Number of subscriptions.
    pub subscriptions: u32,
    /// CPU time of the broker per subscription in microseconds.
    pub broker_cpu_us: Option<f64>,
    /// Latency from SUBSCRIBE to SUBACK.
    pub latency: Option<Latency>,
}

/// Latency percentiles in microseconds.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Latency {
    /// Median latency.
    pub p50_us: f64,
    /// 99th percentile of the latencies.
    pub p99_us: f64,
    /// 99.9th percentile of the latencies.
    pub p999_us: f64,
    /// Maximum latency.
    pub max_us: f64,
}

impl Latency {
    /// Returns the percentiles of `histogram`, or `None` if it is empty.
    pub fn from_histogram(histogram: &Histogram) -> Option<Latency> {
        let us = |latency: Duration| latency.as_secs_f64() * 1e6;
        Some(Latency {
            p50_us: us(histogram.percentile(0.5)?),
            p99_us: us(histogram.percentile(0.99)?),
            p999_us: us(histogram.percentile(0.999)?),
            max_us: us(histogram.longest()?),
        })
    }
}

/// Column names and values of a report. Missing results have no column.
pub type Columns = Vec<(&'static str, String)>;

/// Report that can be printed as JSON or as a table.
pub trait Report: Serialize {
    /// Returns the names and values of the table columns.
    fn columns(&self) -> Columns;

    /// Returns `false` if the broker delivered a message more than once, or lost a QoS 1 or 2 message.
    fn is_complete(&self) -> bool {
        true
    }
}

impl Report for TrafficReport {
    fn columns(&self) -> Columns {
        let mut columns = vec![
            ("pattern", format!("{:?}", self.pattern).to_lowercase()),
            ("publishers", self.publishers.to_string()),
            ("subscribers", self.subscribers.to_string()),
            ("QoS", self.qos.to_string()),
            ("payload", self.payload_bytes.to_string()),
            (
                "deliveries/s",
                format!("{:.0}", self.deliveries as f64 / self.seconds),
            ),
            ("our us", format!("{:.2}", self.our_cpu_us)),
        ];
        columns.extend(
            self.broker_cpu_us
                .map(|us| ("broker us", format!("{us:.2}"))),
        );
        columns.extend(self.latency.iter().flat_map(Latency::columns));
        if let Some(latency) = &self.acknowledgement {
            columns.push(("ack p50 us", format!("{:.0}", latency.p50_us)));
            columns.push(("ack p99 us", format!("{:.0}", latency.p99_us)));
        }
        if let Some(bytes) = self.broker_written_bytes {
            columns.push(("written", format!("{bytes:.0}")));
        }
        columns.push(("lost", self.lost.to_string()));
        columns.push(("repeated", self.repeated.to_string()));
        columns
    }

    fn is_complete(&self) -> bool {
        self.repeated == 0 && (self.qos == 0 || self.lost == 0)
    }
}

impl Report for IdleReport {
    fn columns(&self) -> Columns {
        let mut columns = vec![
            ("connections", self.connections.to_string()),
            ("connects/s", format!("{:.0}", self.connects_per_second)),
            ("connect us", format!("{:.1}", self.connect_cpu_us)),
            ("subscribe us", format!("{:.1}", self.subscribe_cpu_us)),
            ("bytes", format!("{:.0}", self.connection_bytes)),
        ];
        columns.extend(self.connack.iter().flat_map(Latency::connack_columns));
        columns
    }
}

impl Report for ShortConnectionsReport {
    fn columns(&self) -> Columns {
        let mut columns = vec![
            ("clients", self.clients.to_string()),
            ("clients/s", format!("{:.0}", self.clients_per_second)),
            ("broker us", format!("{:.1}", self.broker_cpu_us)),
        ];
        columns.extend(self.connack.iter().flat_map(Latency::connack_columns));
        columns
    }
}

impl Report for DevicesReport {
    fn columns(&self) -> Columns {
        let mut columns = vec![
            ("devices", self.devices.to_string()),
            ("devices/s", format!("{:.0}", self.devices_per_second)),
        ];
        columns.extend(
            self.broker_cpu_us
                .map(|us| ("broker us", format!("{us:.1}"))),
        );
        columns
    }
}

impl Report for SubscribeReport {
    fn columns(&self) -> Columns {
        let mut columns = vec![("subscriptions", self.subscriptions.to_string())];
        columns.extend(
            self.broker_cpu_us
                .map(|us| ("broker us", format!("{us:.2}"))),
        );
        columns.extend(self.latency.iter().flat_map(Latency::columns));
        columns
    }
}

impl Latency {
    fn columns(&self) -> Columns {
        vec![
            ("p50 us", format!("{:.0}", self.p50_us)),
            ("p99 us", format!("{:.0}", self.p99_us)),
            ("p99.9 us", format!("{:.0}", self.p999_us)),
            ("max us", format!("{:.0}", self.max_us)),
        ]
    }

    fn connack_columns(&self) -> Columns {
        vec![
            ("CONNACK p50 us", format!("{:.0}", self.p50_us)),
            ("CONNACK p99 us", format!("{:.0}", self.p99_us)),
        ]
    }
}

/// Formats a table with a heading and one row.
pub fn table(columns: &Columns) -> String {
    let mut lines = [String::new(), String::new()];
    for (name, value) in columns {
        let width = name.len().max(value.len()) + 2;
        lines[0] += &format!("{name:>width$}");
        lines[1] += &format!("{value:>width$}");
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_fit_their_widest_cell() {
        let columns = vec![("a", "1000".to_owned()), ("longer", "2".to_owned())];
        assert_eq!(table(&columns), "     a  longer\n  1000       2");
    }

    #[test]
    fn empty_histogram_has_no_percentiles() {
        let mut histogram = Histogram::default();
        assert!(Latency::from_histogram(&histogram).is_none());
        histogram.record(2_000);
        assert_eq!(
            Latency::from_histogram(&histogram).map(|l| l.p99_us),
            Some(2.0)
        );
    }
}
