//! Steps at the end of a move that its source and its target have in common.

use std::collections::HashSet;

use dunlin_meta::{ClientHash, Command, StoreId};
use dunlin_router::Router;
use tokio::time::timeout;

use super::stream::STEP_TIMEOUT;
use crate::metadata::handle::ProposeError;
use crate::node::Node;

/// Proposes in the metadata log that the sessions of `clients` belong to this node's store. The source and the target
/// of a move both make this proposal, and the first one in the log wins.
///
/// Returns the result of the proposal, and the clients whose sessions are in the store afterwards. Never returns if
/// this node stops before it knows these clients. The next process of this node then determines the outcome.
pub(super) async fn assign_sessions_to_store(
    node: &Node,
    store: StoreId,
    clients: &[ClientHash],
    began_at: u64,
) -> (Result<(), ProposeError>, HashSet<ClientHash>) {
    loop {
        let command = Command::MoveSessions {
            store,
            clients: clients.to_vec(),
            began_at,
        };
        let result = node.propose(command).await;
        let Some(view) = node.view().await else {
            return std::future::pending().await;
        };
        // This node's proposal is dropped if it is marked as down. The outcome of the move is then still open, because
        // the other node of the move may yet take the sessions. So repeat the proposal until the log has decided.
        if result != Err(ProposeError::Stopping) {
            let is_here = |client: &ClientHash| {
                view.state
                    .session(*client)
                    .is_some_and(|it| it.store == store)
            };
            return (result, clients.iter().copied().filter(is_here).collect());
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
    if !clients.is_empty()
        && timeout(
            STEP_TIMEOUT,
            router.commit_now(router.last_recorded_log_position()),
        )
        .await
        .is_ok()
    {
        node.metadata().propose_detached(Command::SetCopies {
            store,
            clients,
            are_present: false,
        });
    }
}
