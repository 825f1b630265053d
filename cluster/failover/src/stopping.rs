//! Moves the session store of a process that stops on purpose: to a follower, or back to the node that it belongs to.
//!
//! A node that stops while it runs failover instances lets them hand over first.

use std::time::Duration;

use dunlin_meta::Command;
use dunlin_node::{FailoverRecord, Node};
use dunlin_router::Router;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::failback::can_fail_back;
use crate::handover::{HandoverObstacle, OutgoingHandover, handover_target};

/// Maximum time for which a stopping node waits for a new replica, or for another node to become ready.
const MAX_WAIT_FOR_HANDOVER_TARGET: Duration = Duration::from_secs(3);
/// Maximum time for which a stopping failover instance tries to give its session store back to the store's original
/// node.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a stopping process checks the other nodes.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Prepared move of the session store of a stopping process.
pub enum SessionMove {
    /// A standby process on a follower has loaded the store.
    Handover(OutgoingHandover),
    /// This process is a failover instance, and the node that the store belongs to has a current replica.
    Failback,
}

impl SessionMove {
    /// Prepares the move of this process's sessions by `deadline`: waits until the store's original node has caught up,
    /// or until a follower has loaded the store. Clients can be served meanwhile. Returns `None` if the sessions stay
    /// here.
    pub(crate) async fn prepare(
        node: &Node,
        router: &Router,
        is_replicated: bool,
        deadline: Instant,
    ) -> Option<Self> {
        while let Some(view) = node.view().await {
            if can_fail_back(&view, router).await {
                return Some(SessionMove::Failback);
            }
            // The loop waits until the store's original node has caught up, so that the store can be given back. That
            // node can only catch up while it is connected, so the wait ends if it isn't.
            let owner = node
                .store_id()
                .and_then(|store| view.state.preferred_owner(store));
            if Instant::now() >= deadline
                || !owner.is_some_and(|owner| node.is_connected(owner.node.id))
            {
                break;
            }
            sleep(CHECK_INTERVAL).await;
        }
        if !is_replicated || node.is_removed() {
            return None;
        }
        let prepared = timeout_at(deadline, request_handover(node)).await;
        let too_slow = "the replica was not loaded in time: increase drain_timeout";
        match prepared.unwrap_or_else(|_| Err(too_slow.into())) {
            Ok(handover) => handover.map(SessionMove::Handover),
            Err(error) => {
                log_failure(&error);
                None
            }
        }
    }

    /// Moves the store. No client may be attached to its sessions any more. Takes at most eight seconds, and the
    /// process must exit afterwards. If a regular node has handed its store over, returns the record that its next
    /// process needs.
    pub async fn complete(self, node: &Node, router: &Router) -> Option<FailoverRecord> {
        // A client with a clean session may have completed its CONNECT after the shutdown disconnected all clients. Its
        // will must be published before this node is marked as down, or a backup node could publish it again.
        node.finish_wills().await;
        node.report_empty_queues();
        let SessionMove::Handover(handover) = self else {
            return_store_to_original_node(node, router).await;
            return None;
        };
        let view = node.view().await;
        let is_instance = view.is_some_and(|view| view.state.failover_parent(view.me).is_some());
        let moved = handover.complete(node, router).await;
        match &moved {
            // A handover removes a failover instance from the cluster, which can close its links before the response.
            _ if is_instance => tracing::debug!(error = ?moved.as_ref().err(), "handover ended"),
            Ok(_) => {
                tracing::info!("handed persistent sessions over to the node with their replica")
            }
            Err(error) => log_failure(&error.to_string()),
        }
        moved.ok().filter(|_| !is_instance)
    }
}

async fn request_handover(node: &Node) -> Result<Option<OutgoingHandover>, String> {
    let give_up_at = Instant::now() + MAX_WAIT_FOR_HANDOVER_TARGET;
    loop {
        let view = node.view().await.ok_or("the metadata log has stopped")?;
        let obstacle = match handover_target(&view, node.id(), |other| node.is_connected(other)) {
            Ok((store, follower)) => {
                // The handover needs a leader that continues after this node is down.
                if view.leader == Some(node.id()) {
                    node.transfer_leadership();
                }
                let prepared = OutgoingHandover::prepare(node, store, follower).await;
                // Reads the cluster state again to check that `follower`, the target of the handover, still is a
                // follower. This node may have been replacing it with another node when the shutdown began.
                let view = node.view().await.ok_or("the metadata log has stopped")?;
                if view
                    .state
                    .store(store)
                    .is_none_or(|record| record.followers.contains(&follower))
                {
                    return prepared.map(Some).map_err(|error| error.to_string());
                }
                "the replica has moved to another node"
            }
            Err(HandoverObstacle::NoSessions) => return Ok(None),
            Err(HandoverObstacle::Impossible(reason)) => return Err(reason.into()),
            Err(HandoverObstacle::NoReplica) => "no other node has a complete replica",
            Err(HandoverObstacle::NodeStarting) => "too few other nodes are ready",
        };
        if Instant::now() >= give_up_at {
            return Err(obstacle.into());
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn log_failure(error: &str) {
    tracing::warn!(
        error,
        "cannot hand persistent sessions over to another node, they are unavailable until this node returns or another node takes them over"
    );
}

/// Gives the store back to the node that it belongs to, or deletes it if that node was removed. Also removes this
/// failover instance from the cluster.
pub(crate) async fn return_store_to_original_node(node: &Node, router: &Router) {
    let returned = async {
        let store = node.store_id().ok_or("this instance is not a member")?;
        router
            .wait_for_commit(router.last_recorded_log_position())
            .await;
        node.propose(Command::FailBack { store })
            .await
            .map_err(|error| error.to_string())
    };
    // Other nodes can close their links before this instance has applied the log entry.
    let removed = async {
        while !node.is_removed() {
            sleep(CHECK_INTERVAL).await;
        }
    };
    let outcome = tokio::select! {
        biased;
        returned = timeout(RETURN_TIMEOUT, returned) => returned,
        () = removed => return,
    };
    if let Err(error) =
        outcome.unwrap_or_else(|_| Err("the cluster did not respond in time".into()))
    {
        tracing::warn!(
            error,
            "failback failed: this stopping failover process cannot return its sessions to their original node; their \
             data stays on this machine, and they may be unavailable until this process is restarted or another node \
             takes them over"
        );
    }
}
