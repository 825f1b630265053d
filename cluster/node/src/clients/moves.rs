//! State that moves of sessions share with the rest of the node. `moving.rs` describes the protocol.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::Poll;
use std::time::Duration;

use dunlin_connection::Relays;
use dunlin_log::Watermark;
use dunlin_meta::{ClusterState, NodeId, StoreId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::spread::SpreadSessions;
use crate::clients::attaching::AttachingClients;
use crate::clients::forced_moves::ForcedMoves;

/// Time for which sessions move to the nodes of their clients without the usual delay, after clients were sent to other
/// nodes.
const IMMEDIATE_MOVES_DURATION: Duration = Duration::from_secs(60);

/// Moves of persistent sessions from and to this node.
pub struct SessionMoves {
    pub(crate) relays: Arc<Relays>,
    pub(crate) spread: SpreadSessions,
    /// Number of sessions that have moved to this node.
    pub arrived: AtomicU64,
    /// Number of sessions that have moved to other nodes.
    pub departed: AtomicU64,
    /// Number of sessions whose move to this node was cancelled.
    pub cancelled: AtomicU64,
    /// Index of the last log entry whose effects this node has performed.
    applied: Watermark,
    state: Mutex<State>,
    /// Notified when the move of a session has ended.
    ended: Notify,
}

#[derive(Default)]
struct State {
    moving: HashSet<Arc<str>>,
    forced: ForcedMoves,
    /// Bridges that run on this node, each with the signal that asks it to stop.
    running_bridges: HashMap<Arc<str>, Arc<Notify>>,
    /// Bridges that are configured on this node, but whose sessions were on another node at the last check.
    wanted_bridges: BTreeSet<Arc<str>>,
    stores: Stores,
    hurries_until: Option<Instant>,
    /// End of the rebalance that an operator has requested.
    rebalances_until: Option<Instant>,
    /// Time of the last warning about a backlog that can't move.
    warned_at: Option<Instant>,
}

/// Information about the cluster's session stores that is needed to move sessions between them.
#[derive(Clone, Default)]
pub(crate) struct Stores {
    /// Nodes that serve the stores. Empty unless all stores are served and all nodes can move sessions.
    pub owners: Vec<NodeId>,
    /// Stores of removed nodes, each with the time since which its sessions can move.
    pub abandoned: Vec<(StoreId, Instant)>,
    /// Stores of the members that aren't failover instances.
    pub permanent: Vec<StoreId>,
}

/// Guard for the move of a session. Until the guard is dropped, connections and evictions with its client ID wait on
/// this node.
pub(crate) struct MoveGuard {
    moves: Arc<SessionMoves>,
    pub client_id: Arc<str>,
}

impl SessionMoves {
    /// Creates the state of a process. `random` differs between processes.
    pub(crate) fn new(random: u64) -> Self {
        SessionMoves {
            relays: Arc::new(Relays::new(random)),
            spread: SpreadSessions::default(),
            arrived: AtomicU64::new(0),
            departed: AtomicU64::new(0),
            cancelled: AtomicU64::new(0),
            applied: Watermark::new(0),
            state: Mutex::default(),
            ended: Notify::new(),
        }
    }

    /// Recomputes which nodes serve session stores and which stores belong to removed nodes. Call it after a change of
    /// the cluster's members.
    pub(crate) fn update_stores(&self, cluster: &ClusterState) {
        let stores = &mut self.state.lock().stores;
        let before = std::mem::take(stores);
        let mut are_all_served = true;
        for (id, store) in cluster.stores() {
            are_all_served &= cluster.ready_owner(id).is_some();
            stores.owners.push(store.owner);
            if cluster.preferred_owner(id).is_none() {
                let known = before.abandoned.iter().find(|(it, _)| *it == id);
                stores
                    .abandoned
                    .push(known.copied().unwrap_or((id, Instant::now())));
            } else if cluster.failover_parent(store.owner).is_none() {
                stores.permanent.push(id);
            }
        }
        if !are_all_served {
            stores.owners.clear();
            stores.abandoned.clear();
        }
    }

    pub(crate) fn cluster_session_stores(&self) -> Stores {
        self.state.lock().stores.clone()
    }

    /// For the store of a removed node, returns the time since other nodes became able to take over its sessions.
    /// Returns `None` for other stores, and while sessions cannot move.
    pub fn time_movable_after_node_removal(&self, store: StoreId) -> Option<Duration> {
        let stores = &self.state.lock().stores;
        let abandoned = stores.abandoned.iter().find(|(it, _)| *it == store);
        abandoned.map(|(_, since)| since.elapsed())
    }

    /// Returns whether a warning about a backlog that can't move may be logged now, which is the case once a minute.
    pub(crate) fn start_backlog_warning(&self) -> bool {
        const INTERVAL: Duration = Duration::from_secs(60);
        let warned_at = &mut self.state.lock().warned_at;
        let is_due = warned_at.is_none_or(|at| at.elapsed() >= INTERVAL);
        if is_due {
            *warned_at = Some(Instant::now());
        }
        is_due
    }

    pub(crate) fn applied_log_index(&self) -> &Watermark {
        &self.applied
    }

    pub(crate) async fn wait_until_applied(&self, index: u64) {
        poll_fn(|context| {
            if self.applied.wake_at(index, context.waker()) {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
    }

    /// Suspends, for a limited time, the usual delay before a session moves to this node after its client has connected
    /// here.
    pub(crate) fn suspend_move_delay(&self) {
        self.state.lock().hurries_until = Some(Instant::now() + IMMEDIATE_MOVES_DURATION);
    }

    pub(crate) fn is_move_delay_suspended(&self) -> bool {
        self.state
            .lock()
            .hurries_until
            .is_some_and(|until| Instant::now() < until)
    }

    /// Suspends the move delay, and lets this node take its share of queues, streams and partitions, for a limited time.
    pub(crate) fn begin_rebalance(&self) {
        self.suspend_move_delay();
        self.state.lock().rebalances_until = Some(Instant::now() + IMMEDIATE_MOVES_DURATION);
    }

    /// Returns whether an operator has recently requested a rebalance. The removal of a node doesn't count as one.
    pub(crate) fn is_rebalancing(&self) -> bool {
        let until = self.state.lock().rebalances_until;
        until.is_some_and(|until| Instant::now() < until)
    }

    /// Begins a move. Returns `None` if something else is about to use the client's session on this node.
    pub(crate) fn begin(
        self: &Arc<Self>,
        client_id: &Arc<str>,
        attaching: &AttachingClients,
    ) -> Option<MoveGuard> {
        let mut state = self.state.lock();
        if state.running_bridges.contains_key(client_id) || !state.moving.insert(client_id.clone())
        {
            return None;
        }
        drop(state);
        let guard = MoveGuard {
            moves: self.clone(),
            client_id: client_id.clone(),
        };
        // A move registers itself and then checks for connections. A connection registers itself and then checks for
        // moves. So at least one side notices the other.
        (!attaching.has_guard_for(client_id)).then_some(guard)
    }

    /// Records that this process disconnects a client to move its session. `long_queue_bytes` is `None` if its queue
    /// is short.
    pub(crate) fn record_disconnect(&self, client_id: &Arc<str>, long_queue_bytes: Option<u64>) {
        let forced = &mut self.state.lock().forced;
        forced.record_disconnect(client_id, long_queue_bytes, Instant::now());
    }

    pub(crate) fn was_disconnected(&self, client_id: &str) -> bool {
        self.state.lock().forced.was_disconnected(client_id)
    }

    /// Returns whether a client doesn't shorten its long queue quickly. `bytes` is the size of the queue.
    pub(crate) fn is_slow_to_catch_up(&self, client_id: &Arc<str>, bytes: u64) -> bool {
        let forced = &mut self.state.lock().forced;
        forced.is_slow(client_id, bytes, Instant::now())
    }

    /// Returns whether no session is moving from or to this node.
    pub fn is_idle(&self) -> bool {
        self.state.lock().moving.is_empty()
    }

    pub(crate) fn is_moving(&self, client_id: &str) -> bool {
        self.state.lock().moving.contains(client_id)
    }

    /// Waits until the client's session is not moving from or to this node.
    pub(crate) async fn wait_for(&self, client_id: &str) {
        loop {
            let ended = self.ended.notified();
            if !self.is_moving(client_id) {
                return;
            }
            ended.await;
        }
    }

    /// Keeps the session of a bridge on this node until [`SessionMoves::unpin_bridge_session`]. Returns `false` if it is moving.
    pub(crate) fn try_pin_bridge_session(&self, client_id: &str) -> bool {
        let mut state = self.state.lock();
        let is_free = !state.moving.contains(client_id) && !self.spread.is_stopping(client_id);
        self.spread.note_claim(client_id, is_free);
        if is_free {
            state.running_bridges.entry(client_id.into()).or_default();
        }
        is_free
    }

    /// Reports that a bridge that this node has claimed doesn't run any more.
    pub fn unpin_bridge_session(&self, client_id: &str) {
        self.state.lock().running_bridges.remove(client_id);
        self.spread.note_claim(client_id, false);
    }

    /// Waits until another node asks for the session of a bridge that runs on this node. The bridge must then stop, so
    /// that its session can move.
    pub async fn wait_until_bridge_must_move(&self, client_id: &str) {
        let signal = self.state.lock().running_bridges.get(client_id).cloned();
        signal.unwrap_or_default().notified().await;
    }

    /// Asks a bridge to stop if it runs on this node. Returns whether it does.
    pub(crate) fn stop_bridge(&self, client_id: &str) -> bool {
        let state = self.state.lock();
        let Some(signal) = state.running_bridges.get(client_id) else {
            return false;
        };
        signal.notify_one();
        true
    }

    /// Returns the sorted client IDs of the bridges, queues and streams that run on this node.
    pub(crate) fn running(&self) -> BTreeSet<Arc<str>> {
        self.state.lock().running_bridges.keys().cloned().collect()
    }

    /// Records that a bridge is configured on this node, but that its session is on another node.
    pub(crate) fn request_bridge_session_move(&self, client_id: &str) {
        self.state.lock().wanted_bridges.insert(client_id.into());
    }

    pub(crate) fn take_bridges_to_move_here(&self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.state.lock().wanted_bridges)
    }
}

impl Drop for MoveGuard {
    fn drop(&mut self) {
        self.moves.state.lock().moving.remove(&self.client_id);
        self.moves.ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_request_begins_a_rebalance() {
        let moves = SessionMoves::new(0);
        // The removal of a node does this.
        moves.suspend_move_delay();
        assert!(!moves.is_rebalancing());
        advance(IMMEDIATE_MOVES_DURATION).await;

        moves.begin_rebalance();
        assert!(moves.is_rebalancing());
        assert!(moves.is_move_delay_suspended());
        advance(IMMEDIATE_MOVES_DURATION).await;
        assert!(!moves.is_rebalancing());
    }
}
