//! The problem that the session store of this node has fewer copies than `cluster.copies`.

use std::time::Duration;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::cluster::{Cluster, Member};
use dunlin_api::overview::Problem;

use super::members::is_running;
use crate::context::Admin;

/// Time for the replica of a small store to be built, or to catch up after a restart.
const MIN_REBUILD_TIME: Duration = Duration::from_secs(120);
/// Lowest speed at which a replica is expected to be built.
const REBUILD_BYTES_PER_SECOND: u64 = 4 << 20;

/// Returns a problem if copies have been missing for longer than it takes to build them.
pub fn find(admin: &Admin, status: &Cluster) -> Option<Problem> {
    let missing_since = &admin.live_stats.copies_missing_since;
    let Some((copies, nodes)) = copies_and_nodes_without(status) else {
        missing_since.set(None);
        return None;
    };
    let now = admin.router.now().monotonic;
    let since = missing_since.get().unwrap_or(now);
    missing_since.set(Some(since));
    let bytes = admin.storage.backlog_space().map_or(0, |space| space.used);
    let rebuild_time = MIN_REBUILD_TIME + Duration::from_secs(bytes / REBUILD_BYTES_PER_SECOND);
    let wait = admin.config.running().at_start.config.cluster.rebuild_after;
    if now - since < wait + rebuild_time {
        return None;
    }
    let name = &admin.name;
    let title = format!("The sessions of {name} have only {copies} copies");
    let text = format!(
        "That is fewer than cluster.copies, so they survive the loss of fewer disks. Running nodes without a current \
         copy: {}. Check their free disk space, their logs, and their links to {name}.",
        nodes.join(", ")
    );
    Some(Problem::new(
        AlarmKind::CopiesMissing,
        name,
        title,
        text,
        &["cluster"],
    ))
}

/// Returns the number of copies of this node's store and the names of the running nodes without one, if these could
/// provide a missing copy. Nodes that are down and stores without any replica have their own alarms.
fn copies_and_nodes_without(status: &Cluster) -> Option<(usize, Vec<&str>)> {
    let own = status.nodes.iter().find(|node| node.this)?;
    // The store of a failover instance is on the disk of the node that runs it.
    let host = own.parent_id.as_ref().unwrap_or(&own.id);
    let has_copy = |node: &&Member| node.id == *host || own.replicas.contains(&node.name);
    let nodes = status.nodes.iter();
    let running = nodes.filter(|node| !node.failover_instance && is_running(&node.status));
    let (with, mut without): (Vec<_>, Vec<_>) = running.partition(has_copy);
    without.retain(|node| !node.leaving);
    let is_short = (2..usize::from(own.wanted_copies?)).contains(&with.len());
    let names = Vec::from_iter(without.into_iter().map(|node| node.name.as_str()));
    (is_short && !names.is_empty()).then_some((with.len(), names))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_copy_is_only_missing_if_a_running_node_could_have_it() {
        let missing = |path: &str, value: Value| {
            let mut status = json!({ "nodes": [
                { "id": "1", "name": "a", "status": "ready", "this": true, "wanted_copies": 3, "replicas": ["b"] },
                { "id": "2", "name": "b", "status": "ready" },
                { "id": "3", "name": "c", "status": "ready", "leaving": false, "failover_instance": false },
            ] });
            *status.pointer_mut(path).expect("a field") = value;
            let status: Cluster = serde_json::from_value(status).expect("a status");
            copies_and_nodes_without(&status).map(|(copies, nodes)| (copies, nodes.concat()))
        };
        assert_eq!(
            missing("/nodes/2/status", json!("unready")),
            Some((2, "c".into()))
        );
        for (path, value) in [
            ("/nodes/0/replicas", json!(["b", "c"])),
            ("/nodes/0/replicas", json!([])),
            ("/nodes/0/wanted_copies", json!(2)),
            ("/nodes/2/status", json!("down")),
            ("/nodes/2/leaving", json!(true)),
            ("/nodes/2/failover_instance", json!(true)),
        ] {
            assert_eq!(missing(path, value), None, "{path}");
        }
    }
}
