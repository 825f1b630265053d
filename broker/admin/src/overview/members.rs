//! Members of the cluster in the overview.

use dunlin_text::display::split_instance_name;
use serde_json::{Value, json};

/// Returns whether a node in the status of the cluster is up and linked to this one.
pub fn is_running(node: &Value) -> bool {
    !matches!(node["status"].as_str(), Some("down" | "unreachable"))
}

/// Returns the name and status of each node in the status of the cluster, without failover instances.
pub fn list(status: &Value) -> Vec<Value> {
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let nodes = nodes.filter(|node| node["failover_instance"] != true);
    let member = |node: &Value| json!({ "name": node["name"], "status": node["status"] });
    let mut members: Vec<_> = nodes.map(member).collect();
    members.sort_by(|one, other| one["name"].as_str().cmp(&other["name"].as_str()));
    members
}

/// Describes in one sentence what happens to the persistent sessions of a failed `node` in the status of the cluster.
pub fn describe_sessions(status: &Value, node: &Value) -> String {
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let parent = nodes
        .filter(|it| it["failover_instance"] == true && it["status"] == "ready")
        .filter_map(|it| split_instance_name(it["name"].as_str()?))
        .find(|(failed, _)| node["name"] == *failed);
    match parent {
        Some((_, parent)) => format!("The replica on {parent} serves its persistent sessions."),
        None => "Other nodes queue messages for its persistent sessions until it returns or a replica takes over.".into(),
    }
}

/// Marks the members of an overview that didn't reply as unreachable. The cluster notices this a few seconds later.
pub fn mark_missing(overview: &mut Value, missing: &[String]) {
    let members = overview.get_mut("members").and_then(Value::as_array_mut);
    for member in members.into_iter().flatten() {
        if is_running(member) && missing.iter().any(|name| member["name"] == *name) {
            member["status"] = "unreachable".into();
        }
    }
}
