//! The passes in which this node compares its retained messages with those of the other nodes.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use dunlin_meta::wire::DecodeError;
use dunlin_meta::{ClusterState, MemberStatus, NodeId, RetainedState, StoreId};
use dunlin_router::{OnDemand, RetainedCopy};
use foldhash::HashSet;

use super::comparison::{Comparison, Differences, keep_for_instance};
use super::pages::PAGE_TIMEOUT;
use super::requests::{BEFORE_SYSTEM_TOPICS, CopySource};
use super::{RetainedSync, SystemPass};
use crate::frames::control::RetainedDifferences;

/// Time after which this node starts to copy retained messages from other nodes, even if some of them haven't applied
/// the log entry that marks this node as up.
const PRELIMINARY_COPY_DELAY: Duration = Duration::from_secs(1);

/// Differences between the retained messages of this node and a page from another node.
struct MergedRetained {
    /// Messages of the other node that were new to this node.
    newer: Vec<RetainedCopy>,
    /// Messages of this node that are missing or outdated on the other node.
    missing: Vec<RetainedCopy>,
}

impl RetainedSync {
    /// Continues copying retained messages from other nodes. Returns whether all messages are
    /// copied.
    pub(super) fn continue_copying_from_peers(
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
        if has_copied_all && !self.is_preliminary && self.coverage.missing_stores(state).is_empty()
        {
            self.is_complete = true;
        }
        if self.is_complete && !self.is_preliminary && self.missed.is_empty() {
            self.has_copied = true;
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
            self.source = self.choose_source(state, me, &others, unresponsive);
        }
        self.request_page(now);
        false
    }

    /// Returns the next pass of the copy. `others` are the possible sources, and whether each is marked as ready.
    fn choose_source(
        &mut self,
        state: &ClusterState,
        me: NodeId,
        others: &[(NodeId, bool)],
        unresponsive: Option<NodeId>,
    ) -> Option<CopySource> {
        let is_regular = |node: NodeId| state.failover_parent(node).is_none();
        let parent = state.failover_parent(me);
        let rank = |node: NodeId| (Some(node) != unresponsive, Some(node) == parent);
        if self.system_pass == SystemPass::Due && !self.has_copied {
            let complete = others
                .iter()
                .filter(|(node, is_ready)| *is_ready && is_regular(*node));
            if let Some((node, _)) = complete.max_by_key(|(node, _)| rank(*node)) {
                return Some(CopySource::for_system_topics(*node));
            }
            // A node that doesn't know yet that this one is up may have all messages.
            if !self.is_preliminary {
                self.system_pass = SystemPass::Insufficient;
            }
        }
        let rest = others.iter();
        let rest = rest.filter(|(node, _)| !self.copied_nodes.contains(node));
        let best = rest.max_by_key(|(node, is_ready)| {
            // Failover instances come last, because each source is offered what the later ones add.
            let is_first = is_regular(*node);
            (is_first, self.missed.contains(node), *is_ready, rank(*node))
        });
        best.map(|(node, _)| CopySource::new(*node))
    }

    /// Discards the progress of a copy that began before all nodes knew that this node is up, so that copying starts
    /// over. Does nothing while a requested page is on its way.
    fn restart_copy_if_started_early(&mut self) {
        let is_idle = (self.source.as_ref()).is_none_or(|source| source.requested_at.is_none());
        if self.is_preliminary && is_idle {
            self.is_preliminary = false;
            self.source = None;
            self.copied_nodes.clear();
            self.is_complete = self.is_complete && self.has_copied;
            if self.system_pass == SystemPass::Done {
                self.system_pass = SystemPass::Due;
            }
        }
    }

    /// Repeats the pass over the messages of `node`, if it now has those of `stores` that this node waits for.
    pub(super) fn copy_again_if_covered(&mut self, node: NodeId, stores: &[StoreId]) {
        let mut news = stores.to_vec();
        news.retain(|store| !self.coverage.stores.contains(store));
        if self.is_complete || self.channel.is_partial() || news.is_empty() {
            return;
        }
        self.copied_nodes.remove(&node);
        let lacks_news = |covered: &Vec<StoreId>| news.iter().any(|it| !covered.contains(it));
        self.source.take_if(|source| {
            source.node == node && source.covered.as_ref().is_some_and(lacks_news)
        });
    }

    /// Requests the next page of retained messages, unless the local disk is busy.
    fn request_page(&mut self, now: Instant) {
        let Some(source) = &mut self.source else {
            return;
        };
        if source.requested_at.is_some() || self.router.is_store_busy() {
            return;
        }
        self.last_request += 1;
        let frame = source.next_request(self.last_request, &self.channel);
        // A refused request times out like a lost one, because the source may never return.
        self.channel.send(source.node, &frame);
        source.requested_at = Some(now);
    }

    pub(super) fn handle_differences(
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
            let mut merged = MergedRetained {
                newer: self.router.apply_retained(&differences.copies),
                missing: comparison.into_missing(&differences),
            };
            self.note_corrections(&merged, &differences.copies);
            if let Some(store) = response.partial_store {
                self.corrections.add_instance(from);
                let topics = differences.copies.iter().map(|copy| copy.message.topic());
                keep_for_instance(&mut merged.missing, store, topics);
            }
            OnDemand(&self.router).raise_stamp_floor(response.newest_stamp);
            if let Some(source) = &mut self.source {
                let covered = source
                    .covered
                    .get_or_insert_with(|| response.covered.clone());
                covered.retain(|store| response.covered.contains(store));
            }
            let is_system_pass = (self.source.as_ref()).is_some_and(|source| source.is_system_pass);
            let is_sufficient =
                response.is_complete && !(is_system_pass && response.are_all_needed);
            self.finish_page(&merged, differences.last, is_sufficient, now);
        }
        Ok(())
    }

    /// Records the topics of a page in which the source or an earlier one was outdated. The source has sent `remote`.
    fn note_corrections(&mut self, merged: &MergedRetained, remote: &[RetainedCopy]) {
        // A source that is still copying lacks many topics, but no instance can get an old message for those from it.
        if !merged.missing.is_empty() {
            let topics: HashSet<&str> = remote.iter().map(|copy| copy.message.topic()).collect();
            let missing = merged.missing.iter();
            self.corrections
                .add(missing.filter(|copy| topics.contains(copy.message.topic())));
        }
        if !self.copied_nodes.is_empty() {
            self.corrections.add(&merged.newer);
        }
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
        let is_system_pass = source.is_system_pass;
        let continues = |last: &String| {
            !is_system_pass || is_complete && last.starts_with([BEFORE_SYSTEM_TOPICS, '$'])
        };
        match last.filter(continues) {
            None if is_system_pass => {
                self.system_pass = if is_complete {
                    SystemPass::Done
                } else {
                    SystemPass::Insufficient
                };
                self.source = None;
            }
            Some(last) => {
                source.after = last;
                source.requested_at = None;
                source.comparison = None;
            }
            None => {
                if source.is_complete {
                    self.is_complete = true;
                }
                if !self.channel.is_partial() {
                    let covered = source.covered.take().unwrap_or_default();
                    self.coverage.stores.extend(covered);
                }
                self.missed.remove(&source.node);
                self.copied_nodes.insert(source.node);
                self.source = None;
            }
        }
    }
}
