//! `nodes`: state of each node, and moving clients between nodes.

use std::time::Duration;

use dunlin_api::Nothing;
use dunlin_api::cluster::{Node, Nodes, Shed};
use dunlin_config::wiring;
use dunlin_metrics::Counter;
use dunlin_process::usage::resident_memory_bytes;
use dunlin_process::version;
use dunlin_reconciler::drain;
use dunlin_router::Listing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::overview::census;
use crate::peers::replies::NodeReplies;

/// Time over which a drained node disconnects its clients.
const DRAIN_DURATION: Duration = Duration::from_secs(10);
/// Number of clients per second that a node disconnects when an operator moves some of its clients to other nodes.
const SHED_PER_SECOND: usize = 200;
const NO_OTHER_NODE: &str = "no other node is available for the clients";

/// Reply of one node to `GET nodes`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NodeListReply {
    #[serde(flatten)]
    own: Nodes,
    /// What the node knows about the other nodes, for those that don't reply themselves.
    #[serde(default)]
    others: Vec<Node>,
}

pub async fn list(call: &Call) -> Answer<NodeListReply> {
    let alone = Node {
        role: "alone".into(),
        ..Node::default()
    };
    let (known, cluster, others) = match call.admin.cluster.view(&call.admin.router).await {
        Some(view) => (view.own, Some(view.log), view.others),
        None => (alone, None, Vec::new()),
    };
    let own = Nodes {
        nodes: vec![add_own_state_and_load(&call.admin, known)],
        cluster,
        missing: Vec::new(),
    };
    Ok(NodeListReply { own, others })
}

/// Adds this node's current state and load to `known`, its entry in the cluster's list of nodes.
fn add_own_state_and_load(admin: &Admin, known: Node) -> Node {
    let reason = admin.unready_reason();
    let (router, config) = (&admin.router, admin.config.running());
    let total = |counter| router.metrics().total(counter);
    let state = match reason {
        None if router.is_short_of_memory() || router.is_storage_low() => "short",
        None => "ready",
        Some(_) if admin.is_draining() => "draining",
        Some(_) if router.is_short_of_memory() || router.is_storage_low() => "short",
        Some(_) => "starting",
    };
    let status = if reason.is_none() { "ready" } else { "unready" };
    Node {
        name: admin.name.clone(),
        this: true,
        state: state.into(),
        status: known.status.or(Some(status.into())),
        unready_reason: known.unready_reason.or(Some(reason.map(Into::into))),
        version: Some(version::NUMBER.into()),
        commit: Some(version::commit().map(Into::into)),
        uptime_seconds: Some(router.now().monotonic.0 / 1000),
        cpu_percent: Some(admin.cpu.percent()),
        memory_bytes: resident_memory_bytes(),
        memory_limit_bytes: wiring::effective_limits(&config.current.config).memory_bytes,
        clients: Some(Listing::of(router).connected()),
        relayed: Some(total(Counter::RelaysOpened).saturating_sub(total(Counter::RelaysClosed))),
        sessions: Some(Listing::of(router).sessions()),
        subscriptions: Some(router.total_subscriptions()),
        retained: Some(router.retained_count_and_bytes().0),
        queued_messages: Some(census::current(admin).queued().for_clients),
        ..known
    }
}

/// Merges the replies of all nodes into one list of nodes, which includes those that didn't reply.
pub fn merge_nodes(answers: NodeReplies) -> Answer<Nodes> {
    let (parts, missing) = answers.bodies_and_missing_nodes::<NodeListReply>()?;
    let mut parts = parts.into_iter();
    let (mut whole, others) = parts
        .next()
        .map(|it| (it.own, it.others))
        .unwrap_or_default();
    for known in others.iter().filter(|it| missing.contains(&it.name)) {
        let mut node = known.clone();
        if node.status.as_deref() != Some("down") {
            node.status = Some("unreachable".into());
        }
        whole.nodes.push(node);
    }
    for mut node in parts.flat_map(|part| part.own.nodes) {
        node.this = false;
        // Use the status that the merging node sees, as `GET cluster` does.
        if let Some(known) = others.iter().find(|known| known.id == node.id) {
            node.status = known.status.clone();
            node.unready_reason = known.unready_reason.clone();
            node.failover_instance = known.failover_instance;
            node.parent_id = known.parent_id.clone();
            node.failed_node_id = known.failed_node_id.clone();
        }
        whole.nodes.push(node);
    }
    whole.nodes.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Nodes { missing, ..whole })
}

pub async fn drain(call: &Call) -> Answer<Nothing> {
    let admin = &call.admin;
    if !admin.cluster.has_live_peers() {
        return Err(reply::conflict(NO_OTHER_NODE));
    }
    admin.listeners.borrow().set_draining(true);
    let clients = drain::drainable_sessions(&admin.router);
    let listeners = admin.listeners.clone();
    tokio::task::spawn_local(async move {
        let is_drained = || listeners.borrow().is_draining();
        let what = "the node is being drained";
        drain::disconnect_gradually(&clients, what, DRAIN_DURATION, is_drained).await;
    });
    Ok(Nothing {})
}

pub async fn resume(call: &Call) -> Answer<Nothing> {
    call.admin.listeners.borrow().set_draining(false);
    Ok(Nothing {})
}

pub async fn shed(call: &Call) -> Answer<Shed> {
    let admin = &call.admin;
    if !admin.cluster.has_live_peers() {
        return Err(reply::conflict(NO_OTHER_NODE));
    }
    let can_move = admin.cluster.expedite_session_moves().await;
    let mut clients = drain::drainable_sessions(&admin.router);
    // Skip clients whose persistent session cannot move, because their new node would only relay them back here.
    clients.retain(|session| !session.is_persistent() || can_move && session.is_stored());
    let wanted = call.number::<u64>("count").unwrap_or_default();
    clients.truncate(usize::try_from(wanted).unwrap_or(usize::MAX));
    let time = Duration::from_secs(clients.len().div_ceil(SHED_PER_SECOND) as u64);
    let count = clients.len();
    tokio::task::spawn_local(async move {
        let what = "rebalancing clients between nodes";
        drain::disconnect_gradually(&clients, what, time, || true).await;
    });
    Ok(Shed { clients: count })
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use serde_json::json;

    use super::*;
    use crate::peers::replies::NodeReply;

    #[test]
    fn a_node_that_replies_with_an_error_is_listed_and_missing() {
        let own = NodeReply {
            node: "a".into(),
            status: StatusCode::OK,
            value: json!({ "nodes": [{ "name": "a" }], "others": [{ "name": "b" }] }),
        };
        let other = NodeReply {
            node: "b".into(),
            status: StatusCode::SERVICE_UNAVAILABLE,
            value: json!({ "error": "busy" }),
        };
        let answers = NodeReplies {
            replies: vec![own, other],
            missing: Vec::new(),
            limit: 1,
        };
        let whole = json!(merge_nodes(answers).ok());
        assert_eq!(whole["nodes"][1]["name"], "b");
        assert_eq!(whole["missing"], json!(["b"]));
    }
}
