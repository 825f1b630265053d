//! State of the cluster for `dunlin cluster status`, the API and the dashboard.

use std::collections::HashMap;

use dunlin_node::{ClusterHealth, Node, with_node_names};
use dunlin_text::timestamps::unix_seconds;
use serde_json::{Value, json};

use crate::version;

/// Returns the state of the cluster from the perspective of this node. `None` if the broker is
/// stopping. The numbers of sessions are null unless `counts_sessions` is set, which visits all
/// persistent sessions of the cluster.
pub async fn status(node: &Node, counts_sessions: bool) -> Option<Value> {
    let view = node.view().await?;
    let peers = node.peers();
    let health = ClusterHealth {
        view: &view,
        peers: &peers,
    };
    let mut sessions = HashMap::<_, usize>::new();
    if counts_sessions {
        for (_, session) in view.state.sessions() {
            *sessions.entry(session.store).or_default() += 1;
        }
    }
    let sessions_in = |store| counts_sessions.then(|| sessions.get(&store).copied().unwrap_or(0));
    let members = view.state.members().map(|member| {
        let id = member.node.id;
        let peer = peers.iter().find(|peer| peer.node == id);
        let applied = if id == node.id() {
            Some(view.state.last_applied())
        } else {
            view.applied.get(&id).copied()
        };
        // The version of another node is unknown until the first link to it.
        let software = if id == node.id() {
            version::TEXT
        } else {
            peer.map_or("", |peer| &peer.software)
        };
        let (number, commit) = version::split(software);
        let store = view
            .state
            .store(member.store)
            .filter(|store| store.owner == id);
        let follower = store.and_then(|store| store.follower);
        let follower = follower.and_then(|node| view.state.member(node).ok());
        json!({
            "id": id.to_string(),
            "name": member.node.name,
            "zone": member.node.zone,
            "version": Some(number).filter(|number| !number.is_empty()),
            "commit": commit,
            "addresses": member.node.addresses,
            "status": health.state(member).as_str(),
            "unready_reason": health.unready_reason(id),
            "role": if view.voters.contains(&id) { "voter" } else { "learner" },
            "leader": health.leader() == Some(id),
            "failover_instance": view.state.failover_parent(id).is_some(),
            "this": id == node.id(),
            "applied": applied,
            "sessions": sessions_in(member.store),
            "filters": store.map(|store| store.interests().count()),
            "copy": follower.map(|member| &member.node.name),
            "round_trip_us": peer.and_then(|peer| peer.round_trip).map(|trip| trip.as_micros()),
            "error": health.link_error(member).map(with_node_names),
        })
    });
    // Session stores of removed nodes that another node takes over but does not serve yet.
    let moving = view.state.stores().filter_map(|(id, store)| {
        let mut members = view.state.members();
        let is_served = members.any(|member| member.store == id);
        let owner = view.state.member(store.owner).ok().filter(|_| !is_served)?;
        Some(json!({ "to": owner.node.name, "sessions": sessions_in(id) }))
    });
    let unavailable = health.unavailable_stores().into_iter().map(|it| {
        json!({ "store": it.store.get(), "owner": it.owner, "replica": it.replica, "sessions": it.sessions })
    });
    let problems = node.problems().await;
    let details = problems.iter().map(|it| {
        json!({ "kind": it.kind.as_str(), "subject": it.subject, "title": it.title(), "text": it.text })
    });
    let overlap_ends = node.overlap_ends().map(unix_seconds);
    Some(json!({
        "troubles": problems.iter().map(|problem| &problem.text).collect::<Vec<_>>(),
        "problems": details.collect::<Vec<_>>(),
        "unavailable_stores": unavailable.collect::<Vec<_>>(),
        "on_one_host": health.is_on_one_host(),
        "cluster_version": view.state.version(),
        "overlap_ends_at": overlap_ends.map(|seconds| seconds as u64),
        "term": view.term,
        "index": view.state.last_applied(),
        "voters": view.voters.len(),
        "nodes": members.collect::<Vec<_>>(),
        "moving": moving.collect::<Vec<_>>(),
    }))
}
