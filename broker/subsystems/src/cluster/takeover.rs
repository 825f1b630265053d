//! Takes over the sessions of nodes that have been unreachable for `cluster.takeover`, if their replica is on this node.

use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_node::{Node, NodeId, StoreId, remove_stale_replicas, replica_directory};
use tokio::time::sleep;

use super::instances::Instances;

/// Interval at which the state of other nodes is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Time without a packet after which a link between nodes ends.
const LINK_TIMEOUT: Duration = Duration::from_secs(4);
/// Time since the end of a link below which the link has ended together with the service of its node.
const RECENT_DISCONNECT: Duration = Duration::from_secs(2);

/// Period in which the owner of a session store is down.
struct Absence {
    /// Time at which the sessions are taken over.
    takeover_at: Instant,
    /// Whether this node had a link to the owner at the last check.
    is_connected: bool,
}

/// Starts a failover instance for each unreachable node whose replica is on this machine: a process that serves the
/// sessions of that node. Returns when this node stops.
pub async fn run(node: Arc<Node>, instances: Rc<Instances>, data: PathBuf, delay: Duration) {
    let mut absences = HashMap::<StoreId, Absence>::new();
    while let Some(view) = node.view().await {
        let mut orphans = node.orphaned_stores(&view, &data);
        // A store whose replica a standby instance reads is being handed over.
        orphans.retain(|orphan| !instances.contains(&replica_directory(&data, orphan.store)));
        absences.retain(|store, _| orphans.iter().any(|orphan| orphan.store == *store));
        for orphan in orphans {
            let (now, is_connected) = (Instant::now(), node.is_connected(orphan.owner));
            let absence = absences.entry(orphan.store).or_insert_with(|| Absence {
                takeover_at: now + delay.saturating_sub(silent_for(&node, orphan.owner)),
                is_connected,
            });
            // A node that reconnects gets more time before its sessions are taken over.
            if is_connected && !absence.is_connected {
                absence.takeover_at = now + delay;
            }
            absence.is_connected = is_connected;
            let is_due = now >= absence.takeover_at || orphan.is_owner_removed;
            if !is_due || instances.is_stopping() {
                continue;
            }
            let name = &orphan.name;
            match node.prepare_failover(&orphan, &data).await {
                Ok(()) => tracing::warn!(
                    node_or_store = name,
                    "this node now serves the sessions of a node that is down, or the sessions in the store of a removed node"
                ),
                Err(error) => {
                    tracing::warn!(node_or_store = name, %error, "cannot serve the sessions of a node that is down or was removed yet, \
                     retrying")
                }
            }
        }
        if let Err(error) = instances.update(&data, &view) {
            tracing::warn!(%error, "cannot start or clean up the process that serves the sessions of another node, retrying");
        }
        // Delete outdated replicas only while this node is up to date, because it then knows which nodes should have
        // them.
        if view.is_up
            && let Err(error) = remove_stale_replicas(&data, node.id(), &view.state)
        {
            tracing::warn!(%error, "cannot delete the outdated replica of another node in data_dir, retrying");
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the time since the last contact to a node that has just been marked as down. A node that exits is marked as
/// down at once. A node that vanishes is marked as down several seconds after its link has timed out.
fn silent_for(node: &Node, other: NodeId) -> Duration {
    let peer = node.peers().into_iter().find(|peer| peer.node == other);
    let peer = peer.filter(|peer| peer.links > 0);
    match peer.and_then(|peer| peer.disconnected_for) {
        Some(disconnected) if disconnected >= RECENT_DISCONNECT => disconnected + LINK_TIMEOUT,
        disconnected => disconnected.unwrap_or_default(),
    }
}
