//! Keeps retained messages on disk when their session store is lost or about to be deleted.
//!
//! All nodes record the messages of a store that is deleted or stays unserved. The store of a removed node passes its
//! messages to one other store first. A node with a full disk only records them once it has room, or if no other store
//! can take them from a removed node.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::time::{Duration, Instant};

use dunlin_meta::{ClusterState, Epoch, Member, MemberStatus, NodeId, SessionStore, StoreId};
use dunlin_router::{RetainedCopy, Router};

use super::offers::Offers;
use super::pages::PAGE_BYTES;

/// Time after which a store that no node serves counts as lost. It is long enough for a restart or a takeover.
const UNSERVED_TIMEOUT: Duration = Duration::from_secs(40);
/// Replaces [`UNSERVED_TIMEOUT`] if no node could take the store over. It lets all nodes stop together without recording each
/// other's messages.
const NO_SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of pages that a scan visits before the metadata thread continues with its other work.
const PAGES_PER_STEP: usize = 16;

/// Returns this node's store, if other nodes can rely on it to keep retained messages.
pub(crate) fn reliable_own_store(
    state: &ClusterState,
    me: NodeId,
    router: &Router,
) -> Option<NonZeroU16> {
    let store = state.member(me).ok()?.store;
    let is_reliable = router.is_durable() && state.preferred_owner(store).is_some();
    is_reliable.then(|| store.into())
}

/// Returns the stores that may have retained messages, but that no node serves.
pub(super) fn unserved_stores(state: &ClusterState) -> impl Iterator<Item = StoreId> {
    // A store's first owner announces the number of its copies, unless the store is in memory.
    let used = state
        .stores()
        .filter(|(_, store)| store.wanted_copies.is_some());
    used.map(|(id, _)| id)
        .filter(|id| serving_member(state, *id).is_none())
}

/// Records the retained messages of stores that are deleted or may be lost.
#[derive(Default)]
pub(super) struct Adoption {
    reliable: Vec<NonZeroU16>,
    unserved_since: BTreeMap<StoreId, Instant>,
    scan: Scan,
}

impl Adoption {
    /// Records the next messages, and returns them.
    pub fn poll(
        &mut self,
        state: &ClusterState,
        own: StoreId,
        router: &Router,
        now: Instant,
    ) -> Vec<RetainedCopy> {
        let since = |id| (id, self.unserved_since.get(&id).copied().unwrap_or(now));
        let ids = state.stores().map(|(id, _)| id);
        self.unserved_since = ids
            .filter(|id| serving_member(state, *id).is_none())
            .map(since)
            .collect();
        let is_reliable = |id, store| match self.unserved_since.get(&id) {
            Some(since) if has_successor(state, store) => now - *since < UNSERVED_TIMEOUT,
            Some(since) => now - *since < NO_SUCCESSOR_TIMEOUT,
            None => true,
        };
        let reliable = || {
            let stores = state
                .stores()
                .filter(|&(id, store)| id != own && is_reliable(id, store));
            stores.map(|(id, _)| NonZeroU16::from(id))
        };
        if !reliable().eq(self.reliable.iter().copied()) {
            let earlier = std::mem::replace(&mut self.reliable, reliable().collect());
            router.set_remote_retained_stores(&self.reliable);
            if earlier.iter().any(|store| !self.reliable.contains(store)) {
                self.scan = Scan::start();
            }
        }
        // The messages wait in memory, because a node stops when the reserve of its disk is used up.
        if router.is_storage_low() {
            return Vec::new();
        }
        let mut adopted = Vec::new();
        self.scan.step(router, |mut page| {
            page.retain(|copy| {
                copy.stored_in
                    .is_some_and(|store| !self.reliable.contains(&store))
            });
            router.apply_retained(&page);
            adopted.append(&mut page);
        });
        adopted
    }
}

/// Offers adopted messages to the other nodes. The last messages of a failed node may have reached only this one, and the
/// failover instance only spreads those that still name its store.
pub(super) fn offer_adopted(
    adopted: &[RetainedCopy],
    state: &ClusterState,
    me: NodeId,
    own_store: Option<NonZeroU16>,
    is_disk_full: impl Fn(NodeId) -> bool,
    offers: &mut Offers,
) {
    let nodes = state.members().map(|member| member.node.id);
    for node in nodes.filter(|node| *node != me && state.is_up(*node)) {
        let mut copies = adopted.to_vec();
        if state.failover_parent(node).is_some() {
            // A fetch replaces an outdated message of an instance, unless its tombstone is purged.
            copies.retain(|copy| copy.message.payload().is_empty());
        }
        if is_disk_full(node) {
            // That node would have to record a message that names the lost store.
            if own_store.is_none() {
                continue;
            }
            for copy in &mut copies {
                copy.stored_in = own_store;
            }
        }
        offers.add(node, &copies);
    }
}

/// Moves the retained messages in the store of a removed node to another store, and tells all nodes which one that is.
#[derive(Default)]
pub(super) struct Handover {
    /// Nodes that get the messages. The handover starts again if they change.
    recipients: Vec<(NodeId, Epoch, StoreId)>,
    scan: Scan,
}

impl Handover {
    pub fn poll(
        &mut self,
        state: &ClusterState,
        own: StoreId,
        router: &Router,
        is_disk_full: impl Fn(NodeId) -> bool,
        offers: &mut Offers,
    ) {
        if state.preferred_owner(own).is_some() {
            *self = Handover::default();
            return;
        }
        let remaining = state
            .stores()
            .filter(|(id, _)| state.preferred_owner(*id).is_some());
        let members = remaining.filter_map(|(id, _)| serving_member(state, id));
        let recipients: Vec<_> = members
            .map(|member| (member.node.id, member.epoch, member.store))
            .collect();
        if recipients != self.recipients {
            self.recipients = recipients;
            self.scan = Scan::start();
        }
        if !offers.is_empty() {
            return;
        }
        let target = self.target(state, own, is_disk_full).map(NonZeroU16::from);
        self.scan.step(router, |mut page| {
            page.retain(|copy| copy.stored_in.is_none());
            for copy in &mut page {
                copy.stored_in = target;
            }
            for (node, ..) in &self.recipients {
                offers.add(*node, &page);
            }
        });
    }

    /// Returns whether all messages of the store were added to the offers.
    pub fn has_offered_all(&self) -> bool {
        !self.recipients.is_empty() && self.scan.after.is_none()
    }

    /// Returns the store that gets the next messages, if possible one whose disk has room.
    fn target(
        &self,
        state: &ClusterState,
        own: StoreId,
        is_disk_full: impl Fn(NodeId) -> bool,
    ) -> Option<StoreId> {
        let on_disk = self.recipients.iter().filter(|(.., id)| {
            state
                .store(*id)
                .is_some_and(|store| store.wanted_copies.is_some())
        });
        // Successive removals choose different stores.
        let in_turn = on_disk
            .cycle()
            .skip(own.get().into())
            .take(self.recipients.len());
        let (.., store) = in_turn.min_by_key(|(node, ..)| is_disk_full(*node))?;
        Some(*store)
    }
}

/// Pass over all retained messages.
#[derive(Default)]
struct Scan {
    /// Topic after which the next page starts, or `None` if the scan isn't running.
    after: Option<String>,
}

impl Scan {
    fn start() -> Self {
        Scan {
            after: Some(String::new()),
        }
    }

    fn step(&mut self, router: &Router, mut visit: impl FnMut(Vec<RetainedCopy>)) {
        for _ in 0..PAGES_PER_STEP {
            let Some(after) = self.after.take_if(|_| !router.is_store_busy()) else {
                return;
            };
            let page = router.retained_after(&after, PAGE_BYTES);
            self.after = page.last().map(|last| last.message.topic().into());
            visit(page);
        }
    }
}

/// Returns whether a node is about to serve the store, or could take it over.
fn has_successor(state: &ClusterState, store: &SessionStore) -> bool {
    let is_loading = state
        .member(store.owner)
        .is_ok_and(|owner| owner.epoch.0 < store.incarnation.0);
    is_loading || store.followers.iter().any(|node| state.is_up(*node))
}

fn serving_member(state: &ClusterState, id: StoreId) -> Option<&Member> {
    let owner = state.member(state.store(id)?.owner).ok()?;
    (owner.store == id && owner.status != MemberStatus::Down).then_some(owner)
}

#[cfg(test)]
mod tests {
    use dunlin_meta::Command;

    use super::*;
    use crate::testing::{apply_command, cluster_of_version, id};

    #[test]
    fn a_handover_avoids_full_disks() {
        let mut state = cluster_of_version(5);
        let mut handover = Handover::default();
        for node in [2, 3] {
            let &Member { epoch, store, .. } = state.member(id(node)).unwrap();
            apply_command(&mut state, node, Command::WantCopies { store, count: 2 });
            handover.recipients.push((id(node), epoch, store));
        }
        let store_of = |node| state.member(id(node)).unwrap().store;
        for (full, other) in [(2, 3), (3, 2)] {
            let target = handover.target(&state, store_of(1), |node| node == id(full));
            assert_eq!(target, Some(store_of(other)));
        }
        assert!(handover.target(&state, store_of(1), |_| true).is_some());
    }
}
