//! Begins and ends the return of sessions from a failover instance to the node that they belong to.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_node::Node;
use dunlin_router::Router;
use tokio::time::{sleep, timeout};

use super::instances::Instances;
use super::removal::restart;

/// Interval at which the state of other nodes is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which a failover instance checks whether the failback is complete. Clients wait meanwhile.
const MOVE_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time for which a failover instance tries to return its sessions.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval at which a failover instance checks whether it is still needed.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// Number of consecutive checks that must find a failover instance superfluous, because messages to other nodes may
/// still be unconfirmed.
const END_CHECKS: u32 = 3;

/// Restarts this process if other nodes have taken over its sessions, so that it copies them back. Returns when the
/// node stops.
pub async fn restart_on_failover(node: Arc<Node>, instances: Rc<Instances>, directory: PathBuf) {
    while let Some(view) = node.view().await {
        if let Some(record) = view.failover.filter(|_| !instances.is_stopping()) {
            tracing::warn!(
                "another node has taken over the sessions of this node, restarting to get them back"
            );
            match record.save(&directory) {
                Ok(()) => {
                    instances.kill_all();
                    restart();
                }
                Err(error) => {
                    tracing::error!(%error, "cannot write to data_dir, so this node cannot take its sessions back, retrying")
                }
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Waits until this failover instance is no longer needed: the node whose sessions it serves has copied and loaded
/// them, or was removed from the cluster and no session is left.
pub async fn wait_until_superfluous(node: &Node, router: &Router) {
    let mut checks = 0;
    while checks < END_CHECKS {
        checks = if node.can_fail_back(router).await && !is_owner_loading(node).await {
            checks + 1
        } else {
            0
        };
        sleep(END_CHECK_INTERVAL).await;
    }
}

/// Returns whether the node whose sessions this failover instance serves reports that it cannot serve them yet.
async fn is_owner_loading(node: &Node) -> bool {
    let (Some(view), Some(store)) = (node.view().await, node.store_id()) else {
        return false;
    };
    let owner = view.state.preferred_owner(store);
    let condition = owner.and_then(|owner| view.conditions.get(&owner.node.id));
    condition.is_some_and(|condition| !condition.unready_reason.is_empty())
}

/// Returns whether this process is a failover instance with a link to the node that its sessions belong to. That node
/// is then copying them back.
pub async fn is_owner_returning(node: &Node) -> bool {
    let (Some(view), Some(store)) = (node.view().await, node.store_id()) else {
        return false;
    };
    let owner = view.state.preferred_owner(store);
    owner.is_some_and(|owner| node.is_connected(owner.node.id))
}

/// Transfers the sessions that this failover instance serves back to the node that they belong to, which must have a
/// complete copy of them.
pub async fn return_sessions(node: &Node, router: &Router) {
    let returned = async {
        router.wait_for_commit(router.last_recorded()).await;
        node.fail_back().await.map_err(|error| error.to_string())
    };
    // The failback removes this instance, and other nodes can close their links before it has applied the log entry.
    let removed = async {
        while !node.is_removed() {
            sleep(MOVE_CHECK_INTERVAL).await;
        }
    };
    let outcome = tokio::select! {
        returned = timeout(RETURN_TIMEOUT, returned) => returned,
        () = removed => return,
    };
    if let Err(error) =
        outcome.unwrap_or_else(|_| Err("the cluster did not respond in time".into()))
    {
        tracing::warn!(
            error,
            "cannot return sessions to the node that they belong to, this machine keeps them"
        );
    }
}
