//! Whether each node has applied the managed settings.

use std::time::Duration;

use dunlin_api::settings::{NodeSettings, STATUS, SettingsStatus};
use dunlin_cluster_runtime::Member;
use tokio::time::{Instant, sleep};

use crate::access::change::requested_version;
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::Answer;
use crate::peers::request::NodeRequest;

/// State of a node that doesn't reply, or is starting.
pub const UNREACHABLE: &str = "unreachable";
const APPLIED: &str = "applied";
const PENDING: &str = "pending";

/// Time for which a request waits until the nodes have applied its change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub async fn status(call: &Call) -> Answer<SettingsStatus> {
    let version =
        requested_version(call).unwrap_or(call.admin.catalog.current().settings().version());
    let nodes = if call.caller.is_node {
        vec![of_this_node(&call.admin, version)]
    } else {
        let mut nodes = of_all_nodes(&call.admin, version).await;
        add_start_errors(&call.admin, &mut nodes).await;
        nodes
    };
    Ok(SettingsStatus { nodes })
}

/// Adds the errors of nodes that can't start. They answer no requests, but report their condition to the cluster.
async fn add_start_errors(admin: &Admin, nodes: &mut [NodeSettings]) {
    let Some(cluster) = admin.cluster.brief_status().await else {
        return;
    };
    for node in nodes.iter_mut().filter(|node| node.state == UNREACHABLE) {
        let mut problems = cluster.problems.iter();
        let own = problems
            .find(|problem| problem.kind == "configuration" && problem.subject == node.node);
        node.error = own.map(|problem| problem.text.clone());
    }
}

/// Returns the state of each node. Includes the failover instances that reply, because they enforce access rules too.
async fn of_all_nodes(admin: &Admin, version: u64) -> Vec<NodeSettings> {
    let others = of_other_members(admin, version).await;
    let mut nodes = vec![of_this_node(admin, version)];
    for (member, node) in others {
        if !member.is_failover_instance || node.state != UNREACHABLE {
            nodes.push(node);
        }
    }
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    nodes
}

/// Returns each other member of the cluster with its state.
pub async fn of_other_members(admin: &Admin, version: u64) -> Vec<(Member, NodeSettings)> {
    let request = NodeRequest::from_this_node(STATUS.request().with("version", version));
    let members = admin.cluster.other_members().await;
    let mut states = Vec::new();
    for (member, reply) in request.fetch_from_each(&admin.cluster, members).await {
        let status = reply.ok().and_then(|reply| reply.parse::<SettingsStatus>());
        let reported = status.and_then(|mut status| status.nodes.pop());
        let mut node = reported.unwrap_or_else(|| NodeSettings {
            state: UNREACHABLE.into(),
            ..NodeSettings::default()
        });
        node.node.clone_from(&member.name);
        states.push((member, node));
    }
    states
}

/// Waits a limited time until no reachable node is still applying this version.
pub async fn wait_until_applied(admin: &Admin, version: u64) -> Vec<NodeSettings> {
    let deadline = Instant::now() + APPLY_TIMEOUT;
    loop {
        sleep(POLL_INTERVAL).await;
        let nodes = of_all_nodes(admin, version).await;
        if Instant::now() >= deadline || nodes.iter().all(|node| node.state != PENDING) {
            return nodes;
        }
    }
}

pub fn of_this_node(admin: &Admin, version: u64) -> NodeSettings {
    let progress = &admin.catalog.settings;
    let has_version = admin.catalog.current().settings().version() >= version;
    let error = progress.error().filter(|_| has_version);
    let has_reached_sessions = admin
        .listeners
        .borrow()
        .access_change_completion()
        .is_complete_for_loaded_sessions();
    let state = if error.is_some() {
        "failed"
    } else if has_version && !progress.is_pending() && has_reached_sessions {
        APPLIED
    } else {
        PENDING
    };
    let ignored = if state == APPLIED {
        let loaded = &admin.config.running().current;
        let keys = loaded.ignored_keys(&loaded.managed);
        keys.iter().map(ToString::to_string).collect()
    } else {
        Vec::new()
    };
    NodeSettings {
        node: admin.name.clone(),
        state: state.into(),
        error,
        ignored,
        pending_restart: admin.config.pending_restart(),
    }
}
