//! Retained messages of stores that no node serves, which come from their replicas (decision 087).
//!
//! If no node has all messages and a store is unserved, a node with a current replica reads only the retained messages
//! from it, and then *covers* the store. Other nodes compare with that node, and cover the store too. A replica is left
//! to the takeover if it is damaged, or if its end mark doesn't show that it is complete.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use dunlin_meta::{ClusterState, Epoch, Incarnation, NodeId, RetainedState, StoreId};
use dunlin_router::RetainedCopy;
use dunlin_session::Message;

use super::pages::{PAGE_BYTES, PageChannel};
use super::stores::unserved_stores;
use crate::frames::control::BulkFrame;

/// Size of the messages that are merged before the metadata thread continues with its other work.
const STEP_BYTES: usize = 4 * PAGE_BYTES;
/// Interval at which a node tells waiting nodes which stores it covers.
const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_millis(500);

/// Current replica on this node whose retained messages clients wait for, because no node serves its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AwaitedReplica {
    pub store: StoreId,
    incarnation: Incarnation,
    /// Epoch of this node. In a later one, it may have missed messages that were added to the store after the reading.
    epoch: Epoch,
}

/// Stores whose retained messages this node has, although it hasn't copied them from their owners.
#[derive(Default)]
pub(super) struct Coverage {
    pub stores: BTreeSet<StoreId>,
    /// Messages of replicas that aren't merged yet.
    merges: Vec<(AwaitedReplica, std::vec::IntoIter<Message>)>,
    announced_at: Option<Instant>,
}

impl Coverage {
    /// Returns the stores that no node serves, and that this node doesn't cover.
    pub fn missing_stores(&self, state: &ClusterState) -> Vec<StoreId> {
        let missing = unserved_stores(state).filter(|store| !self.stores.contains(store));
        missing.collect()
    }

    /// Returns the missing stores of which the node `me` has a current replica.
    pub fn awaited_replicas(&self, state: &ClusterState, me: NodeId) -> Vec<AwaitedReplica> {
        let describe = |id| {
            let store = state.store(id)?;
            let replica = AwaitedReplica {
                store: id,
                incarnation: store.incarnation,
                epoch: state.member(me).ok()?.epoch,
            };
            store.followers.contains(&me).then_some(replica)
        };
        let missing = self.missing_stores(state).into_iter();
        missing.filter_map(describe).collect()
    }

    pub fn add(&mut self, replica: AwaitedReplica, messages: Vec<Message>) {
        self.merges.push((replica, messages.into_iter()));
    }

    pub fn is_merging(&self) -> bool {
        !self.merges.is_empty()
    }

    /// Merges the next messages of a replica, unless the local disk is busy. Returns whether it has made progress.
    pub fn merge_step(&mut self, channel: &PageChannel, state: &ClusterState, me: NodeId) -> bool {
        if !self.is_merging() || channel.router.is_store_busy() {
            return false;
        }
        // The files may have changed during the reading if the store has been served or taken over since.
        let awaited = self.awaited_replicas(state, me);
        self.merges.retain(|(replica, _)| awaited.contains(replica));
        let Some((replica, messages)) = self.merges.last_mut() else {
            return false;
        };
        // The encoding removes the IDs that the messages have in the other store.
        let mut page = Vec::new();
        while page.len() < STEP_BYTES
            && let Some(message) = messages.next()
        {
            // Messages from before the cluster have the lowest stamp.
            message.set_stamp(message.stamp().max(1));
            let stored_in = Some(replica.store.into());
            let copy = RetainedCopy { message, stored_in };
            if copy.is_synchronized() {
                channel.put(&copy, &mut page);
            }
        }
        let Ok(copies) = channel.read(&page) else {
            self.merges.pop();
            return false;
        };
        channel.router.apply_retained(&copies);
        if messages.as_slice().is_empty() {
            tracing::info!(
                store = replica.store.get(),
                "read the retained messages of a missing store from its replica on this node"
            );
            self.stores.insert(replica.store);
            self.merges.pop();
            self.announced_at = None;
        }
        true
    }

    /// Tells the nodes that are still copying which unserved stores this node covers, if that is due.
    pub fn announce(
        &mut self,
        channel: &PageChannel,
        state: &ClusterState,
        me: NodeId,
        now: Instant,
    ) {
        let is_recent = |at: Instant| now - at < ANNOUNCEMENT_INTERVAL;
        if self.stores.is_empty() || self.announced_at.is_some_and(is_recent) {
            return;
        }
        self.announced_at = Some(now);
        let covered = unserved_stores(state).filter(|store| self.stores.contains(store));
        let stores = Vec::from_iter(covered);
        if stores.is_empty() {
            return;
        }
        let frame = BulkFrame::CoversRetained { stores };
        for (_, store) in state.stores() {
            if store.retained != RetainedState::Ready
                && store.owner != me
                && state.is_up(store.owner)
            {
                channel.send(store.owner, &frame);
            }
        }
    }
}
