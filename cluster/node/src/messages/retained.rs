//! Synchronization of retained messages. Every regular node has all of them in memory, but only a part in its store
//! (decision 087). A node that comes up copies those that it lacks. It serves clients once it has the topics below `$`,
//! and fetches the others on demand meanwhile. A failover instance only updates the topics that it has (decision 097).
//!
//! ```text
//!  Loading ──▶ other nodes send new messages ──▶ this node copies older ones, page by page ──▶ Ready
//!     ▲                                                                                         │
//!     └────────── another node dropped a message because too many were waiting ◀────────────────┘
//! ```
//!
//! The metadata log contains the state of each node. If two nodes have different messages for a
//! topic, the newer one wins. Messages that only this node has are sent to the others.
//!
//! The first comparison, of the topics below `$`, is with one regular node that has all messages, and an instance
//! prefers its parent. The responses also give the process a floor for its stamps. An instance later compares only the
//! topics that it has, the messages that name its store or that all nodes record, and those below `$`. Other nodes
//! never count it as complete.
//!
//! A process needs the full copy if no regular node has all messages, if 90 % of `limits.retained_messages` or
//! `limits.retained_bytes` is used, or if Sparkplug births are retained below a mount point. An instance checks this
//! each second, and also starts the full copy when fetches have failed for 5 seconds. Readers then wait for the copy.

mod comparison;
mod copy;
mod corrections;
mod coverage;
mod fetcher;
mod incoming_fetches;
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
use dunlin_meta::{ClusterState, Command, Epoch, NodeId, RetainedState, StoreId};
use dunlin_peer::Transport;
use dunlin_router::ports::Commit;
use dunlin_router::{OnDemand, Presence, Router};
use dunlin_session::Message;

use self::corrections::Corrections;
pub use self::coverage::AwaitedReplica;
use self::coverage::Coverage;
use self::fetcher::Fetcher;
use self::incoming_fetches::IncomingFetches;
use self::offers::Offers;
use self::pages::PageChannel;
use self::requests::{CopySource, Request};
use self::stores::{Adoption, Handover, offer_adopted, reliable_own_store};
use crate::frames::control::BulkFrame;

/// Time without a new page of retained messages after which this node accepts clients although
/// messages may be missing.
const NO_SOURCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Replaces [`NO_SOURCE_TIMEOUT`] while this node may lack all messages of a store. It is long enough for a takeover after
/// a restart of the whole cluster.
const MISSING_STORE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which tombstones (records of deleted retained messages) are kept after all nodes have
/// them, because an older message may still be in transit.
const TOMBSTONE_LIFETIME: Duration = Duration::from_secs(60);

/// State of the first step of a copy, which gets the topics that start with `$` from a node that has all messages.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SystemPass {
    Due,
    /// This node can serve clients, and fetch the other messages.
    Done,
    /// This node needs all messages to serve clients.
    Insufficient,
}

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
    corrections: Corrections,
    adoption: Adoption,
    handover: Handover,
    coverage: Coverage,
    system_pass: SystemPass,
    fetcher: Fetcher,
    incoming_fetches: IncomingFetches,
    /// Whether this failover instance has begun a full copy after all, and hasn't finished it.
    is_copy_extended: bool,
    /// Whether this node has the messages of all stores, or has given up waiting for them. A failover instance that makes
    /// no full copy only has those that it needs.
    is_complete: bool,
    /// State of this node's retained messages that was proposed but is not in the metadata log yet.
    proposed_state: Option<RetainedState>,
    /// Time when the last page of retained messages arrived, or when the synchronization started.
    last_progress: Option<Instant>,
    /// Whether no client needs to wait for the rest of the copy.
    has_copied: bool,
    /// Whether clients can be accepted, because the retained messages are copied or can be fetched.
    pub may_serve: bool,
    /// Time since which all nodes have all retained messages, and the highest stamp (ordering timestamp) among this
    /// node's retained messages at that time. Tombstones up to that stamp can be purged later.
    ready_since: Option<(Instant, u64)>,
}

impl RetainedSync {
    pub fn new(router: Arc<Router>, transport: Arc<dyn Transport>) -> Self {
        RetainedSync {
            channel: PageChannel::new(router.clone(), transport),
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
            corrections: Corrections::default(),
            adoption: Adoption::default(),
            handover: Handover::default(),
            coverage: Coverage::default(),
            system_pass: SystemPass::Insufficient,
            fetcher: Fetcher::default(),
            incoming_fetches: IncomingFetches::default(),
            is_copy_extended: false,
            is_complete: false,
            proposed_state: None,
            last_progress: None,
            has_copied: false,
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
                fetcher: self.fetcher.restart(member.epoch),
                incoming_fetches: std::mem::take(&mut self.incoming_fetches),
                ..RetainedSync::new(self.router.clone(), self.channel.transport.clone())
            };
            Presence(&self.router).set_may_lack_states(true);
            OnDemand(&self.router).begin();
            self.system_pass = SystemPass::Due;
            self.channel.partial_store = state.failover_parent(me).map(|_| member.store);
        }
        self.proposed_state = self
            .proposed_state
            .filter(|proposed_state| *proposed_state != known);
        self.channel.own_store = reliable_own_store(state, me, &self.router);
        self.answer_requests();
        let adopted = self.adoption.poll(state, member.store, &self.router, now);
        if !adopted.is_empty() {
            let own_store = self.channel.own_store;
            offer_adopted(
                &adopted,
                state,
                me,
                own_store,
                &is_disk_full,
                &mut self.offers,
            );
        }
        if self.coverage.merge_step(&self.channel, state, me) {
            self.last_progress = Some(now);
        }
        if !self.has_gap() {
            self.coverage.announce(&self.channel, state, me, now);
        }
        self.handover.poll(
            state,
            member.store,
            &self.router,
            is_disk_full,
            &mut self.offers,
        );
        self.corrections.offer(&self.router, &mut self.offers);
        self.offers
            .poll(&self.channel, |node| state.is_up(*node), now);
        self.begin_due_repeats();
        self.missed.retain(|node| state.is_up(*node));
        if self.router.may_lack_retained() {
            let has_gap = self.has_gap();
            self.fetcher.poll(&self.channel, state, me, has_gap, now);
        }
        let needs_all =
            self.system_pass == SystemPass::Insufficient || self.fetcher.needs_full_copy(now);
        if needs_all && self.channel.is_partial() {
            self.extend_copy_to_all_messages();
        }
        let is_up_to_date = self.missed.is_empty() && !self.is_copy_extended;
        let is_done = match (known, is_up_to_date) {
            (RetainedState::Ready, true) => {
                self.is_complete = true;
                self.source = None;
                self.copied_nodes.clear();
                self.corrections = Corrections::default();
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
            self.has_copied = true;
        }
        if is_done {
            self.is_copy_extended = false;
        }
        self.admit_readers(now);
        if is_done && known != RetainedState::Ready {
            self.propose_state(member.store, RetainedState::Ready)
        } else {
            None
        }
    }

    /// Returns whether this node's store can be deleted without losing retained messages. Only valid if the store's node
    /// was removed.
    pub fn has_handed_over(&self) -> bool {
        self.has_copied && self.handover.has_offered_all() && self.offers.is_empty()
    }

    /// Returns the replicas on this node whose retained messages it needs, because no other node has all messages.
    pub fn awaited_replicas(&self, state: &ClusterState, me: NodeId) -> Vec<AwaitedReplica> {
        let is_waiting = self.system_pass == SystemPass::Insufficient && !self.is_complete;
        if is_waiting {
            self.coverage.awaited_replicas(state, me)
        } else {
            Vec::new()
        }
    }

    /// Begins to merge the retained messages of a replica.
    pub fn add_replica(&mut self, replica: AwaitedReplica, messages: Vec<Message>) {
        self.coverage.add(replica, messages);
    }

    /// Returns whether the next poll would merge messages of a replica.
    pub fn can_merge(&self) -> bool {
        self.coverage.is_merging() && !self.router.is_store_busy()
    }

    /// Lets clients connect, and read without fetches, as far as the copy permits.
    fn admit_readers(&mut self, now: Instant) {
        let can_fetch =
            self.system_pass == SystemPass::Done && !self.is_preliminary && self.missed.is_empty();
        if !self.may_serve && (self.has_copied || can_fetch) {
            self.may_serve = true;
            OnDemand(&self.router).note_system_topics();
        }
        // A copy can stall, for example on a busy disk, while fetches still give complete answers.
        let keeps_fetching = !self.is_complete
            && self.system_pass == SystemPass::Done
            && !self.fetcher.needs_full_copy(now);
        let is_partial = self.channel.is_partial() || keeps_fetching;
        if self.has_copied && !is_partial && self.router.may_lack_retained() {
            self.fetcher.finish(&self.channel);
        }
    }

    /// Makes this failover instance copy all messages, like a regular node.
    fn extend_copy_to_all_messages(&mut self) {
        tracing::info!(
            "this failover instance cannot serve with a part of the retained messages, copying all of them: no other \
             node has all, a limit for them is near, or Sparkplug births are below a mount point"
        );
        self.channel.partial_store = None;
        self.system_pass = SystemPass::Insufficient;
        self.is_copy_extended = true;
        self.is_complete = false;
        self.has_copied = false;
        self.source = None;
        self.copied_nodes.clear();
        self.last_progress = None;
    }

    /// Returns whether another node may have new messages that it hasn't sent to this node.
    fn has_gap(&self) -> bool {
        self.is_preliminary || !self.missed.is_empty() || !self.repeats.is_empty()
    }

    /// Lets this node accept clients although it may lack retained messages.
    fn stop_waiting(&mut self, state: &ClusterState) {
        if let Some(source) = &self.source {
            // The copy stays incomplete, so that no other node relies on it.
            if !self.has_copied {
                tracing::warn!(
                    node = %source.node,
                    "the copy of retained messages makes no progress, accepting clients without the rest: check this node's disk and the network"
                );
            }
        } else {
            self.is_complete = true;
            let stores = self.coverage.missing_stores(state);
            let stores = Vec::from_iter(stores.into_iter().map(StoreId::get));
            tracing::warn!(
                ?stores,
                "cannot copy the retained messages of all session stores, accepting clients without them: start the nodes that are down"
            );
        }
        self.has_copied = true;
    }

    fn begin_due_repeats(&mut self) {
        // A congested link must neither delay the start without end, nor let the offers of many passes pile up.
        if !self.has_copied || !self.offers.is_empty() {
            return;
        }
        let source = self.source.as_ref().map(|source| source.node);
        for node in self.repeats.extract_if(.., |node| Some(*node) != source) {
            self.copied_nodes.remove(&node);
            self.missed.insert(node);
        }
    }

    fn answer_requests(&mut self) {
        let is_complete = self.is_complete && !self.has_gap() && !self.channel.is_partial();
        self.incoming_fetches.answer(&self.channel, is_complete);
        while let Some((node, request)) = self.requests.pop_first() {
            let covered = self.coverage.stores.iter().filter(|_| !self.has_gap());
            let covered = covered.copied().collect();
            let frame = request.into_response(&self.channel, is_complete, covered);
            // If the response is lost, the requesting node starts again, with another node if
            // possible.
            self.channel.send(node, &frame);
        }
    }

    fn propose_state(&mut self, store: StoreId, state: RetainedState) -> Option<Command> {
        let was_proposed = self.proposed_state.replace(state) == Some(state);
        (!was_proposed).then_some(Command::Retained { store, state })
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
            BulkFrame::CompareRetained { request } => {
                self.requests.insert(from, Request::Differences(request));
            }
            BulkFrame::RefreshRetained {
                request,
                store,
                topics,
            } => {
                let request = Request::Refresh {
                    request,
                    store,
                    topics,
                };
                self.requests.insert(from, request);
            }
            BulkFrame::FetchRetained { number, filters } => {
                self.incoming_fetches.add(from, number, filters);
            }
            BulkFrame::FetchedRetained { response } => {
                let newer = self.fetcher.receive(&self.channel, from, response, now)?;
                // The comparison with `from` will no longer find these messages, but the earlier sources lacked them.
                if !self.copied_nodes.contains(&from) {
                    let source = self.source.as_ref().map(|source| source.node);
                    let earlier = self.copied_nodes.iter().copied().chain(source);
                    let earlier = Vec::from_iter(earlier.filter(|node| *node != from));
                    for node in &earlier {
                        self.offers.add(*node, &newer);
                    }
                    if !earlier.is_empty() {
                        self.corrections.add(&newer);
                    }
                }
            }
            BulkFrame::CoversRetained { stores } => self.copy_again_if_covered(from, &stores),
            BulkFrame::ComparedRetained { response } => {
                self.handle_differences(from, response, now)?;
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
