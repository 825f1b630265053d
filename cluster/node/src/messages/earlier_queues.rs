//! Keeps the messages of a client in order when its node fails or stops.
//!
//! That node may have acknowledged messages that still wait in its queues for other nodes. Only its store knows whose
//! they are. So each new connection waits before its first message above QoS 0, until the store is served again and has
//! reported that they are delivered. Decision 029 gives the reasons.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::{ClusterState, Epoch, MemberStatus, StoreId};
use dunlin_router::ports::PendingAcks;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

/// Time after the end of an epoch for which publishers wait for its queues. The store may never be served again. A
/// CONNECT can wait this long too, so it is shorter than the default of `limits.connect_timeout`.
pub const EARLIER_QUEUES_TIMEOUT: Duration = Duration::from_secs(8);

/// First cluster version in which nodes report the delivery of their queues.
pub(crate) const QUEUE_REPORTS_VERSION: u16 = 7;

/// Tracks which session stores may still have messages for other nodes that were queued in an earlier epoch.
#[derive(Default)]
pub(crate) struct EarlierQueues {
    stores: Mutex<BTreeMap<StoreId, Store>>,
    reported: Notify,
}

#[derive(Default)]
struct Store {
    /// The store has delivered all messages that it has queued before this epoch.
    delivered_before: Epoch,
    /// State of the store's owner at the last update. `None` before the first one.
    owner: Option<Owner>,
    /// Value that `delivered_before` must reach, and the time at which publishers stop waiting for that.
    awaited: Option<(Epoch, Instant)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Up(Epoch),
    /// Contains the owner's last epoch, or 0 if it has never served the store.
    Down(Epoch),
}

impl Store {
    /// Records the state of the owner. Returns the report that has become necessary, if an epoch may have ended.
    fn set_owner(&mut self, owner: Owner) -> Option<Epoch> {
        match (self.owner.replace(owner), owner) {
            (Some(before), _) if before == owner => None,
            (Some(Owner::Down(_)), _) | (None, Owner::Down(Epoch(0))) => None,
            (Some(Owner::Up(ended)), _) | (None, Owner::Down(ended)) => Some(Epoch(ended.0 + 1)),
            (None, Owner::Up(epoch)) => Some(epoch),
        }
    }

    /// Returns until when publishers wait for the store, if its report is missing.
    fn deadline(&self) -> Option<Instant> {
        let (needed, deadline) = self.awaited?;
        (self.delivered_before < needed).then_some(deadline)
    }
}

impl EarlierQueues {
    /// Follows the owners of all stores. New messages in the `own` store are queued behind the earlier ones anyway.
    pub fn update(&self, state: &ClusterState, own: Option<StoreId>) {
        let mut stores = self.stores.lock();
        for (id, record) in state.stores() {
            let owner = match state.member(record.owner) {
                Ok(member) if member.store != id => Owner::Down(Epoch(0)),
                Ok(member) if member.status == MemberStatus::Down => Owner::Down(member.epoch),
                Ok(member) => Owner::Up(member.epoch),
                Err(_) => Owner::Down(Epoch(0)),
            };
            let store = stores.entry(id).or_default();
            // The queues of a store in memory end with its process.
            let is_on_disk = record.wanted_copies.is_some();
            if let Some(needed) = store.set_owner(owner)
                && is_on_disk
                && state.version() >= QUEUE_REPORTS_VERSION
            {
                store.awaited = Some((needed, Instant::now() + EARLIER_QUEUES_TIMEOUT));
            }
            // A failover instance only learns its store at the end of the metadata log.
            if Some(id) == own {
                store.awaited = None;
            }
        }
    }

    /// Forgets a store that was removed with its queues.
    pub fn remove(&self, store: StoreId) {
        self.stores.lock().remove(&store);
        self.reported.notify_waiters();
    }

    /// Records that a store has delivered all messages that it has queued before an epoch.
    pub fn record_report(&self, store: StoreId, delivered_before: Epoch) {
        let mut stores = self.stores.lock();
        let known = &mut stores.entry(store).or_default().delivered_before;
        *known = delivered_before.max(*known);
        self.reported.notify_waiters();
    }

    /// Returns the epoch before which a store has delivered all its queued messages, or 0 without a report.
    pub fn delivered_before(&self, store: StoreId) -> Epoch {
        let stores = self.stores.lock();
        stores
            .get(&store)
            .map_or(Epoch(0), |it| it.delivered_before)
    }

    /// Returns whether the publishers of new connections must wait.
    pub fn are_awaited(&self) -> bool {
        self.next_deadline().is_some()
    }

    /// Returns a handle that is complete when new publishers may continue, or `None` if they needn't wait. Requires a
    /// tokio runtime with time enabled.
    pub fn wait(self: &Arc<Self>) -> Option<Arc<PendingAcks>> {
        self.next_deadline()?;
        let done = Arc::<PendingAcks>::default();
        done.expect_one_more_ack();
        let (queues, confirmed) = (self.clone(), done.clone());
        tokio::spawn(async move {
            // Further failures don't prolong the wait.
            let _ = timeout(EARLIER_QUEUES_TIMEOUT, queues.wait_for_reports()).await;
            confirmed.confirm(1);
        });
        Some(done)
    }

    async fn wait_for_reports(&self) {
        loop {
            let reported = self.reported.notified();
            let Some(deadline) = self.next_deadline() else {
                return;
            };
            if timeout_at(deadline, reported).await.is_err() {
                self.give_up_overdue_stores();
            }
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let stores = self.stores.lock();
        let deadlines = stores.values().filter_map(Store::deadline);
        deadlines.filter(|at| Instant::now() < *at).min()
    }

    fn give_up_overdue_stores(&self) {
        for (id, store) in self.stores.lock().iter_mut() {
            if store.deadline().is_some_and(|at| at <= Instant::now()) {
                store.awaited = None;
                tracing::warn!(
                    store = %id,
                    waited = ?EARLIER_QUEUES_TIMEOUT,
                    "new publishers no longer wait for the messages that a failed node may have queued for other \
                     nodes, so these can arrive after newer ones"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_meta::{Command, Proposal};
    use tokio::time::sleep;

    use super::*;
    use crate::testing::{apply, apply_command, cluster_of_version, id};

    /// Node 1 of a cluster, which watches the store of node 2.
    struct Watcher {
        queues: Arc<EarlierQueues>,
        state: ClusterState,
        store: StoreId,
    }

    impl Watcher {
        fn new(version: u16) -> Self {
            let mut state = cluster_of_version(version);
            let store = state.member(id(2)).unwrap().store;
            apply_command(&mut state, 2, Command::WantCopies { store, count: 3 });
            let queues = Arc::default();
            let watcher = Watcher {
                queues,
                state,
                store,
            };
            watcher.update();
            watcher
        }

        fn update(&self) {
            let own = self.state.member(id(1)).unwrap().store;
            self.queues.update(&self.state, Some(own));
        }

        fn epoch(&self) -> Epoch {
            self.state.member(id(2)).unwrap().epoch
        }

        fn report(&self, delivered_before: Epoch) {
            self.queues.record_report(self.store, delivered_before);
        }

        fn fail(&mut self) {
            let (node, epoch) = (id(2), self.epoch());
            apply_command(&mut self.state, 1, Command::Down { node, epoch });
            self.update();
        }

        fn restart(&mut self) {
            let up = Proposal::Up {
                node: self.state.member(id(2)).unwrap().node.clone(),
                previous_epoch: self.epoch(),
                process: 7,
            };
            apply(&mut self.state, up);
            self.update();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn publishers_wait_until_a_later_epoch_has_delivered_the_queues() {
        for is_marked_as_down in [true, false] {
            let mut watcher = Watcher::new(7);
            assert!(watcher.queues.are_awaited(), "it may just have failed");
            let first = watcher.epoch();
            watcher.report(first);
            assert!(watcher.queues.wait().is_none());

            if is_marked_as_down {
                watcher.fail();
                assert!(watcher.queues.are_awaited());
            }
            watcher.restart();
            let wait = watcher.queues.wait().expect("no report");
            watcher.report(first);
            sleep(EARLIER_QUEUES_TIMEOUT / 2).await;
            assert!(!wait.is_complete(), "the report is outdated");

            let start = Instant::now();
            watcher.report(watcher.epoch());
            wait.wait().await;
            assert_eq!(start.elapsed(), Duration::ZERO);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_stops_with_empty_queues_delays_nobody() {
        let mut watcher = Watcher::new(7);
        watcher.report(Epoch(watcher.epoch().0 + 1));
        watcher.fail();
        assert!(!watcher.queues.are_awaited());
        watcher.restart();
        assert!(!watcher.queues.are_awaited());
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_store_is_limited_from_its_failure() {
        let mut watcher = Watcher::new(7);
        watcher.fail();
        let start = Instant::now();
        sleep(EARLIER_QUEUES_TIMEOUT / 2).await;
        watcher.queues.wait().expect("no report").wait().await;
        assert_eq!(start.elapsed(), EARLIER_QUEUES_TIMEOUT);
        watcher.restart();
        assert!(!watcher.queues.are_awaited());
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_nodes_that_send_no_reports() {
        let mut watcher = Watcher::new(6);
        watcher.fail();
        assert!(!watcher.queues.are_awaited());
    }
}
