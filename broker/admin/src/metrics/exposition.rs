//! `/metrics` in Prometheus' text format. The counters of all workers are summed at each scrape.
//! `broker/docs/generate` lists all metrics in the manual, with their help texts.

use dunlin_subsystems::version;
use dunlin_text::prometheus::{labelled_metric, metric_family};
use hyper::StatusCode;
use prometheus::proto::{MetricFamily, MetricType};
use prometheus::{Encoder, TextEncoder};

use super::MetricSample;
use super::{alarms, bridges, broker, feeds, limits, plugins, process, queues, tenants, traffic};
use crate::context::Admin;
use crate::feed_state;
use crate::http::reply::{self, Reply};

/// Handles a scrape by Prometheus.
pub async fn handle(admin: &Admin) -> Reply {
    let mut families = families(admin);
    families.extend(feeds::families(
        &feed_state::statuses_on_this_node(admin, |_| true).await,
    ));
    families.extend(admin.cluster.metrics(&admin.router).await);
    encode(&families)
}

/// Handles a scrape of a starting node, which only has the metrics of its process and the `cluster` metrics.
pub fn metrics_reply_during_startup(mut cluster: Vec<MetricFamily>) -> Reply {
    cluster.push(build_info());
    cluster.extend(process::families());
    encode(&cluster)
}

fn encode(families: &[MetricFamily]) -> Reply {
    let mut text = Vec::new();
    match TextEncoder::new().encode(families, &mut text) {
        Ok(()) => reply::new(StatusCode::OK, prometheus::TEXT_FORMAT, text),
        Err(error) => reply::error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

fn families(admin: &Admin) -> Vec<MetricFamily> {
    let counters = broker::counters(admin).into_iter();
    let gauges = broker::gauges(admin).into_iter();
    let plugins = plugins::families(&admin.listeners.borrow().plugins().stats());
    let bridges = bridges::families(&admin.bridges.borrow().stats());
    counters
        .map(|sample| family(MetricType::COUNTER, &sample))
        .chain(gauges.map(|sample| family(MetricType::GAUGE, &sample)))
        .chain([build_info(), alarms::family(admin)])
        .chain(traffic::families(admin))
        .chain(limits::families(admin))
        .chain(process::families())
        .chain(plugins)
        .chain(bridges)
        .chain(queues::families(admin))
        .chain(tenants::families(admin))
        .collect()
}

fn family(kind: MetricType, sample: &MetricSample) -> MetricFamily {
    let metric = labelled_metric(kind, sample.value, &[]);
    metric_family(kind, sample.name, sample.help, vec![metric])
}

fn build_info() -> MetricFamily {
    let labels = [
        ("version", version::NUMBER),
        ("commit", version::COMMIT),
        ("rust", version::RUST),
    ];
    metric_family(
        MetricType::GAUGE,
        "build_info",
        "Version and build of this broker.",
        vec![labelled_metric(MetricType::GAUGE, 1.0, &labels)],
    )
}
