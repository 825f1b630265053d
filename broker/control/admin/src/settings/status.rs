//! Whether each node has applied the managed settings.

use std::time::Duration;

use dunlin_api::settings::{NodeSettings, STATUS, SettingsStatus};
use dunlin_text::display::split_instance_name;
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
pub async fn of_all_nodes(admin: &Admin, version: u64) -> Vec<NodeSettings> {
    let request = NodeRequest::from_this_node(STATUS.request().with("version", version));
    let (replies, mut missing) = request.send_to_all(&admin.cluster).await;
    let mut nodes = vec![of_this_node(admin, version)];
    for reply in replies {
        match reply
            .parse::<SettingsStatus>()
            .and_then(|mut status| status.nodes.pop())
        {
            Some(state) => nodes.push(NodeSettings {
                node: reply.node,
                ..state
            }),
            None => missing.push(reply.node),
        }
    }
    missing.retain(|name| split_instance_name(name).is_none());
    nodes.extend(missing.into_iter().map(|node| NodeSettings {
        node,
        state: UNREACHABLE.into(),
        ..NodeSettings::default()
    }));
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    nodes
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

fn of_this_node(admin: &Admin, version: u64) -> NodeSettings {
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
