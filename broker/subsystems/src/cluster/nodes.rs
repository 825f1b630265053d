//! Describes the nodes of the cluster for the API and the dashboard.

use std::time::Duration;

use dunlin_node::{ClusterHealth, Node, NodeId, with_node_names};
use dunlin_router::Router;
use serde_json::{Map, Value, json};

use super::view::ClusterNodes;
use crate::version;

/// Describes this node and the other nodes of the cluster. Returns `None` if the broker is stopping.
pub async fn describe_nodes(node: &Node, router: &Router) -> Option<ClusterNodes> {
    let view = node.view().await?;
    let peers = node.peers();
    let health = ClusterHealth {
        view: &view,
        peers: &peers,
    };
    let (mut own, mut others) = (Map::new(), Vec::new());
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
        let (zone, role) = (&member.node.zone, role(&id));
        let (status, reason) = (health.state(member).as_str(), health.unready_reason(id));
        let is_instance = view.state.failover_parent(id).is_some();
        if id == node.id() {
            let id = id.to_string();
            let applied = view.state.last_applied();
            let store = view.state.store(member.store);
            let follower = store.and_then(|store| view.state.member(store.follower?).ok());
            let copy = follower.map(|follower| &follower.node.name);
            let known = json!({
                "id": id,
                "status": status,
                "unready_reason": reason,
                "failover_instance": is_instance,
                "zone": zone,
                "role": role,
                "applied": applied,
                "copy": copy,
            });
            own.extend(known.as_object().cloned().unwrap_or_default());
            continue;
        }
        let peer = peers.iter().find(|peer| peer.node == id);
        if let Some(time) = peer.and_then(|peer| peer.round_trip) {
            round_trips.push(json!({ "node": name, "seconds": seconds(time) }));
        }
        let queue = router.node_queue(member.store.get());
        let (messages, bytes) = queue.map_or((0, 0), |queue| queue.queue_usage());
        waiting_for.push(json!({ "node": name, "messages": messages, "bytes": bytes }));
        let software = peer.map(|peer| version::split(&peer.software));
        let software = software.filter(|(number, _)| !number.is_empty());
        others.push(json!({
            "name": name,
            "id": id.to_string(),
            "status": status,
            "unready_reason": reason,
            "failover_instance": is_instance,
            "zone": zone,
            "role": role,
            "applied": view.applied.get(&id),
            "version": software.map(|(number, _)| number),
            "commit": software.and_then(|(_, commit)| commit),
            "error": health.link_error(member).map(with_node_names),
        }));
    }
    own.insert("round_trips".into(), round_trips.into());
    own.insert("waiting_for".into(), waiting_for.into());
    let cluster = json!({
        "leader": leader,
        "term": view.term,
        "index": view.state.last_applied(),
        "voters": view.voters.len(),
    });
    Some(ClusterNodes {
        own,
        others,
        cluster,
    })
}

/// Converts a duration into seconds, with microsecond precision.
fn seconds(time: Duration) -> Value {
    (time.as_micros() as f64 / 1e6).into()
}
