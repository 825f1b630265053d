//! Describes the nodes of the cluster for the API and the dashboard.

use std::sync::Arc;

use dunlin_api::cluster as api;
use dunlin_api::cluster::{Log, NodeQueue, RoundTrip};
use dunlin_node::{ClusterHealth, MemberState, Node, NodeId, add_names_to_node_ids};
use dunlin_process::version;
use dunlin_router::{Router, Session};

use crate::view::ClusterNodes;

/// Describes this node and the other nodes of the cluster. Returns `None` if the broker is stopping.
pub async fn describe_nodes(node: &Node, router: &Router) -> Option<ClusterNodes> {
    let view = node.status_view().await?;
    let peers = node.peers();
    let health = ClusterHealth {
        view: &view,
        peers: &peers,
    };
    let (mut own, mut others) = (api::Node::default(), Vec::new());
    let (mut round_trips, mut waiting_for) = (Vec::new(), Vec::new());
    let mut leader = None;
    let role = |id: &NodeId| match view.voters.contains(id) {
        _ if health.leader() == Some(*id) => "leader",
        true => "voter",
        false => "learner",
    };
    for member in view.state.members() {
        let (id, name) = (member.node.id, &member.node.name);
        if health.leader() == Some(id) {
            leader = Some(name.clone());
        }
        let parent = view.state.failover_parent(id);
        let failed_node = parent.and(view.state.preferred_owner(member.store));
        let known = api::Node {
            id: Some(id.to_string()),
            status: Some(health.state(member).as_str().into()),
            unready_reason: Some(health.unready_reason(id).map(Into::into)),
            failover_instance: Some(parent.is_some()),
            parent_id: parent.map(|parent| parent.to_string()),
            failed_node_id: failed_node.map(|failed| failed.node.id.to_string()),
            zone: Some(member.node.zone.clone()),
            role: role(&id).into(),
            ..api::Node::default()
        };
        if id == node.id() {
            let store = view.state.store(member.store);
            let followers = store.into_iter().flat_map(|store| &store.followers);
            let followers = followers.filter_map(|id| view.state.member(*id).ok());
            let replicas = Vec::from_iter(followers.map(|follower| follower.node.name.clone()));
            own = known;
            own.applied = Some(view.state.last_applied());
            own.copy = Some(replicas.first().cloned());
            own.replicas = Some(replicas);
            continue;
        }
        let peer = peers.iter().find(|peer| peer.node == id);
        if let Some(time) = peer.and_then(|peer| peer.round_trip) {
            let (node, seconds) = (name.clone(), time.as_micros() as f64 / 1e6);
            round_trips.push(RoundTrip { node, seconds });
        }
        let queue = router.node_queue(member.store.get());
        let (messages, bytes) = queue.map_or((0, 0), |queue| queue.queue_usage());
        waiting_for.push(NodeQueue {
            node: name.clone(),
            messages,
            bytes,
        });
        let software = peer.map(|peer| version::split(&peer.software));
        let software = software.filter(|(number, _)| !number.is_empty());
        others.push(api::Node {
            name: name.clone(),
            state: "away".into(),
            applied: view.applied.get(&id).copied(),
            version: software.map(|(number, _)| number.into()),
            commit: Some(software.and_then(|(_, commit)| commit).map(Into::into)),
            error: health
                .link_error(member)
                .map(|error| add_names_to_node_ids(error).into()),
            ..known
        });
    }
    (own.round_trips, own.waiting_for) = (round_trips, waiting_for);
    let log = Log {
        leader,
        term: view.term,
        index: view.state.last_applied(),
        voters: view.voters.len(),
    };
    Some(ClusterNodes { own, others, log })
}

/// Returns this node's queues for the other nodes that are up, each with the name of its node.
pub async fn queues_for_running_nodes(node: &Node, router: &Router) -> Vec<(String, Arc<Session>)> {
    let Some(view) = node.status_view().await else {
        return Vec::new();
    };
    let peers = node.peers();
    let health = ClusterHealth {
        view: &view,
        peers: &peers,
    };
    let mut queues = Vec::new();
    for member in view.state.members() {
        let is_up = matches!(
            health.state(member),
            MemberState::Ready | MemberState::Unready
        );
        if is_up
            && member.node.id != node.id()
            && let Some(queue) = router.node_queue(member.store.get())
        {
            queues.push((member.node.name.clone(), queue));
        }
    }
    queues
}
