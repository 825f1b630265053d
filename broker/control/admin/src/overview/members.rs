//! Members of the cluster in the overview.

use dunlin_api::cluster::Cluster;
use dunlin_api::overview::MemberStatus;
use dunlin_text::display::split_instance_name;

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

/// Describes in one sentence what happens to the persistent sessions of the failed node with this name.
pub fn describe_sessions(cluster: &Cluster, name: &str) -> String {
    let nodes = cluster.nodes.iter();
    let parent = nodes
        .filter(|it| it.failover_instance && it.status == "ready")
        .filter_map(|it| split_instance_name(&it.name))
        .find(|(failed, _)| *failed == name);
    match parent {
        Some((_, parent)) => format!("The replica on {parent} serves its persistent sessions."),
        None => "Other nodes queue messages for its persistent sessions until it returns or a replica takes over.".into(),
    }
}
