//! Metrics of the broker, for Prometheus and for `GET stats`.

mod alarms;
mod audit;
mod backlogs;
pub mod backups;
mod bridges;
mod broker;
pub mod exposition;
mod families;
mod feeds;
mod instances;
mod limits;
mod logins;
mod plugins;
mod process;
mod scrub;
pub mod stats;
mod store;
mod tenants;
mod traffic;

/// Name, description and current value of a metric.
#[derive(Clone, Copy, Debug)]
pub struct MetricSample {
    /// Name of the metric without the prefix `dunlin_`.
    pub name: &'static str,
    /// One-line description of the metric.
    pub help: &'static str,
    /// Current value of the metric.
    pub value: f64,
}

impl MetricSample {
    /// Creates the sample of a metric with an integer value.
    pub fn new(name: &'static str, help: &'static str, value: u64) -> Self {
        let value = value as f64;
        MetricSample { name, help, value }
    }
}
