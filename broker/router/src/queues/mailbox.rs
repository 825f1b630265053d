//! Mailboxes for messages from one thread to sessions of another. Each pair of workers has its own mailbox for each
//! direction. The threads without connections share one mailbox per receiving worker. A receiving thread is woken at
//! most once until it polls its mailboxes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, Waker};

use dunlin_metrics::WorkerCounters;
use dunlin_session::Delivery;
use parking_lot::Mutex;

use super::capacity::Capacity;
use crate::sessions::session::Session;

/// Queues of all sessions, as seen by any thread: the space in them, and mailboxes to the workers that own the
/// sessions.
pub(crate) struct Queues {
    pub capacity: Capacity,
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

/// Maximum number of deliveries in one mailbox. Only reached if the receiving worker doesn't empty it for a long time.
const MAX_DELIVERIES: usize = 65_536;

/// Result of sending a delivery to another thread.
pub(crate) enum MailboxOutcome {
    /// The session belongs to the sending thread, which must add the delivery to the session's queue itself.
    Local,
    /// The delivery is in a mailbox of the worker with this number. The sender must wake this worker.
    Sent(u16),
    /// The session's queue or the mailbox is full, so that the delivery was not accepted.
    Full,
}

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
            capacity,
            receivers: (0..workers).map(receiver).collect(),
        }
    }

    /// Puts a delivery into the mailbox from thread `from` to the worker of the session.
    pub fn send(&self, from: u16, session: &Arc<Session>, delivery: &Delivery) -> MailboxOutcome {
        loop {
            let worker = session.worker();
            if worker == from {
                return MailboxOutcome::Local;
            }
            let mut mailbox = self.receivers[worker as usize].mailboxes[from as usize].lock();
            // If the session has moved to another worker, this mailbox may already have been emptied: use the mailbox
            // of the new worker.
            if session.worker() != worker {
                continue;
            }
            if session.is_full() || mailbox.len() >= MAX_DELIVERIES {
                return MailboxOutcome::Full;
            }
            mailbox.push((session.clone(), delivery.clone()));
            debug_assert!(
                mailbox.len() <= MAX_DELIVERIES,
                "a mailbox must not grow beyond its limit"
            );
            return MailboxOutcome::Sent(worker);
        }
    }

    /// Wakes worker `to` to read its mailboxes, unless it was already woken since its last poll.
    pub fn wake(&self, to: u16) {
        let receiver = &self.receivers[to as usize];
        if !receiver.is_woken.swap(true, Ordering::AcqRel) {
            // The lock is released first, because the woken worker may preempt this thread and would spin on it.
            let waker = receiver.waker.lock().take();
            waker.into_iter().for_each(Waker::wake);
        }
    }

    /// Returns `Ready` if worker `to` was woken to read its mailboxes since its last poll.
    pub fn poll_woken(&self, to: u16, waker: &Waker) -> Poll<()> {
        let receiver = &self.receivers[to as usize];
        if !receiver.is_woken.swap(false, Ordering::AcqRel) {
            *receiver.waker.lock() = Some(waker.clone());
            if !receiver.is_woken.swap(false, Ordering::AcqRel) {
                return Poll::Pending;
            }
        }
        // Only the receiving worker writes the counter.
        receiver.polls.store(self.polls(to) + 1, Ordering::Relaxed);
        Poll::Ready(())
    }

    /// Returns how often worker `to` has reacted to [`Queues::wake`].
    pub fn polls(&self, to: u16) -> u64 {
        self.receivers[to as usize].polls.load(Ordering::Relaxed)
    }

    /// Moves all deliveries in the mailboxes of worker `to` into the queues of its sessions.
    pub fn deliver_to(&self, to: u16, counters: &WorkerCounters) {
        for mailbox in &self.receivers[to as usize].mailboxes {
            deliver_all(mailbox, &self.capacity, counters);
        }
    }

    /// Moves all deliveries that thread `from` has put into mailboxes into the queues of their sessions.
    pub fn deliver_from(&self, from: u16, counters: &WorkerCounters) {
        for receiver in &self.receivers {
            deliver_all(&receiver.mailboxes[from as usize], &self.capacity, counters);
        }
    }
}

fn deliver_all(mailbox: &Mutex<Mailbox>, capacity: &Capacity, counters: &WorkerCounters) {
    let mut mailbox = mailbox.lock();
    for (session, delivery) in mailbox.drain(..) {
        if let Err(delivery) = capacity.push(&session, delivery, counters) {
            capacity.report_dropped(&session, delivery.message.topic(), counters);
        }
    }
    mailbox.shrink_to(1024);
}
