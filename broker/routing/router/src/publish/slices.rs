//! Queueing of a message for very many sessions, in slices between which the worker serves other clients.
//!
//! The steps are those of any other message, and the store still gets one record. After a crash, all persistent
//! sessions therefore have the message, or none.

use std::borrow::Cow;

use dunlin_codec::Qos;
use dunlin_journal::{Change, EncodedDeliveries, RetainedChange};
use dunlin_session::Message;
use dunlin_topic::TopicName;
use tokio::sync::oneshot;

use super::fan_out::FanOut;
use super::plan::Plan;
use crate::large_fan_outs::{LargeFanOut, Phase};
use crate::ports::Urgency;
use crate::publication::{Origin, Published};
use crate::queues::pacing::FanOutPacing;
use crate::router::Router;
use crate::subscriptions::groups::FIRST_GROUP_KEY;

/// Number of sessions for which a message with very many recipients is queued in one step (slice). If all are
/// connected, their worker needs about 2 ms to write to their sockets.
const SLICE_SESSIONS: usize = 256;
/// Number of unfinished large fan-outs above which publishers that don't wait must help to finish them.
const MAX_PENDING_FAN_OUTS: usize = 256;

/// Result of [`Dispatch::run_large_fan_out_step`](crate::Dispatch::run_large_fan_out_step).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SliceOutcome {
    /// All messages are in their queues.
    Done,
    /// A slice was queued. Continue after other connections had their turn.
    More,
    /// Another thread is working on a slice, or other workers have not caught up. Try again after a short pause.
    Wait,
}

impl FanOut {
    /// Registers a message with very many recipients, which [`FanOut::run_large_fan_out_step`] then queues for one
    /// batch of sessions at a time.
    ///
    /// A QoS 2 packet ID or the deletion of a stored will must be written to the store atomically with all deliveries
    /// of the message. If `origin` has such a change, the deliveries that are already prepared are therefore held back
    /// and written with the rest.
    #[cold]
    pub(super) fn start_large_fan_out(
        &mut self,
        router: &Router,
        message: &Message,
        plan: &Plan<'_>,
        retained: RetainedChange,
        origin: Origin,
        published: &mut Published,
    ) {
        let queued = plan
            .remote
            .iter()
            .flat_map(|remote| remote.unnumbered_destinations());
        let mut stored = Vec::new();
        let mut reserved = Vec::new();
        let mut node_queues = Vec::new();
        if origin.may_record_packet_id_or_will_deletion() {
            stored = std::mem::take(&mut self.outbox.stored);
            reserved = std::mem::take(&mut self.outbox.reserved);
            node_queues = queued.collect();
        } else {
            self.queue_for_nodes(router, message, queued, plan.is_from_node, published);
        }
        self.store_and_enqueue_deliveries(router, message, retained, Origin::Untracked, published);
        // The publisher's earlier messages must reach their queues first, whichever thread runs the slices.
        router
            .queues
            .flush_mailboxes_from_thread(self.outbox.thread);
        let mut encoded = EncodedDeliveries::default();
        encoded.extend(&stored);
        let (result, remaining) = oneshot::channel();
        router.large_fan_outs.add(LargeFanOut {
            message: message.clone(),
            origin,
            deferred_feeds: Vec::new(),
            is_from_node: plan.is_from_node,
            expected: plan.matches.unlisted,
            phase: Phase::Offer { after: None },
            stored,
            encoded,
            reserved: reserved.into(),
            node_queues,
            pacing: FanOutPacing::default(),
            published: std::mem::replace(
                published,
                Published::awaiting_background_fan_out(remaining),
            ),
            result,
        });
    }

    /// Runs one slice of the oldest large fan-out, without blocking.
    pub(super) fn run_large_fan_out_step(&mut self, router: &Router) -> SliceOutcome {
        let Some(mut oldest) = router.large_fan_outs.try_lock_oldest() else {
            return SliceOutcome::Wait;
        };
        let Some(fan_out) = &mut *oldest else {
            return SliceOutcome::Done;
        };
        if router.is_shutting_down() {
            // This thread empties the mailboxes itself, because workers that have stopped never will.
            self.advance_and_flush_mailboxes(router, &mut oldest);
        } else if fan_out.pacing.must_wait_for_worker(&router.queues) {
            return SliceOutcome::Wait;
        } else {
            self.run_next_fan_out_step(router, &mut oldest);
        }
        SliceOutcome::More
    }

    /// Runs slices of large fan-outs as long as `is_needed` returns `true`. Blocks the calling thread, but holds
    /// locks only briefly.
    pub(super) fn run_large_fan_outs_while(
        &mut self,
        router: &Router,
        mut is_needed: impl FnMut() -> bool,
    ) {
        while is_needed() {
            self.advance_and_flush_mailboxes(router, &mut router.large_fan_outs.lock_oldest());
        }
    }

    /// Finishes the oldest large fan-out at once if too many are waiting. This limits the fan-outs whose publishers
    /// don't wait for the result: wills, messages from other nodes, and messages of the server itself.
    #[cold]
    pub(super) fn limit_pending_fan_outs(&mut self, router: &Router) {
        let backlog = &router.large_fan_outs;
        if backlog.len() > MAX_PENDING_FAN_OUTS {
            let mut oldest = backlog.lock_oldest();
            while oldest.is_some() {
                self.advance_and_flush_mailboxes(router, &mut oldest);
            }
        }
    }

    /// Runs the next step of the oldest large fan-out. Then moves this thread's deliveries from the mailboxes of other
    /// workers into the sessions' queues itself, instead of waiting for those workers.
    fn advance_and_flush_mailboxes(&mut self, router: &Router, oldest: &mut Option<LargeFanOut>) {
        self.run_next_fan_out_step(router, oldest);
        router
            .queues
            .flush_mailboxes_from_thread(self.outbox.thread);
    }

    fn run_next_fan_out_step(&mut self, router: &Router, oldest: &mut Option<LargeFanOut>) {
        let Some(fan_out) = oldest else {
            return;
        };
        let next = match fan_out.phase {
            Phase::Offer { after } => {
                Some(self.offer_to_next_session_batch(router, fan_out, after))
            }
            Phase::Record => Some(self.record_fan_out(router, fan_out)),
            Phase::Apply { from } => Some(apply_slice(router, fan_out, from)),
            Phase::Release => self.enqueue_next_delivery_batch(router, fan_out),
        };
        for &worker in self.outbox.workers_to_wake() {
            fan_out
                .pacing
                .count_batch_sent_to_worker(&router.queues, worker);
        }
        self.outbox.wake_workers(&router.queues);
        if let Some(next) = next {
            fan_out.phase = next;
        } else if let Some(finished) = oldest.take() {
            // The topic's next message may be published by any thread. So that it can't overtake this message, all
            // mailboxes between threads are emptied into the sessions' queues before the fan-out ends.
            for worker in 0..router.settings().workers {
                router.queues.flush_mailboxes_to_worker(worker);
            }
            for session in &finished.deferred_feeds {
                session.notify_message_added_to_backlog();
            }
            router.large_fan_outs.finish(finished);
        }
    }

    fn offer_to_next_session_batch(
        &mut self,
        router: &Router,
        fan_out: &mut LargeFanOut,
        after: Option<u64>,
    ) -> Phase {
        let message = &fan_out.message;
        let origin = fan_out.origin;
        let parts = message.parts();
        // The topic is valid, because the message was published with it.
        let Ok(topic) = TopicName::new_bounded(parts.topic, usize::MAX) else {
            return Phase::Record;
        };
        let index = &router.subscriptions.index;
        let page = index.page(topic, after, FIRST_GROUP_KEY, SLICE_SESSIONS);
        let mut plan = Plan::for_subscription_batch(
            router,
            topic,
            &parts,
            &page.matches,
            origin,
            fan_out.is_from_node,
        );
        self.queue_locally(router, message, &mut plan, origin, &mut fan_out.published);
        drop(plan);
        self.move_outbox_deliveries_into(fan_out);
        match page.next {
            Some(last) => Phase::Offer { after: Some(last) },
            None => Phase::Record,
        }
    }

    /// Moves the deliveries that have reserved queue space, but aren't written to the store yet, from this thread's
    /// outbox into `fan_out`. The thread uses its outbox for other messages before it continues with the next batch of
    /// recipients.
    fn move_outbox_deliveries_into(&mut self, fan_out: &mut LargeFanOut) {
        let outbox = &mut self.outbox;
        if !outbox.reserved.is_empty() {
            // `stored` and `reserved` get their final capacity at once. Repeated reallocation would copy these long
            // lists, and block the worker's other connections meanwhile.
            let missing = fan_out.expected.saturating_sub(fan_out.reserved.len());
            fan_out.stored.reserve(missing);
            fan_out.reserved.reserve(missing);
        }
        fan_out.encoded.extend(&outbox.stored);
        fan_out.stored.append(&mut outbox.stored);
        fan_out.reserved.extend(outbox.reserved.drain(..));
        fan_out.deferred_feeds.append(&mut outbox.deferred_feeds);
    }

    fn record_fan_out(&mut self, router: &Router, fan_out: &mut LargeFanOut) -> Phase {
        let message = &fan_out.message;
        let is_from_node = fan_out.is_from_node;
        let nodes = fan_out.node_queues.drain(..);
        self.queue_for_nodes(router, message, nodes, is_from_node, &mut fan_out.published);
        fan_out.published.ignore_full_queues_for(fan_out.origin);
        self.move_outbox_deliveries_into(fan_out);
        if !router.store.is_durable() {
            return Phase::Release;
        }
        let message = &fan_out.message;
        let published = &mut fan_out.published;
        let origin = fan_out
            .origin
            .store_change(message.publisher(), published.reason());
        let urgency = match message.qos() {
            Qos::AtMostOnce => Urgency::Later,
            _ => Urgency::Now,
        };
        let (commit, next) = if !fan_out.stored.is_empty() {
            let queued = Change::Published {
                message: Cow::Borrowed(message),
                retained: RetainedChange::Untouched,
                queued: Cow::default(),
            };
            let changes: Vec<_> = [queued].into_iter().chain(origin).collect();
            let commit = router
                .store
                .record_large(&changes, &fan_out.encoded, urgency);
            (commit, Phase::Apply { from: 0 })
        } else if let Some(change) = origin {
            let commit = router.store.record(&[change], urgency);
            (commit, Phase::Release)
        } else {
            return Phase::Release;
        };
        if urgency == Urgency::Now {
            published.commit = commit;
        }
        next
    }

    /// Adds the next batch of a large fan-out's deliveries to the sessions' queues, in which they have reserved space.
    /// Returns [`Phase::Release`] if deliveries remain, and `None` when the fan-out is finished.
    fn enqueue_next_delivery_batch(
        &mut self,
        router: &Router,
        fan_out: &mut LargeFanOut,
    ) -> Option<Phase> {
        let count = fan_out.reserved.len().min(SLICE_SESSIONS);
        for (session, delivery) in fan_out.reserved.drain(..count) {
            // The session's worker is woken in addition to the session's connection, and handles this wake-up last.
            // When the worker's poll count next increases, `FanOutPacing` thus knows that the worker has served the
            // connections of this batch.
            self.outbox.wake_later(session.worker());
            self.outbox.reserved.push((session, delivery));
        }
        self.enqueue_stored_deliveries(router);
        self.reassign_unqueued_shared_messages(router);
        (!fan_out.reserved.is_empty()).then_some(Phase::Release)
    }
}

fn apply_slice(router: &Router, fan_out: &mut LargeFanOut, from: usize) -> Phase {
    let until = fan_out.stored.len().min(from + SLICE_SESSIONS);
    let is_last = until == fan_out.stored.len();
    router
        .store
        .apply_queued(&fan_out.stored[from..until], is_last);
    if is_last {
        fan_out.stored = Vec::new();
        Phase::Release
    } else {
        Phase::Apply { from: until }
    }
}
