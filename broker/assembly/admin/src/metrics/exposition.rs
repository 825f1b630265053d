//! `/metrics` in Prometheus' text format. The counters of all workers are summed at each scrape.
//! `broker/docs/generate` lists all metrics in the manual, with their help texts.
//!
//! Each metric belongs to one of three groups, so that sums over a cluster count nothing twice:
//!
//! | Group | Reported by |
//! |---|---|
//! | [`of_node`] | Nodes |
//! | [`of_process`] | Nodes and failover instances |
//! | [`of_sessions`] | Nodes and failover instances, while they have a lease |

use dunlin_api::ErrorCode;
use dunlin_cluster_runtime::{Cluster, leader_metric};
use dunlin_process::version;
use dunlin_router::Router;
use hyper::StatusCode;
use prometheus::TextEncoder;
use prometheus::proto::MetricFamily;

use super::families::family;
use super::instances::{self, Instance};
use super::{
    MetricSample, alarms, backlogs, bridges, broker, feeds, limits, logins, plugins, process,
    tenants, traffic,
};
use crate::context::Admin;
use crate::feed_state;
use crate::http::reply::{self, Reply};

/// Handles a scrape by Prometheus.
pub async fn handle(admin: &Admin) -> Reply {
    let (instances, mut families, sessions) = tokio::join!(
        instances::ask(&admin.cluster),
        of_node(admin),
        of_sessions(admin)
    );
    families.extend(of_process(admin));
    families.extend(sessions);
    encode(families, &instances)
}

/// Handles the request with which a node asks its failover instance for its part of a scrape.
pub async fn handle_for_parent(admin: &Admin) -> Reply {
    let mut families = of_process(admin);
    families.extend(of_sessions(admin).await);
    encode(families, &[])
}

/// Handles a scrape of a starting node, which only has the metrics of its process, the cluster and its failover
/// instances. `member` is `None` while a child process acts as the cluster member and restores the store.
pub async fn handle_during_startup(
    name: &str,
    member: Option<(&Cluster, &Router)>,
    has_leader: bool,
) -> Reply {
    let (instances, mut families) = match member {
        Some((cluster, router)) => tokio::join!(instances::ask(cluster), cluster.metrics(router)),
        None => (Vec::new(), vec![leader_metric(has_leader)]),
    };
    families.extend(identity(name));
    families.extend(process::families());
    encode(families, &instances)
}

/// Returns the metrics that a failover instance would only repeat: it shares the sockets, limits, disk and configuration
/// of its node, and has the same retained messages and view of the cluster.
async fn of_node(admin: &Admin) -> Vec<MetricFamily> {
    let mut families = Vec::from(identity(&admin.name));
    families.extend(unlabelled(broker::node_gauges(admin)));
    families.extend(traffic::listeners(admin));
    families.extend(limits::families(admin));
    families.extend(tenants::shared(admin));
    families.extend(admin.cluster.metrics(&admin.router).await);
    families
}

/// Returns the metrics of what this process does and uses.
fn of_process(admin: &Admin) -> Vec<MetricFamily> {
    let plugins = admin.listeners.borrow().plugins().stats();
    let mut counters = broker::counters(admin);
    counters.retain(|sample| sample.name != logins::COUNTER.name());
    let mut families = unlabelled(counters);
    families.push(logins::family(admin));
    families.extend(unlabelled(broker::process_gauges(admin)));
    families.extend(alarms::families(admin));
    families.extend(traffic::families(admin));
    families.extend(process::families());
    families.extend(plugins::families(&plugins));
    families
}

/// Returns the metrics of what moves in a failover: sessions, bridges, queues and streams.
async fn of_sessions(admin: &Admin) -> Vec<MetricFamily> {
    let router = &admin.router;
    // Without a lease, this process can't know whether a failover instance already reports all this.
    if !router.may_serve(router.now().monotonic) {
        return Vec::new();
    }
    let (hosted, store) = tokio::join!(
        feed_state::statuses_on_this_node(admin, |_| true),
        admin.cluster.store_metrics(router)
    );
    let mut families = unlabelled(broker::session_gauges(admin));
    families.extend(bridges::families(&admin.bridges.borrow().stats()));
    families.extend(backlogs::families(admin));
    families.extend(tenants::usage(admin));
    families.extend(feeds::families(&hosted));
    families.extend(store);
    families
}

fn encode(mut families: Vec<MetricFamily>, instances: &[Instance]) -> Reply {
    families.push(instances::up_family(instances));
    // The encoder refuses a family without samples, such as that of the limits if all are unlimited.
    families.retain(|family| !family.get_metric().is_empty());
    match TextEncoder::new().encode_to_string(&families) {
        Ok(own) => {
            let text = instances::merge(own, instances);
            reply::new(StatusCode::OK, prometheus::TEXT_FORMAT, text)
        }
        Err(error) => reply::error(ErrorCode::Internal, &error.to_string()),
    }
}

fn unlabelled(samples: Vec<MetricSample>) -> Vec<MetricFamily> {
    let to_family = |sample: MetricSample| family(sample.name, sample.help, [([], sample.value)]);
    samples.into_iter().map(to_family).collect()
}

/// Returns the build of the program, and the name of the node.
fn identity(name: &str) -> [MetricFamily; 2] {
    let build = [
        ("version", version::NUMBER),
        ("commit", version::COMMIT),
        ("rust", version::RUST),
    ];
    let node = [("node", name)];
    [
        family(
            "build_info",
            "Version and build of this broker.",
            [(build, 1.0)],
        ),
        family("node_info", "Name of this node.", [(node, 1.0)]),
    ]
}
