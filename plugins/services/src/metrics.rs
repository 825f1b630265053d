//! Metrics that a plugin sets.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Maximum number of metrics per plugin.
const MAX_NAMES: usize = 64;

/// Maximum length of a metric's name.
const MAX_NAME_BYTES: usize = 64;

/// Value of a plugin's metric.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MetricValue {
    /// Counter. Stops at `u64::MAX`.
    Counter(u64),
    /// Gauge with the last value that was set.
    Gauge(f64),
}

/// Metrics of a plugin by name.
///
/// Supports up to 64 names of 1 to 64 bytes. The first use of a name determines whether it is a
/// counter or a gauge. Invalid or excess updates are silently ignored, as the plugin API specifies.
#[derive(Debug, Default)]
pub struct PluginMetrics {
    /// Shared by the plugin's instances. The lock is held only for a lookup among 64 names.
    metrics: Mutex<BTreeMap<Box<str>, MetricValue>>,
}

impl PluginMetrics {
    /// Adds to a counter, which starts at 0.
    pub fn add(&self, name: &str, amount: u64) {
        self.update(name, MetricValue::Counter(0), |metric| {
            if let MetricValue::Counter(sum) = metric {
                *sum = sum.saturating_add(amount);
            }
        });
    }

    /// Sets a gauge.
    pub fn set(&self, name: &str, value: f64) {
        self.update(name, MetricValue::Gauge(value), |metric| {
            if let MetricValue::Gauge(old) = metric {
                *old = value;
            }
        });
    }

    /// Returns all metrics, sorted by name.
    pub fn snapshot(&self) -> Vec<(String, MetricValue)> {
        let metrics = self.metrics.lock();
        metrics
            .iter()
            .map(|(name, value)| (name.to_string(), *value))
            .collect()
    }

    /// Updates a metric. Inserts it with the value `first` if it is new and the limit isn't
    /// reached.
    fn update(&self, name: &str, first: MetricValue, change: impl FnOnce(&mut MetricValue)) {
        if name.is_empty() || name.len() > MAX_NAME_BYTES {
            return;
        }
        let mut metrics = self.metrics.lock();
        if let Some(value) = metrics.get_mut(name) {
            change(value);
        } else if metrics.len() < MAX_NAMES {
            change(metrics.entry(name.into()).or_insert(first));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_add_up_and_gauges_hold_the_last_value() {
        let metrics = PluginMetrics::default();
        metrics.add("requests", 2);
        metrics.add("requests", 3);
        metrics.set("load", 0.5);
        metrics.set("load", -1.25);
        let expected = vec![
            ("load".to_owned(), MetricValue::Gauge(-1.25)),
            ("requests".to_owned(), MetricValue::Counter(5)),
        ];
        assert_eq!(metrics.snapshot(), expected);
    }

    #[test]
    fn the_65th_name_is_ignored() {
        let metrics = PluginMetrics::default();
        for index in 0..80 {
            metrics.add(&format!("n{index:02}"), 1);
        }
        metrics.add("n00", 1);
        let read = metrics.snapshot();
        assert_eq!(read.len(), 64);
        assert_eq!(read[0], ("n00".to_owned(), MetricValue::Counter(2)));
        assert_eq!(read[63].0, "n63");
    }

    #[test]
    fn names_must_have_1_to_64_bytes() {
        let metrics = PluginMetrics::default();
        metrics.add("", 1);
        metrics.set(&"x".repeat(65), 1.0);
        metrics.set(&"x".repeat(64), 1.0);
        assert_eq!(metrics.snapshot().len(), 1);
    }

    #[test]
    fn a_counter_stops_at_its_largest_value() {
        let metrics = PluginMetrics::default();
        metrics.add("n", u64::MAX);
        metrics.add("n", 7);
        assert_eq!(metrics.snapshot()[0].1, MetricValue::Counter(u64::MAX));
    }

    #[test]
    fn a_counter_cannot_become_a_gauge() {
        let metrics = PluginMetrics::default();
        metrics.add("n", 1);
        metrics.set("n", 9.0);
        assert_eq!(metrics.snapshot()[0].1, MetricValue::Counter(1));
    }
}
