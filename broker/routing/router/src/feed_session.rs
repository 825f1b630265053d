//! Session that keeps the messages of a declared queue, its dead letters or a stream.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Poll, Waker};

use dunlin_codec::{Qos, RetainHandling, SubscriptionOptions};
use dunlin_journal::{
    Arrivals, Change, Excerpt, Gaps, Offsets, ProgressChange, RetainedChange, StreamName,
    offset_after_possibly_lost_messages,
};
use dunlin_metrics::WorkerCounters;
use dunlin_session::{Delivery, Identifiers, Message, MessageId};
use dunlin_topic::SubscriptionBuf;
use tokio::sync::oneshot;

use crate::admission::Shortage;
use crate::ports::{Barrier, Commit, Urgency};
use crate::queues::backlogs::TenantMessageErasureRequest;
use crate::queues::limits::QueueLimits;
use crate::queues::outbox::Outbox;
use crate::retentions::Retention;
use crate::router::Router;
use crate::selection::Selector;
use crate::sessions::session::{FullReason, Session};
use crate::subscriptions::subscribe::{SubscribeOutcome, SubscribeRequest};

/// Stored session without a client. It holds the messages of a declared queue or stream, which thus have the same
/// durability, replication and backup as those of a persistent session.
#[derive(Clone)]
pub struct FeedSession {
    router: Arc<Router>,
    session: Arc<Session>,
    counters: Arc<WorkerCounters>,
}

impl FeedSession {
    /// Returns the session of a declared queue or stream by its [reserved client ID](crate::is_feed_client_id), and
    /// creates it if necessary. [`Router::supports_feeds`] must be true.
    pub fn open(router: &Arc<Router>, client_id: &str, counters: &Arc<WorkerCounters>) -> Self {
        let session = router.sessions.get_or_create_queue(client_id);
        debug_assert!(router.supports_feeds() && session.owner().is_feed());
        let feed = FeedSession {
            router: router.clone(),
            session,
            counters: counters.clone(),
        };
        if router
            .store
            .message_arrival_times(feed.session.id)
            .is_none()
        {
            let arrivals = Arrivals::new(router.read_clock());
            feed.record(ProgressChange::ArrivalsSet(arrivals.into()), Urgency::Later);
        }
        feed
    }

    pub fn router(&self) -> &Arc<Router> {
        &self.router
    }

    pub fn session(&self) -> &Arc<Session> {
        &self.session
    }

    pub fn counters(&self) -> &WorkerCounters {
        &self.counters
    }

    /// Returns whether the session was deleted, or has moved to another node.
    pub fn has_ended(&self) -> bool {
        self.session.has_ended()
    }

    /// Replaces the subscriptions, and waits until they are durable and all nodes know them. Returns `false` if a
    /// subscription was refused because of a limit.
    pub async fn set_filters(&self, filters: &[SubscriptionBuf]) -> bool {
        let router = &self.router;
        let session = &self.session;
        let mut barrier = Barrier::default();
        let mut is_complete = true;
        for subscription in filters.iter().cloned() {
            let request = SubscribeRequest {
                subscription,
                options: SubscriptionOptions {
                    qos: Qos::AtLeastOnce,
                    retain_handling: RetainHandling::DoNotSend,
                    ..SubscriptionOptions::default()
                },
                identifier: None,
                unchecked: false,
            };
            match router.subscribe(session, request, &self.counters) {
                SubscribeOutcome::Done(done) => barrier = barrier.max(done),
                SubscribeOutcome::LimitReached => is_complete = false,
            }
        }
        poll_fn(|context| {
            if router.wake_on_barrier(barrier, context.waker()) {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
        // Old filters are removed only after the new ones are in effect, because the two may overlap.
        for old in router.subscriptions_of(session) {
            if !filters.contains(&old) {
                router.unsubscribe(session, &old, &self.counters);
            }
        }
        router.commit_now(router.last_recorded_log_position()).await;
        is_complete
    }

    /// Sets the limits for new messages. With `None`, only the disk budget applies, and no message is dropped.
    pub fn set_limits(&self, limits: Option<QueueLimits>) {
        self.router.set_own_limits(&self.session.client_id, limits);
    }

    /// Records in the store a change to the session's offsets, consumed messages or failed deliveries.
    pub fn record(&self, change: ProgressChange, urgency: Urgency) -> Commit {
        let session = self.session.id;
        self.router
            .record(&[Change::Progressed { session, change }], urgency)
    }
}

/// Methods for queues, whose messages are removed when they are consumed.
impl FeedSession {
    /// Sets whether the queue is being drained (emptied) by [`FeedSession::take`]. While it is, the store loads
    /// messages from the backlog on disk into memory, because `take` only returns messages that are in memory.
    pub fn set_loads_backlog_without_client(&self, is_draining: bool) {
        self.session.set_loads_backlog_without_client(is_draining);
    }

    /// Sets or removes the selector that decides which messages the store loads.
    pub fn set_selector(&self, selector: Option<Arc<dyn Selector>>) {
        let mut all = self.router.queues.capacity.backlogs.selectors.lock();
        match selector {
            Some(selector) => all.insert(self.session.id, selector),
            None => all.remove(&self.session.id),
        };
    }

    /// Makes the store ask the session's [`Selector`] which messages to load from the backlog next.
    pub fn request_backlog_selector_run(&self) {
        let backlogs = &self.router.queues.capacity.backlogs;
        let is_new = backlogs.request_backlog_selector_run(&self.session);
        if is_new {
            self.router.store.wake_pager_to_load_backlog();
        }
    }

    /// Sets how many bytes new messages may take in memory. Further messages go into the backlog. Returns whether a
    /// message has gone into the backlog since the last call.
    pub fn set_memory_limit_and_take_spill_flag(&self, bytes: usize) -> bool {
        self.session.set_memory_limit_and_take_spill_flag(bytes)
    }

    /// Sets whether the declared queue has reached `max_bytes` when its dead letters and unacknowledged messages are
    /// included.
    pub fn set_full(&self, is_full: bool) {
        self.session.set_full(FullReason::Size, is_full);
    }

    /// Counts and logs messages from [`FeedSession::take`] that were dropped to make room. `messages` is at least 1.
    pub fn report_dropped(&self, messages: usize) {
        let capacity = &self.router.queues.capacity;
        capacity.report_dropped_with_cause(
            Shortage::Queue,
            &self.session,
            None,
            messages,
            &self.counters,
        );
    }

    /// Deletes the messages of a tenant that are in the backlog, and returns their number. The offsets of a stream
    /// don't change. Returns `None` if the session or the store ends first.
    pub async fn erase(&self, tenant: &str) -> Option<u64> {
        let (reply, erased) = oneshot::channel();
        let erasure = TenantMessageErasureRequest {
            session: self.session.clone(),
            tenant: tenant.into(),
            reply,
        };
        let backlogs = &self.router.queues.capacity.backlogs;
        backlogs.erasures.lock().push_back(erasure);
        self.router.store.wake_pager_to_load_backlog();
        erased.await.ok()
    }

    /// Removes up to `limit` of the oldest messages, with about `bytes` in total, from the queue in memory and returns
    /// them. They stay on disk until [`Self::delete_consumed_messages`] deletes them. If there are no messages, wakes
    /// `waker` when the next one arrives.
    pub fn take(&self, limit: usize, bytes: usize, waker: &Waker) -> VecDeque<Delivery> {
        let mut taken = VecDeque::new();
        let outcome = self.session.take(limit, bytes, &mut taken, waker);
        if outcome.has_backlog {
            self.router.read_ahead(&self.session);
        }
        if outcome.has_control {
            // Control messages are meant for connections. They are discarded, because they would keep `waker` from
            // being registered.
            while self.session.next_control().is_some() {}
            waker.wake_by_ref();
        }
        taken
    }

    /// Puts messages from [`FeedSession::take`] back at the front of the queue.
    pub fn put_back(&self, messages: impl DoubleEndedIterator<Item = Message>) {
        self.session
            .put_back(messages.map(|message| delivery(message, true)));
    }

    /// Deletes messages that [`FeedSession::take`] has returned from the store.
    pub fn delete_consumed_messages(
        &self,
        mut messages: Vec<MessageId>,
        urgency: Urgency,
    ) -> Commit {
        messages.sort_unstable();
        self.record(ProgressChange::Consumed(messages), urgency)
    }

    /// Deletes the message `taken` from this queue and appends `new` to the queue `target`, in one record of the store.
    /// Returns `None` if `target` has no room.
    pub fn transfer(&self, taken: &Message, target: &FeedSession, new: &Message) -> Option<Commit> {
        let queues = &self.router.queues;
        let mut outbox = self.offer(&target.session, delivery(new.clone(), false))?;
        let added = Change::Published {
            message: Cow::Borrowed(new),
            retained: RetainedChange::Untouched,
            queued: outbox.stored.as_slice().into(),
        };
        let removed = Change::Progressed {
            session: self.session.id,
            change: ProgressChange::Consumed(taken.id().into_iter().collect()),
        };
        let commit = self.router.record(&[added, removed], Urgency::Now);
        outbox.enqueue_stored_deliveries(queues, &mut Vec::new());
        Some(commit)
    }

    /// Appends a message to the queue of `target`, whatever its subscriptions are. Returns `false` if it has no room.
    pub fn append_to(&self, target: &Arc<Session>, message: &Message) -> bool {
        let queues = &self.router.queues;
        let new_delivery = Delivery {
            retain: message.retain() && !target.owner().is_feed(),
            ..delivery(message.clone(), false)
        };
        let Some(mut outbox) = self.offer(target, new_delivery) else {
            return false;
        };
        if !outbox.stored.is_empty() {
            let added = Change::Published {
                message: Cow::Borrowed(message),
                retained: RetainedChange::Untouched,
                queued: outbox.stored.as_slice().into(),
            };
            self.router.record(&[added], Urgency::Now);
        }
        outbox.enqueue_stored_deliveries(queues, &mut Vec::new());
        outbox.wake_workers(queues);
        true
    }

    /// Returns whether the session has used up its share of the disk budget.
    pub fn is_over_disk_budget(&self) -> bool {
        self.session.full_reason() == Some(FullReason::DiskBudget)
    }

    /// Reserves room in the queue of `target`. Returns `None` if it has none.
    fn offer(&self, target: &Arc<Session>, delivery: Delivery) -> Option<Outbox> {
        let thread = self.router.settings().workers;
        let mut outbox = Outbox::new(thread, self.counters.clone());
        let is_accepted = outbox.offer(&self.router.queues, target, delivery, true, &mut None);
        is_accepted.then_some(outbox)
    }
}

/// Methods for streams, whose messages are read by offset.
impl FeedSession {
    /// Returns the range of stream offsets that the messages of this stream have, including messages that aren't
    /// committed yet. As a side effect, a stream whose messages aren't numbered yet gets offsets that start at 0.
    pub fn offsets(&self) -> Offsets {
        let recorded = || self.router.stored_read_state(&self.session).offsets;
        if let Some(offsets) = recorded() {
            return offsets;
        }
        self.start_offsets_at(0);
        recorded().unwrap_or_default()
    }

    /// Sets the first offset of a new stream, and records the stream's name in the store. The first offset is 0 for a
    /// new name. If an earlier stream has had the name, it is a large number derived from the time, so that no offset
    /// of the earlier stream is reused. `was_name_used_in_cluster` is set if the cluster has had a stream with this
    /// name.
    pub fn assign_first_stream_offset(&self, was_name_used_in_cluster: bool) {
        let name = StreamName::of(&self.session.client_id);
        let is_known_here = self.router.store.knows_stream(name);
        if self
            .router
            .stored_read_state(&self.session)
            .offsets
            .is_none()
        {
            let first = if is_known_here || was_name_used_in_cluster {
                offset_after_possibly_lost_messages(0, self.router.system_ms())
            } else {
                0
            };
            self.start_offsets_at(first);
        }
        if !is_known_here {
            self.router
                .record(&[Change::StreamNamed(name)], Urgency::Now);
        }
    }

    fn start_offsets_at(&self, first: u64) {
        let epoch = self.router.system_ms();
        let session = self.session.id;
        let changes = [
            ProgressChange::Numbered { epoch, first },
            ProgressChange::GapsSet(Gaps::default()),
        ];
        let changes = changes.map(|change| Change::Progressed { session, change });
        self.router.record(&changes, Urgency::Now);
    }

    /// Sets which messages the store keeps. With `None`, it keeps all.
    pub fn set_retention(&self, retention: Option<Retention>) {
        let mut all = self.router.retentions.lock();
        match retention {
            Some(retention) => all.insert(self.session.id, (self.session.clone(), retention)),
            None => all.remove(&self.session.id),
        };
    }

    /// Wakes `waker` once, when the next message is recorded.
    pub fn wake_at_next_message(&self, waker: &Waker) {
        self.session.wake_at_next_message(waker);
    }

    /// Returns an offset in the stream such that all messages before the offset are older than `time_ms`.
    pub fn stream_offset_before_time(&self, time_ms: u64) -> u64 {
        self.router
            .store
            .stream_offset_before_time(self.session.id, time_ms)
    }

    /// Returns some messages of the stream around `offset`, or `None` if they must be read from the disk.
    pub fn read_from_memory(&self, offset: u64, max_bytes: usize) -> Option<Excerpt> {
        self.router
            .store
            .history_in_memory(self.session.id, offset, max_bytes)
    }

    /// Reads some messages of the stream around `offset`, and blocks on the disk. Returns `None` if they aren't
    /// available yet.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn read_blocking(&self, offset: u64) -> io::Result<Option<Excerpt>> {
        self.router.store.read_history(self.session.id, offset)
    }
}

/// Creates the [`Delivery`] that represents a message in the session of a declared queue or stream.
pub(crate) fn delivery(message: Message, stored: bool) -> Delivery {
    Delivery {
        message,
        identifiers: Identifiers::None,
        group: None,
        qos: Qos::AtLeastOnce,
        retain: false,
        unchecked: false,
        stored,
    }
}
