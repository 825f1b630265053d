//! Synchronization of retained messages. Every node has all of them in memory, but only a part in its store
//! (decision 087). A node that comes up copies those that it lacks.
//!
//! ```text
//!  Loading ──▶ other nodes send new messages ──▶ this node copies older ones, page by page ──▶ Ready
//!     ▲                                                                                         │
//!     └────────── another node dropped a message because too many were waiting ◀────────────────┘
//! ```
//!
//! The metadata log contains the state of each node. If two nodes have different messages for a
//! topic, the newer one wins. Messages that only this node has are sent to the others.

mod comparison;
mod offers;
mod pages;
mod requests;
pub(crate) mod stores;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_meta::wire::DecodeError;
use dunlin_meta::{ClusterState, Command, Epoch, MemberStatus, NodeId, RetainedState, StoreId};
use dunlin_peer::Transport;
use dunlin_router::ports::Commit;
use dunlin_router::{MergedRetained, Presence, Router};

use self::comparison::{Comparison, Differences};
use self::offers::Offers;
use self::pages::PageChannel;
use self::requests::{CopySource, Request};
use self::stores::{Adoption, Handover, reliable_own_store, unserved_stores};
use crate::frames::control::{BulkFrame, RetainedDifferences};

/// Timeout for a requested page of retained messages. Afterwards, another node is asked if there is
/// one.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without a new page of retained messages after which this node accepts clients although
/// messages may be missing.
const NO_SOURCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Replaces [`NO_SOURCE_TIMEOUT`] while this node may lack all messages of a store. It is long enough for a takeover after
/// a restart of the whole cluster.
const MISSING_STORE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which this node starts to copy retained messages from other nodes, even if some of them haven't applied
/// the log entry that marks this node as up.
const PRELIMINARY_COPY_DELAY: Duration = Duration::from_secs(1);
/// Time for which tombstones (records of deleted retained messages) are kept after all nodes have
/// them, because an older message may still be in transit.
const TOMBSTONE_LIFETIME: Duration = Duration::from_secs(60);

pub(crate) struct RetainedSync {
    router: Arc<Router>,
    channel: PageChannel,
    /// Epoch of this node in which the synchronization started. It restarts in each epoch.
    epoch: Epoch,
    source: Option<CopySource>,
    /// Time since which this node waits for some live node to apply the log entry that marks this node as up.
    unknown_since: Option<Instant>,
    /// Whether this node began to copy retained messages before all nodes knew that it is up. It must then copy them
    /// again, because those nodes did not send it their new retained messages.
    is_preliminary: bool,
    /// The latest unanswered request of each node.
    requests: BTreeMap<NodeId, Request>,
    /// Number of this node's last request. It depends on the epoch, so that a response for an earlier one matches none.
    last_request: u64,
    /// Nodes whose retained messages are completely copied.
    copied_nodes: BTreeSet<NodeId>,
    /// Nodes that have reported that they could not send a retained message to this node. Their retained messages must
    /// be copied again.
    missed: BTreeSet<NodeId>,
    /// Nodes that have dropped a message since this node began to copy from them.
    repeats: BTreeSet<NodeId>,
    /// Retained messages that other nodes may be missing.
    offers: Offers,
    adoption: Adoption,
    handover: Handover,
    /// Whether this node has the messages of all stores, or has given up waiting for them.
    is_complete: bool,
    /// State of this node's retained messages that was proposed but is not in the metadata log yet.
    proposed_state: Option<RetainedState>,
    /// Time when the last page of retained messages arrived, or when the synchronization started.
    last_progress: Option<Instant>,
    /// Whether clients can be accepted with the retained messages copied so far.
    pub may_serve: bool,
    /// Time since which all nodes have all retained messages, and the highest stamp (ordering timestamp) among this
    /// node's retained messages at that time. Tombstones up to that stamp can be purged later.
    ready_since: Option<(Instant, u64)>,
}

impl RetainedSync {
    pub fn new(router: Arc<Router>, transport: Arc<dyn Transport>) -> Self {
        RetainedSync {
            channel: PageChannel {
                router: router.clone(),
                transport,
                own_store: None,
            },
            router,
            epoch: Epoch::default(),
            source: None,
            unknown_since: None,
            is_preliminary: false,
            requests: BTreeMap::new(),
            last_request: 0,
            copied_nodes: BTreeSet::new(),
            missed: BTreeSet::new(),
            repeats: BTreeSet::new(),
            offers: Offers::default(),
            adoption: Adoption::default(),
            handover: Handover::default(),
            is_complete: false,
            proposed_state: None,
            last_progress: None,
            may_serve: false,
            ready_since: None,
        }
    }

    /// Continues the synchronization of retained messages. Returns a command to propose if this node's state has
    /// changed. `applied` is the index of the last log entry that each other node has applied. Must not be called
    /// before the metadata log has marked this process as up.
    pub fn poll(
        &mut self,
        state: &ClusterState,
        me: NodeId,
        applied: &HashMap<NodeId, u64>,
        is_disk_full: impl Fn(NodeId) -> bool,
        now: Instant,
    ) -> Option<Command> {
        let member = state.member(me).ok()?;
        let known = state.store(member.store)?.retained;
        if self.epoch != member.epoch {
            *self = RetainedSync {
                epoch: member.epoch,
                offers: Offers::new(member.epoch),
                requests: std::mem::take(&mut self.requests),
                last_request: member.epoch.0 << 24,
                adoption: std::mem::take(&mut self.adoption),
                ..RetainedSync::new(self.router.clone(), self.channel.transport.clone())
            };
            Presence(&self.router).set_may_lack_states(true);
        }
        self.proposed_state = self
            .proposed_state
            .filter(|proposed_state| *proposed_state != known);
        self.channel.own_store = reliable_own_store(state, me, &self.router);
        self.answer_requests();
        self.adoption.poll(state, member.store, &self.router, now);
        self.handover.poll(
            state,
            member.store,
            &self.router,
            is_disk_full,
            &mut self.offers,
        );
        self.offers
            .poll(&self.channel, |node| state.is_up(*node), now);
        self.begin_due_repeats();
        self.missed.retain(|node| state.is_up(*node));
        let is_done = match (known, self.missed.is_empty()) {
            (RetainedState::Ready, true) => {
                self.is_complete = true;
                self.source = None;
                self.copied_nodes.clear();
                self.follow_other_stores(state, now);
                true
            }
            (RetainedState::Ready, false) => {
                return self.propose_state(member.store, RetainedState::Loading);
            }
            _ => self.continue_copying_from_peers(state, me, applied, now),
        };
        let waited = now - *self.last_progress.get_or_insert(now);
        if !self.is_complete && waited > MISSING_STORE_TIMEOUT {
            self.stop_waiting(state);
        }
        if is_done || waited > NO_SOURCE_TIMEOUT && self.is_complete {
            self.may_serve = true;
        }
        if is_done && known != RetainedState::Ready {
            self.propose_state(member.store, RetainedState::Ready)
        } else {
            None
        }
    }

    /// Returns whether this node's store can be deleted without losing retained messages. Only valid if the store's node
    /// was removed.
    pub fn has_handed_over(&self) -> bool {
        self.may_serve && self.handover.has_offered_all() && self.offers.is_empty()
    }

    /// Lets this node accept clients although it may lack retained messages.
    fn stop_waiting(&mut self, state: &ClusterState) {
        if let Some(source) = &self.source {
            // The copy stays incomplete, so that no other node relies on it.
            if !self.may_serve {
                tracing::warn!(
                    node = %source.node,
                    "the copy of retained messages makes no progress, accepting clients without the rest: check this node's disk and the network"
                );
            }
        } else {
            self.is_complete = true;
            let stores = Vec::from_iter(unserved_stores(state).map(StoreId::get));
            tracing::warn!(
                ?stores,
                "cannot copy the retained messages of all session stores, accepting clients without them: start the nodes that are down"
            );
        }
        self.may_serve = true;
    }

    fn begin_due_repeats(&mut self) {
        // A congested link must neither delay the start without end, nor let the offers of many passes pile up.
        if !self.may_serve || !self.offers.is_empty() {
            return;
        }
        let source = self.source.as_ref().map(|source| source.node);
        for node in self.repeats.extract_if(.., |node| Some(*node) != source) {
            self.copied_nodes.remove(&node);
            self.missed.insert(node);
        }
    }

    fn answer_requests(&mut self) {
        while let Some((node, request)) = self.requests.pop_first() {
            let has_gaps = !self.missed.is_empty() || !self.repeats.is_empty();
            let is_complete = self.is_complete && !self.is_preliminary && !has_gaps;
            let frame = request.into_response(&self.channel, is_complete);
            // If the response is lost, the requesting node starts again, with another node if
            // possible.
            self.channel.send(node, &frame);
        }
    }

    fn propose_state(&mut self, store: StoreId, state: RetainedState) -> Option<Command> {
        let was_proposed = self.proposed_state.replace(state) == Some(state);
        (!was_proposed).then_some(Command::Retained { store, state })
    }

    /// Continues copying retained messages from other nodes. Returns whether all messages are
    /// copied.
    fn continue_copying_from_peers(
        &mut self,
        state: &ClusterState,
        me: NodeId,
        applied: &HashMap<NodeId, u64>,
        now: Instant,
    ) -> bool {
        let members = state.members().filter(|member| member.node.id != me);
        let others = members.filter(|member| member.status != MemberStatus::Down);
        let mut others: Vec<_> = others
            .map(|member| {
                let store = state.store(member.store);
                let is_ready = store.is_some_and(|store| store.retained == RetainedState::Ready);
                (member.node.id, is_ready)
            })
            .collect();
        // Other nodes only send new retained messages to this node once they have applied the log entry that marks it
        // as up. Copying the existing messages before then could miss some.
        let know = |(node, _): &(NodeId, bool)| applied.get(node) >= Some(&self.epoch.0);
        if others.iter().all(know) {
            self.unknown_since = None;
            self.restart_copy_if_started_early();
        } else if now - *self.unknown_since.get_or_insert(now) < PRELIMINARY_COPY_DELAY {
            return false;
        } else {
            // Start copying from the nodes that know this node is up. A node that doesn't may have failed, and marking
            // it as down can take longer than this node waits before it accepts clients.
            self.is_preliminary = true;
            others.retain(know);
        }
        let has_copied_all = others
            .iter()
            .all(|(node, _)| self.copied_nodes.contains(node));
        if has_copied_all && !self.is_preliminary && unserved_stores(state).next().is_none() {
            self.is_complete = true;
        }
        if self.is_complete && !self.is_preliminary && self.missed.is_empty() {
            self.may_serve = true;
            // A failed node may have sent its last message to only one of the others. So copying
            // continues until this node has compared its messages with those of all nodes that are
            // up.
            if has_copied_all && self.offers.is_empty() && self.repeats.is_empty() {
                return true;
            }
        }
        let unresponsive = self.source.take_if(|source| {
            let requested_at = source.requested_at;
            requested_at.is_some_and(|requested_at| now - requested_at > PAGE_TIMEOUT)
        });
        if self.source.is_none() {
            let unresponsive = unresponsive.map(|source| source.node);
            let rest = others.iter();
            let rest = rest.filter(|(node, _)| !self.copied_nodes.contains(node));
            let best = rest.max_by_key(|(node, is_ready)| {
                let missed = self.missed.contains(node);
                (missed, *is_ready, Some(*node) != unresponsive)
            });
            self.source = best.map(|(node, _)| CopySource::new(*node));
        }
        self.request_page(state.version(), now);
        false
    }

    /// Discards the progress of a copy that began before all nodes knew that this node is up, so that copying starts
    /// over. Does nothing while a requested page is on its way.
    fn restart_copy_if_started_early(&mut self) {
        let is_idle = (self.source.as_ref()).is_none_or(|source| source.requested_at.is_none());
        if self.is_preliminary && is_idle {
            self.is_preliminary = false;
            self.source = None;
            self.copied_nodes.clear();
            self.is_complete = self.is_complete && self.may_serve;
        }
    }

    /// Requests the next page of retained messages, unless the local disk is busy.
    fn request_page(&mut self, version: u16, now: Instant) {
        let Some(source) = &mut self.source else {
            return;
        };
        if source.requested_at.is_some() || self.router.is_store_busy() {
            return;
        }
        self.last_request += 1;
        let frame = source.next_request(self.last_request, version, &self.channel);
        // A refused request times out like a lost one, because the source may never return.
        self.channel.send(source.node, &frame);
        source.requested_at = Some(now);
    }

    /// Handles a frame about retained messages.
    pub fn receive(
        &mut self,
        from: NodeId,
        frame: BulkFrame,
        now: Instant,
    ) -> Result<(), DecodeError> {
        match frame {
            // A request is only answered once the metadata log has marked this process as up. Until then, the requester
            // relies on the log's record of this node from before its restart, although it may have lost retained
            // messages since.
            BulkFrame::RequestRetained { after } => {
                self.requests.insert(from, Request::Page { after });
            }
            BulkFrame::CompareRetained { request } => {
                self.requests.insert(from, Request::Differences(request));
            }
            BulkFrame::ComparedRetained { response } => {
                self.handle_differences(from, response, now)?;
            }
            BulkFrame::RetainedPage {
                after,
                messages,
                is_complete,
            } => {
                let copies = self.channel.read(&messages)?;
                // A delayed response is ignored. Another node was asked in the meantime.
                let is_current = |source: &CopySource| source.node == from && source.after == after;
                if self.source.as_ref().is_some_and(is_current) {
                    let merged = self.router.merge_retained(&after, &copies);
                    let last = copies.last().map(|copy| copy.message.topic().to_owned());
                    self.finish_page(&merged, last, is_complete, now);
                }
            }
            BulkFrame::PushRetained {
                number,
                messages,
                is_last,
            } => {
                self.router.apply_retained(&self.channel.read(&messages)?);
                let mut commit = Commit::default();
                if is_last || self.router.is_store_busy() {
                    commit = self.router.last_recorded_log_position();
                    self.router.expedite(commit);
                }
                self.offers.confirm_after(from, number, commit);
            }
            BulkFrame::ConfirmRetained { number } => self.offers.handle_confirmation(from, number),
            BulkFrame::MissedRetained {} => {
                let is_source = (self.source.as_ref()).is_some_and(|source| source.node == from);
                if is_source || self.copied_nodes.contains(&from) {
                    self.repeats.insert(from);
                } else {
                    self.missed.insert(from);
                }
            }
            BulkFrame::SnapshotChunk { .. } | BulkFrame::SnapshotEnd { .. } => {}
        }
        Ok(())
    }

    fn handle_differences(
        &mut self,
        from: NodeId,
        response: RetainedDifferences,
        now: Instant,
    ) -> Result<(), DecodeError> {
        let differences = Differences {
            copies: self.channel.read(&response.messages)?,
            equal: response.equal,
            last: response.last,
        };
        // A delayed response is ignored. It omits what this node had at that time, and may have lost since.
        let source = self.source.as_mut().filter(|source| source.node == from);
        let is_current = |comparison: &mut Comparison| comparison.number == response.number;
        if let Some(comparison) = source.and_then(|source| source.comparison.take_if(is_current)) {
            let merged = MergedRetained {
                newer: self.router.apply_retained(&differences.copies),
                missing: comparison.into_missing(&differences),
            };
            self.finish_page(&merged, differences.last, response.is_complete, now);
        }
        Ok(())
    }

    /// Offers the differences of a page to the nodes that lack them. The copy continues after the topic `last`, or ends.
    fn finish_page(
        &mut self,
        merged: &MergedRetained,
        last: Option<String>,
        is_complete: bool,
        now: Instant,
    ) {
        let Some(source) = &mut self.source else {
            return;
        };
        self.last_progress = Some(now);
        if !is_complete {
            source.is_complete = false;
        }
        self.offers.add(source.node, &merged.missing);
        // The nodes that this node has already copied from lacked the newer messages too.
        for node in &self.copied_nodes {
            self.offers.add(*node, &merged.newer);
        }
        match last {
            Some(last) => {
                source.after = last;
                source.requested_at = None;
                source.comparison = None;
            }
            None => {
                if source.is_complete {
                    self.is_complete = true;
                }
                self.missed.remove(&source.node);
                self.copied_nodes.insert(source.node);
                self.source = None;
            }
        }
    }

    /// Reports when all session stores have the same retained messages, and deletes tombstones (records of deleted retained
    /// messages) once that has lasted long enough.
    fn follow_other_stores(&mut self, state: &ClusterState, now: Instant) {
        let mut stores = state.stores();
        if !stores.all(|(_, store)| store.retained == RetainedState::Ready) {
            self.ready_since = None;
            return;
        }
        if self.ready_since.is_none() {
            Presence(&self.router).set_may_lack_states(false);
        }
        let newest = || (now, self.router.newest_retained_stamp());
        let (since, until) = *self.ready_since.get_or_insert_with(newest);
        if now - since > TOMBSTONE_LIFETIME && !self.router.purge_retained_tombstones(until) {
            self.ready_since = None;
        }
    }
}
