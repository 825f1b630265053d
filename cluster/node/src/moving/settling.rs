//! Steps at the end of a move that its source and its target have in common.

use std::collections::HashSet;
use std::time::Duration;

use dunlin_meta::{ClientHash, Command, StoreId};
use dunlin_router::Router;
use tokio::time::sleep;

use super::flush::commit_recorded;
use super::stream::STEP_TIMEOUT;
use crate::metadata::handle::ProposeError;
use crate::node::Node;

/// Interval at which a node that waits for the outcome of a move checks whether it was removed from the cluster.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Proposes in the metadata log that the sessions of `clients` belong to this node's store. The source and the target
/// of a move both make this proposal, and the first one in the log wins.
///
/// Returns the result of the proposal, and the clients whose sessions are in the store afterwards. Returns `None` if
/// this node stops or is removed before it knows these clients. The caller must then close the paused connections, for
/// which the shutdown would wait, and must neither resume nor delete the sessions. The next process that serves the
/// store determines the outcome.
pub(super) async fn assign_sessions_to_store(
    node: &Node,
    store: StoreId,
    clients: &[ClientHash],
    began_at: u64,
) -> Option<(Result<(), ProposeError>, HashSet<ClientHash>)> {
    // A removed node gets no more log entries, so its proposal would never be answered.
    let removed = async {
        while !node.is_removed() {
            sleep(REMOVAL_CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        outcome = propose_until_decided(node, store, clients, began_at) => outcome,
        () = removed => None,
    }
}

/// Returns whether the metadata log has already assigned the sessions of all `clients` to other stores than `store`. A
/// proposal of the source could then only lose.
pub(super) async fn have_left_store(node: &Node, store: StoreId, clients: &[ClientHash]) -> bool {
    let Some(view) = node.view().await else {
        return false;
    };
    clients.iter().all(|client| {
        let session = view.state.session(*client);
        session.is_some_and(|session| session.store != store)
    })
}

async fn propose_until_decided(
    node: &Node,
    store: StoreId,
    clients: &[ClientHash],
    began_at: u64,
) -> Option<(Result<(), ProposeError>, HashSet<ClientHash>)> {
    loop {
        let command = Command::MoveSessions {
            store,
            clients: clients.to_vec(),
            began_at,
        };
        let result = node.propose(command).await;
        let view = node.view().await?;
        // This node's proposal is dropped if it is marked as down. The outcome of the move is then still open, because
        // the other node of the move may yet take the sessions. So repeat the proposal until the log has decided.
        if result != Err(ProposeError::Stopping) {
            let is_here = |client: &ClientHash| {
                view.state
                    .session(*client)
                    .is_some_and(|it| it.store == store)
            };
            return Some((result, clients.iter().copied().filter(is_here).collect()));
        }
    }
}

/// Tells the metadata log that `store` no longer has leftover copies of these clients' sessions from a move, once the
/// deletion of the copies is on disk. No other move of these sessions may begin on this node before the call returns.
pub(super) async fn unregister_deleted_session_copies(
    node: &Node,
    router: &Router,
    store: StoreId,
    clients: Vec<ClientHash>,
) {
    // After a timeout, the metadata log keeps listing the deleted session copies until this node restarts, which is
    // harmless.
    if !clients.is_empty() && commit_recorded(router, STEP_TIMEOUT).await.is_ok() {
        node.metadata().propose_detached(Command::SetCopies {
            store,
            clients,
            are_present: false,
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use dunlin_log::MemoryDisk;
    use dunlin_router::ports::NoStore;
    use dunlin_time::Clock;
    use tokio::time::timeout;

    use super::*;
    use crate::metadata::saved_log::SavedLog;
    use crate::node::builder::tests::node_builder;
    use crate::node::inbox::TransportInbox;
    use crate::testing::MockTransport;

    /// The paused connections of the move would otherwise delay the exit of the process by `drain_timeout`.
    #[tokio::test(start_paused = true)]
    async fn the_wait_for_the_outcome_ends_when_the_node_is_removed_or_stops() {
        for is_removed in [true, false] {
            let clock = Clock::start();
            let transport = Arc::new(MockTransport::default());
            let router = Router::new(Default::default(), clock, Arc::new(NoStore), Arc::default());
            let builder = node_builder(&router, clock, &transport);
            let log = SavedLog::open(Arc::new(MemoryDisk::default()), 1).expect("an empty disk");
            let parts = builder
                .build(TransportInbox::new(), log)
                .expect("a complete node");
            let node = parts.node;
            let store = StoreId::new(1).expect("not 0");
            let mut outcome = pin!(assign_sessions_to_store(&node, store, &[], 0));
            // The test runs no metadata thread, so the proposal is not answered.
            assert!(timeout(10 * STEP_TIMEOUT, &mut outcome).await.is_err());

            if is_removed {
                transport.is_removed.store(true, Ordering::Relaxed);
            } else {
                drop(parts.metadata);
            }
            assert!(matches!(timeout(STEP_TIMEOUT, outcome).await, Ok(None)));
        }
    }
}
