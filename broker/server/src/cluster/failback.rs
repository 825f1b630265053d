//! Copies the sessions of this node back from the node that has taken them over.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_connection::PreAuthenticated;
use dunlin_node::{
    FailoverRecord, Node, REPLICATION_LISTENER, accept_relayed_clients, complete_failback,
    remove_stale_replicas,
};
use dunlin_router::Router;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::instances::Instances;
use super::replication::receive_replica;
use super::restart::restart;
use crate::config::{ByteSize, Config};

/// Interval at which the state of other nodes is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Interval at which both sides of a failback check whether it is complete. Clients wait meanwhile.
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

/// Copies the sessions of this node back from the node that took them over, then restarts this process. Returns when
/// the node stops.
pub async fn run_failback(node: Arc<Node>, config: &Config, record: FailoverRecord) {
    tracing::info!("copying sessions back from the node that took them over");
    let (mut into, data) = (config.clone(), &config.data_dir);
    // The sessions that are copied back replace the existing store, so the disk reserve doesn't apply.
    into.limits.disk_reserve = ByteSize(0);
    let accept_replicas =
        move |stream, pre_authenticated: PreAuthenticated| match &*pre_authenticated.listener {
            REPLICATION_LISTENER => {
                receive_replica(stream, &into, None).map_err(|error| error.to_string())
            }
            // Other nodes repeat their requests when this node is ready.
            _ => Ok(()),
        };
    spawn_local(accept_relayed_clients(
        node.clone(),
        Rc::new(accept_replicas),
    ));
    while let Some(view) = node.view().await {
        let mut pause = MOVE_CHECK_INTERVAL;
        // Delete outdated replicas of other nodes, because the disk may have room for only two stores: the old and the
        // new one of this node.
        if record.is_active(&node, &view)
            && let Err(error) = remove_stale_replicas(data, node.id(), &view.state)
        {
            tracing::warn!(%error, "cannot delete the outdated replica of another node in data_dir, retrying");
            pause = CHECK_INTERVAL;
        }
        if record.is_over(&node, &view) {
            let is_whole = if view.has_full_replica {
                Ok(())
            } else {
                record.discard_replica(data)
            };
            match is_whole.and_then(|()| complete_failback(data, true)) {
                Ok(()) => restart(),
                Err(error) => {
                    tracing::error!(%error, "cannot write to data_dir, so this node cannot take its sessions back, retrying");
                    pause = CHECK_INTERVAL;
                }
            }
        }
        sleep(pause).await;
    }
}

/// Waits until this failover instance is no longer needed: the node whose sessions it serves has a complete copy of
/// them again, or was removed from the cluster and no session is left.
pub async fn wait_until_superfluous(node: &Node, router: &Router) {
    let mut checks = 0;
    while checks < END_CHECKS {
        checks = if node.can_fail_back(router).await {
            checks + 1
        } else {
            0
        };
        sleep(END_CHECK_INTERVAL).await;
    }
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
