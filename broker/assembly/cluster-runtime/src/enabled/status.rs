//! State of the cluster for `dunlin cluster status`, the API and the dashboard.

use dunlin_api::cluster::{
    Cluster, ClusterProblem, Member, MovingStore, OutdatedReplica, UnavailableStore,
};
use dunlin_failover::removal_obstacles;
use dunlin_node::{ClusterHealth, Node, add_names_to_node_ids};
use dunlin_process::version;
use dunlin_text::timestamps::unix_seconds;

/// Returns the state of the cluster from the perspective of this node. `None` if the broker is
/// stopping. The numbers of sessions and filters are `None` unless `has_counts` is set.
pub async fn status(node: &Node, has_counts: bool) -> Option<Cluster> {
    let view = node.status_view().await?;
    let peers = node.peers();
    let health = ClusterHealth {
        view: &view,
        peers: &peers,
    };
    let sessions_in = |store| has_counts.then(|| view.state.session_count(store));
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
        let name = |node| Some(view.state.member(node).ok()?.node.name.clone());
        let followers = store.iter().flat_map(|store| &store.followers);
        let replicas: Vec<_> = followers.filter_map(|node| name(*node)).collect();
        let outdated = store.iter().flat_map(|store| &store.outdated);
        let outdated = outdated.filter_map(|it| Some(outdated_replica(name(it.node)?, it.since.0)));
        let is_voter = view.voters.contains(&id);
        let round_trip = peer.and_then(|peer| peer.round_trip);
        let leaving = view.state.is_leaving(id);
        let obstacles = if leaving {
            removal_obstacles(&view, id)
        } else {
            Vec::new()
        };
        let parent = view.state.failover_parent(id);
        let failed_node = parent.and(view.state.preferred_owner(member.store));
        Member {
            id: id.to_string(),
            name: member.node.name.clone(),
            zone: member.node.zone.clone(),
            version: (!number.is_empty()).then(|| number.into()),
            commit: commit.map(Into::into),
            addresses: member.node.addresses.clone(),
            status: health.state(member).as_str().into(),
            unready_reason: health.unready_reason(id).map(Into::into),
            role: if is_voter { "voter" } else { "learner" }.into(),
            leader: health.leader() == Some(id),
            failover_instance: parent.is_some(),
            parent_id: parent.map(|parent| parent.to_string()),
            failed_node_id: failed_node.map(|failed| failed.node.id.to_string()),
            planned_stop: health.is_stopped_on_purpose(member).then_some(true),
            this: id == node.id(),
            applied,
            sessions: sessions_in(member.store),
            filters: store
                .filter(|_| has_counts)
                .map(|store| store.topic_filter_count()),
            copy: replicas.first().cloned(),
            replicas,
            outdated_replicas: outdated.collect(),
            wanted_copies: store.and_then(|store| store.wanted_copies),
            leaving,
            removal_waits_for: obstacles.iter().map(ToString::to_string).collect(),
            round_trip_us: round_trip.map(|trip| trip.as_micros() as u64),
            error: health
                .link_error(member)
                .map(|error| add_names_to_node_ids(error).into()),
        }
    });
    let mut nodes: Vec<_> = members.collect();
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    // Session stores of removed nodes that another node takes over but does not serve yet.
    let moving = view.state.stores().filter_map(|(id, store)| {
        let mut members = view.state.members();
        let is_served = members.any(|member| member.store == id);
        let owner = view.state.member(store.owner).ok().filter(|_| !is_served)?;
        let (to, sessions) = (owner.node.name.clone(), sessions_in(id));
        Some(MovingStore { to, sessions })
    });
    let unavailable = health.unavailable_stores().into_iter();
    let unavailable = unavailable.map(|it| UnavailableStore {
        store: it.store.get(),
        owner: it.owner,
        replica: it.replica,
        outdated_replica: it
            .outdated
            .map(|(node, since)| outdated_replica(node, since.0)),
        sessions: it.sessions,
    });
    let problems = node.problems().await;
    let details = problems.iter().map(|it| ClusterProblem {
        kind: it.kind.as_str().into(),
        subject: it.subject.clone(),
        title: it.title(),
        text: it.text.clone(),
    });
    Some(Cluster {
        troubles: problems.iter().map(|it| it.text.clone()).collect(),
        problems: details.collect(),
        unavailable_stores: unavailable.collect(),
        spare_nodes: Some(health.spare_nodes(node.min_copies())),
        spare_disks: Some(health.spare_disks()),
        on_one_host: health.is_on_one_host(),
        cluster_version: view.state.version(),
        overlap_ends_at: node
            .previous_authority_trusted_until()
            .map(|end| unix_seconds(end) as u64),
        term: view.term,
        index: view.state.last_applied(),
        voters: view.voters.len(),
        nodes,
        moving: moving.collect(),
    })
}

fn outdated_replica(node: String, since: u64) -> OutdatedReplica {
    let since = (since > 0).then_some(since);
    OutdatedReplica { node, since }
}

#[cfg(test)]
mod tests {
    use dunlin_api::alarm_kind::AlarmKind;
    use dunlin_node::ClusterProblemKind;

    #[test]
    fn each_problem_of_the_cluster_has_a_kind_of_alarm() {
        for kind in ClusterProblemKind::ALL {
            let alarm = AlarmKind::of_cluster_problem(kind.as_str());
            assert!(alarm.is_some(), "{kind:?}");
        }
    }
}
