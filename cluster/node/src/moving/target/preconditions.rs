//! What the target of a move needs before any client pauses: room, a replica, and the reservation of spread sessions.

use dunlin_meta::{NodeId, SessionStore, StoreId};
use dunlin_router::MemoryPressure;

use super::{SessionsToMoveHere, Target};
use crate::moving::flush::Flusher;
use crate::moving::precopy;
use crate::moving::stream::{MoveError, MoveStream};

impl Target {
    /// Returns whether this node can take more sessions.
    pub fn has_room(&self) -> bool {
        let router = &self.router;
        let is_stopping =
            self.node.is_draining() || router.is_shutting_down() || router.is_moving();
        let is_short = router.is_storage_low() || router.memory_pressure() > MemoryPressure::Normal;
        router.is_durable() && !is_stopping && !is_short && self.node.not_ready_reason().is_none()
    }

    /// Reserves the spread sessions of `wanted` on the source.
    pub(super) async fn reserve(
        &self,
        wanted: &SessionsToMoveHere,
        owners: &[NodeId],
        source: &mut MoveStream,
    ) -> Result<(), MoveError> {
        // A node that can't flush must not keep reserving sessions, because that blocks the moves to other nodes.
        if wanted.follows_failure {
            let mut flusher = Flusher::open(&self.node, owners).await?;
            flusher.flush(&self.node, &self.router).await?;
        }
        let free_bytes = if wanted.may_exceed_budget {
            u64::MAX
        } else {
            self.router.remaining_backlog_budget_bytes()
        };
        precopy::reserve(&wanted.spread, free_bytes, source).await
    }

    /// Fails if the cluster replicates stores, but this node's store has no up-to-date replica. Moved sessions would
    /// then exist only on this node. They are safer on the source, where even an outdated replica has the sessions and
    /// their older messages.
    pub(super) async fn check_replica(
        &self,
        store: StoreId,
        from: NodeId,
    ) -> Result<(), MoveError> {
        let view = self.node.view().await;
        let state = view.ok_or(MoveError::Unavailable)?.state;
        // The last node of a cluster can't get a replica.
        if state.nodes().count() < 2 {
            return Ok(());
        }
        let source = state.member(from).ok();
        let (source, own) = (
            source.and_then(|it| state.store(it.store)),
            state.store(store),
        );
        // With `cluster.copies = 1`, stores have no followers, and their placement is empty.
        let is_replicated =
            |it: &SessionStore| !it.followers.is_empty() || !it.placement.is_empty();
        if own.is_none_or(|it| it.followers.is_empty())
            && source.into_iter().chain(own).any(is_replicated)
        {
            return Err(MoveError::NoReplica);
        }
        Ok(())
    }
}
