//! Mailboxes for messages from one thread to sessions of another. Each pair of workers has its own mailbox for each
//! direction. The threads without connections share one mailbox per receiving worker. A receiving thread is woken at
//! most once until it polls its mailboxes.
//!
//! Each delivery in a mailbox has reserved space in its session's queue. Limits and back-pressure are therefore the
//! same for publishers on all threads, and a mailbox never drops a message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, Waker};

use dunlin_session::Delivery;
use parking_lot::Mutex;

use super::capacity::Capacity;
use super::paused::PausedPublishers;
use super::refused::RefusedFilters;
use crate::sessions::queue::PushOutcome;
use crate::sessions::session::Session;

/// Queues of all sessions, as seen by any thread: the space in them, and mailboxes to the workers that own the
/// sessions.
pub(crate) struct Queues {
    pub capacity: Capacity,
    pub paused: PausedPublishers,
    pub refused: RefusedFilters,
    receivers: Vec<Receiver>,
}

struct Receiver {
    /// One mailbox for each worker that sends, then one for all other threads.
    // Locked by the sender to add a delivery, and by the thread that empties the mailbox until it is done.
    mailboxes: Vec<Mutex<Mailbox>>,
    /// Whether the receiving worker was woken and has not polled its mailboxes since.
    is_woken: AtomicBool,
    /// Number of times that the receiving worker has polled its mailboxes after it was woken.
    polls: AtomicU64,
    waker: Mutex<Option<Waker>>,
}

/// Maximum number of deliveries in one mailbox. If the receiving worker lets the mailbox fill up, the sending thread
/// moves the deliveries into their sessions' queues itself.
const MAX_DELIVERIES: usize = 65_536;

type Mailbox = Vec<(Arc<Session>, Delivery)>;

impl Queues {
    pub fn new(workers: u16, capacity: Capacity) -> Self {
        let mailboxes = || (0..=workers).map(|_| Mutex::default()).collect();
        let receiver = |_| Receiver {
            mailboxes: mailboxes(),
            is_woken: AtomicBool::new(false),
            polls: AtomicU64::new(0),
            waker: Mutex::default(),
        };
        Queues {
            paused: PausedPublishers::new(capacity.clock),
            refused: RefusedFilters::new(capacity.clock),
            capacity,
            receivers: (0..workers).map(receiver).collect(),
        }
    }

    /// Puts a delivery into the mailbox from thread `from` to the worker of the session. Returns the worker, which the
    /// caller must wake, and the state of the session's queue.
    ///
    /// Returns the delivery if the caller must add it to the queue itself, because the session belongs to the calling
    /// thread or its queue is full. No earlier delivery of this thread is left in the mailbox then.
    pub fn send(
        &self,
        from: u16,
        session: &Arc<Session>,
        delivery: Delivery,
    ) -> Result<(u16, PushOutcome), Delivery> {
        let limits = self.capacity.limits_of(session);
        loop {
            let worker = session.worker();
            if worker == from {
                return Err(delivery);
            }
            let mut mailbox = self.receivers[worker as usize].mailboxes[from as usize].lock();
            // If the session has moved to another worker, this mailbox may already have been emptied: use the mailbox
            // of the new worker.
            if session.worker() != worker {
                continue;
            }
            if mailbox.len() >= MAX_DELIVERIES {
                deliver_all(&mut mailbox);
            }
            // The mailbox stays locked during the reservation, so that a session that ends finds every delivery with
            // reserved space in a mailbox.
            let outcome = session.reserve(&delivery, &limits);
            match outcome {
                PushOutcome::Full => {
                    deliver_all(&mut mailbox);
                    return Err(delivery);
                }
                PushOutcome::NotConnected => {}
                _ => mailbox.push((session.clone(), delivery)),
            }
            return Ok((worker, outcome));
        }
    }

    /// Wakes worker `to` to read its mailboxes, unless it was already woken since its last poll.
    pub fn wake(&self, to: u16) {
        let receiver = &self.receivers[to as usize];
        if !receiver.is_woken.swap(true, Ordering::AcqRel) {
            // The lock is released before the wake-up, because the woken worker may preempt this thread and would then
            // spin on the lock.
            let waker = receiver.waker.lock().take();
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Returns `Ready` if worker `to` was woken to read its mailboxes since its last poll.
    pub fn poll_worker_wakeup(&self, to: u16, waker: &Waker) -> Poll<()> {
        let receiver = &self.receivers[to as usize];
        if !receiver.is_woken.swap(false, Ordering::AcqRel) {
            *receiver.waker.lock() = Some(waker.clone());
            // A sender may have looked for the waker before it was registered.
            if !receiver.is_woken.swap(false, Ordering::AcqRel) {
                return Poll::Pending;
            }
        }
        // Only the receiving worker writes the counter.
        receiver
            .polls
            .store(self.poll_count(to) + 1, Ordering::Relaxed);
        Poll::Ready(())
    }

    /// Returns how often worker `to` has polled its mailboxes after [`Queues::wake`].
    pub fn poll_count(&self, to: u16) -> u64 {
        self.receivers[to as usize].polls.load(Ordering::Relaxed)
    }

    /// Moves all deliveries in the mailboxes of worker `to` into the queues of its sessions.
    pub fn flush_mailboxes_to_worker(&self, to: u16) {
        for mailbox in &self.receivers[to as usize].mailboxes {
            deliver_all(&mut mailbox.lock());
        }
    }

    /// Moves all deliveries that thread `from` has put into mailboxes into the queues of their sessions.
    pub fn flush_mailboxes_from_thread(&self, from: u16) {
        for receiver in &self.receivers {
            deliver_all(&mut receiver.mailboxes[from as usize].lock());
        }
    }
}

fn deliver_all(mailbox: &mut Mailbox) {
    for (session, delivery) in mailbox.drain(..) {
        let refused = session.push_reserved(delivery);
        debug_assert!(
            refused.is_none(),
            "a session empties its mailboxes before it ends"
        );
    }
    mailbox.shrink_to(1024);
}
