//! Members of the cluster in the overview.

use dunlin_api::cluster::{Cluster, Member};
use dunlin_api::overview::MemberStatus;
use dunlin_router::shell_arguments;

/// Returns whether a node with this status is up and linked to this one.
pub fn is_running(status: &str) -> bool {
    !matches!(status, "down" | "unreachable")
}

/// Returns the name and status of each node of the cluster, without failover instances.
pub fn list(cluster: Cluster) -> Vec<MemberStatus> {
    let nodes = cluster.nodes.into_iter().filter(|it| !it.failover_instance);
    let mut members = Vec::from_iter(nodes.map(|node| MemberStatus {
        name: node.name,
        status: node.status,
    }));
    members.sort_by(|one, other| one.name.cmp(&other.name));
    members
}

/// Describes in one sentence what happens to the persistent sessions of a failed node.
pub fn describe_sessions(cluster: &Cluster, failed: &Member) -> String {
    let nodes = cluster.nodes.iter();
    let parent = nodes
        .filter(|node| node.status == "ready" && node.failed_node_id.as_ref() == Some(&failed.id))
        .find_map(|instance| cluster.member(instance.parent_id.as_deref()?));
    match parent {
        Some(parent) => format!("The replica on {} serves its persistent sessions.", parent.name),
        None => "Other nodes queue messages for its persistent sessions until it returns or a replica takes over.".into(),
    }
}

/// Describes in whole sentences what to do about a node that doesn't respond.
pub fn remedy_for_lost_node(cluster: &Cluster, lost: &Member) -> String {
    // A removal needs a majority. A node that isn't down may still serve clients, and only lack the link to this one.
    if lost.status != "down" || !cluster.nodes.iter().any(|node| node.leader) {
        return "Start the node, or check the network if it is running.".into();
    }
    if cluster
        .unavailable_stores
        .iter()
        .any(|store| store.owner == lost.name)
    {
        return "Start the node, or check the network if it is running. No replica can take over by itself: if the node is \
                lost for good, `dunlin cluster status` says how to continue."
            .into();
    }
    let name = shell_arguments(&[&lost.name]);
    format!(
        "Start the node, or check the network if it is running. If it is lost for good, run `dunlin cluster remove {name}`."
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_node_that_is_down_in_a_cluster_with_a_leader_is_to_be_removed() {
        let remedy = |state: &str, has_leader: bool| {
            let nodes = json!([{ "name": "rack 1", "status": state }, { "leader": has_leader }]);
            let cluster: Cluster =
                serde_json::from_value(json!({ "nodes": nodes })).expect("a status");
            remedy_for_lost_node(&cluster, &cluster.nodes[0])
        };
        assert!(remedy("down", true).contains("`dunlin cluster remove 'rack 1'`"));
        assert!(!remedy("down", false).contains("remove"));
        assert!(!remedy("unreachable", true).contains("remove"));
    }
}
