//! Deliveries from one thread to sessions: through a mailbox, directly into the queue, or after the store has recorded
//! the message.

use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_journal::QueuedDelivery;
use dunlin_metrics::WorkerCounters;
use dunlin_session::Delivery;

use super::capacity::Capacity;
use super::dropped;
use super::mailbox::Queues;
use crate::sessions::queue::PushOutcome;
use crate::sessions::session::{QueueOwner, Session};

/// A thread's deliveries that aren't in the queues of their sessions yet.
pub(crate) struct Outbox {
    /// Number of the worker thread. Threads that own no connections share the number after the last worker.
    pub thread: u16,
    pub counters: Arc<WorkerCounters>,
    /// Journal entries for deliveries to persistent sessions that are about to be recorded in the store.
    pub stored: Vec<QueuedDelivery>,
    /// Deliveries that are added to their sessions' queues once the store has recorded the message. Each has reserved
    /// space in its session's queue.
    pub reserved: Vec<(Arc<Session>, Delivery)>,
    /// Declared queues and streams whose backlogs get the message. The tasks that serve them are notified after the
    /// message is recorded.
    pub deferred_feeds: Vec<Arc<Session>>,
    /// Workers that got deliveries since the last [`Outbox::wake_workers`].
    workers_to_wake: Vec<u16>,
}

impl Outbox {
    pub fn new(thread: u16, counters: Arc<WorkerCounters>) -> Self {
        Outbox {
            thread,
            counters,
            stored: Vec::new(),
            reserved: Vec::new(),
            deferred_feeds: Vec::new(),
            workers_to_wake: Vec::new(),
        }
    }

    /// Adds a delivery to a session's queue, or to a mailbox of the worker that owns the session. Returns `false` if
    /// the session doesn't get the message, because a limit is reached or the session has ended.
    #[inline(always)]
    pub fn offer(
        &mut self,
        queues: &Queues,
        session: &Arc<Session>,
        mut delivery: Delivery,
        is_from_node: bool,
        slow_consumer: &mut Option<Arc<Session>>,
    ) -> bool {
        let capacity = &queues.capacity;
        if capacity.pressure.is_over()
            && !capacity.accepts_over_memory_budget(
                session,
                &delivery,
                is_from_node,
                &self.counters,
            )
        {
            dropped::report_over_memory(session, delivery.message.topic(), &self.counters);
            return false;
        }
        if !matches!(session.owner(), QueueOwner::Client | QueueOwner::Node)
            && delivery.message.qos() == Qos::AtMostOnce
            && capacity
                .obstacle_to_storing_qos_0(session, delivery.message.topic())
                .is_some()
        {
            if session.owner().is_feed() {
                return false;
            }
            delivery.qos = Qos::AtMostOnce;
        }
        let is_stored = session.is_stored() && is_stored(capacity, session, &delivery);
        if is_stored || delivery.message.is_held_until_durable() {
            return self.reserve(capacity, session, delivery, is_stored, slow_consumer);
        }
        if session.worker() != self.thread {
            match queues.send(self.thread, session, delivery) {
                Ok((worker, outcome)) => {
                    if outcome.is_queued() {
                        self.wake_later(worker);
                    }
                    return note_outcome(session, outcome, slow_consumer);
                }
                Err(unsent) => delivery = unsent,
            }
        }
        let outcome = capacity.push(session, delivery, &self.counters);
        note_outcome(session, outcome, slow_consumer)
    }

    /// Reserves space in the queue of a session, which may belong to another thread. The delivery is added to the queue
    /// after the store has recorded its message, or goes into the session's backlog.
    fn reserve(
        &mut self,
        capacity: &Capacity,
        session: &Arc<Session>,
        mut delivery: Delivery,
        is_stored: bool,
        slow_consumer: &mut Option<Arc<Session>>,
    ) -> bool {
        let (outcome, is_deferred) = capacity.reserve(session, &delivery, &self.counters);
        let is_accepted = note_outcome(session, outcome, slow_consumer);
        if !outcome.is_queued() {
            return is_accepted;
        }
        if is_deferred {
            let queued = QueuedDelivery::for_backlog(session.id, &delivery);
            self.stored.push(queued);
            if session.owner().is_feed() {
                self.deferred_feeds.push(session.clone());
            }
            return true;
        }
        if is_stored {
            delivery.stored = true;
            if delivery.message.expires().is_some() {
                capacity.expiry_search.request_expiry_search();
            }
            self.stored.push(QueuedDelivery::new(session.id, &delivery));
        }
        self.reserved.push((session.clone(), delivery));
        true
    }

    /// Adds the deliveries that the store has just recorded to their sessions' queues, after any earlier deliveries
    /// that still wait in mailboxes between threads. Shared subscription deliveries whose session has ended meanwhile
    /// are added to `returned`, so that the caller can offer them to other members.
    pub fn enqueue_stored_deliveries(&mut self, queues: &Queues, returned: &mut Vec<Delivery>) {
        self.stored.clear();
        for session in self.deferred_feeds.drain(..) {
            session.notify_message_added_to_backlog();
        }
        let mut workers = self.reserved.iter().map(|(session, _)| session.worker());
        if workers.any(|worker| worker != self.thread) {
            // Earlier deliveries that didn't have to be stored may still wait in a mailbox to another thread. They are
            // moved into the sessions' queues first, so that the stored deliveries don't overtake them.
            queues.flush_mailboxes_from_thread(self.thread);
        }
        for (session, delivery) in self.reserved.drain(..) {
            let refused = session.push_reserved(delivery);
            returned.extend(refused.filter(|delivery| delivery.group.is_some()));
        }
    }

    /// Makes [`Outbox::wake_workers`] wake a worker, unless it is the current thread.
    pub fn wake_later(&mut self, worker: u16) {
        if worker != self.thread && !self.workers_to_wake.contains(&worker) {
            self.workers_to_wake.push(worker);
        }
    }

    pub fn workers_to_wake(&self) -> &[u16] {
        &self.workers_to_wake
    }

    /// Wakes the workers that have new deliveries in their mailboxes.
    pub fn wake_workers(&mut self, queues: &Queues) {
        for worker in self.workers_to_wake.drain(..) {
            queues.wake(worker);
        }
    }
}

/// Makes a session the `slow_consumer` if its queue is filling up. A full queue takes precedence over others. Returns
/// `false` if the queue has refused the delivery.
#[inline(always)]
pub(crate) fn note_outcome(
    session: &Arc<Session>,
    outcome: PushOutcome,
    slow_consumer: &mut Option<Arc<Session>>,
) -> bool {
    match outcome {
        PushOutcome::Queued | PushOutcome::NotConnected => {}
        PushOutcome::AboveHighWater => {
            slow_consumer.get_or_insert_with(|| session.clone());
        }
        PushOutcome::Filled => *slow_consumer = Some(session.clone()),
        PushOutcome::Full => return false,
    }
    true
}

/// Returns whether a delivery to a persistent session is stored on disk. QoS 0 deliveries are stored only for offline
/// clients, if configured and while the store isn't busy.
fn is_stored(capacity: &Capacity, session: &Session, delivery: &Delivery) -> bool {
    delivery.qos != Qos::AtMostOnce
        || capacity.limits.keep_qos_0 && !session.is_connected() && !capacity.is_store_busy()
}
