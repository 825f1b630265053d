//! Members of the cluster in the overview.

use dunlin_api::cluster::{Cluster, Member};
use dunlin_api::overview::MemberStatus;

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
