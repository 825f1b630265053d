//! `/metrics` in Prometheus' text format. The counters of all workers are summed at each scrape.
//! `broker/docs/generate` lists all metrics in the manual, with their help texts.

use dunlin_api::ErrorCode;
use dunlin_process::version;
use hyper::StatusCode;
use prometheus::proto::MetricFamily;
use prometheus::{Encoder, TextEncoder};

use super::families::family;
use super::{alarms, backlogs, bridges, broker, feeds, limits, plugins, process, tenants, traffic};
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
    encode(families)
}

/// Handles a scrape of a starting node, which only has the metrics of its process and the `cluster` metrics.
pub fn metrics_reply_during_startup(mut cluster: Vec<MetricFamily>) -> Reply {
    cluster.push(build_info());
    cluster.extend(process::families());
    encode(cluster)
}

fn encode(mut families: Vec<MetricFamily>) -> Reply {
    // The encoder refuses a family without samples, such as that of the limits if all are unlimited.
    families.retain(|family| !family.get_metric().is_empty());
    let mut text = Vec::new();
    match TextEncoder::new().encode(&families, &mut text) {
        Ok(()) => reply::new(StatusCode::OK, prometheus::TEXT_FORMAT, text),
        Err(error) => reply::error(ErrorCode::Internal, &error.to_string()),
    }
}

fn families(admin: &Admin) -> Vec<MetricFamily> {
    let samples = broker::counters(admin)
        .into_iter()
        .chain(broker::gauges(admin));
    let plugins = plugins::families(&admin.listeners.borrow().plugins().stats());
    let bridges = bridges::families(&admin.bridges.borrow().stats());
    samples
        .map(|sample| family(sample.name, sample.help, [([], sample.value)]))
        .chain([build_info()])
        .chain(alarms::families(admin))
        .chain(traffic::families(admin))
        .chain(limits::families(admin))
        .chain(process::families())
        .chain(plugins)
        .chain(bridges)
        .chain(backlogs::families(admin))
        .chain(tenants::families(admin))
        .collect()
}

fn build_info() -> MetricFamily {
    let labels = [
        ("version", version::NUMBER),
        ("commit", version::COMMIT),
        ("rust", version::RUST),
    ];
    let help = "Version and build of this broker.";
    family("build_info", help, [(labels, 1.0)])
}
