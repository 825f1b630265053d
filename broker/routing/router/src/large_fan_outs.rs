//! Large fan-outs: messages with very many recipients, which are queued in slices.
//!
//! One message is in progress at a time, and the others wait in the order in which they were published.
//! `publish/slices.rs` does the work.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dunlin_journal::{EncodedDeliveries, QueuedDelivery};
use dunlin_session::{Delivery, Message};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

use crate::ports::OfflineDestination;
use crate::publication::{Origin, Published};
use crate::queues::pacing::FanOutPacing;
use crate::sessions::session::Session;

/// Message that is not yet in the queues of all its recipients on this node.
pub(crate) struct LargeFanOut {
    pub message: Message,
    pub origin: Origin,
    pub is_from_node: bool,
    /// Declared queues and streams whose backlogs get the message. The tasks that serve them must be notified.
    pub deferred_feeds: Vec<Arc<Session>>,
    /// Number of matching subscriptions when the message was published.
    pub expected: usize,
    pub phase: Phase,
    /// Queue entries, one for each persistent session that gets the message. They are written to the store's log
    /// together with the message, in one record.
    pub stored: Vec<QueuedDelivery>,
    /// The queue entries in `stored`, already encoded for the store's log.
    pub encoded: EncodedDeliveries,
    /// Deliveries that have reserved space in their queues, and enter them once the message is recorded.
    pub reserved: VecDeque<(Arc<Session>, Delivery)>,
    /// Queues for other nodes that get the message. Their entries must be written to the store's log atomically with
    /// the entries for the local sessions.
    pub node_queues: Vec<OfflineDestination>,
    pub pacing: FanOutPacing,
    pub published: Published,
    pub result: oneshot::Sender<Published>,
}

/// Next step of a [`LargeFanOut`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Phase {
    /// Offers the message to the sessions whose key in the topic index is greater than `after`.
    Offer { after: Option<u64> },
    /// Writes the message and all its stored deliveries to the store, in one record.
    Record,
    /// Updates the store's in-memory index of the sessions' queues with the entries that [`Phase::Record`] has written
    /// to the log, starting at entry number `from`.
    Apply { from: usize },
    /// Adds the reserved deliveries to their queues.
    Release,
}

/// Messages with very many recipients that aren't in all their queues yet. Each client or plugin has at most one such
/// message, because it waits until the message is queued.
#[derive(Default)]
pub(crate) struct LargeFanOuts {
    /// Number of unfinished messages, including the one in progress.
    len: AtomicUsize,
    // Locked briefly. No other lock is taken while it is held.
    waiting: Mutex<WaitingFanOuts>,
    // Locked by a thread while it queues the message for one slice (batch) of recipients.
    in_progress: Mutex<Option<LargeFanOut>>,
    added: Notify,
}

#[derive(Default)]
struct WaitingFanOuts {
    messages: VecDeque<LargeFanOut>,
    /// Number of unfinished messages for each topic, including the one in progress.
    topics: HashMap<Box<str>, usize>,
}

impl LargeFanOuts {
    #[inline]
    pub fn len(&self) -> usize {
        self.len.load(Ordering::Acquire)
    }

    /// Returns whether a message with this topic is not yet in the queues of all its recipients. New messages with the
    /// topic must not overtake that message.
    #[inline]
    pub fn has_topic(&self, topic: &str) -> bool {
        self.len() > 0 && self.has_topic_slow_path(topic)
    }

    #[cold]
    fn has_topic_slow_path(&self, topic: &str) -> bool {
        self.waiting.lock().topics.contains_key(topic)
    }

    /// Adds a message after all others, and wakes a worker for it.
    pub fn add(&self, fan_out: LargeFanOut) {
        let mut waiting = self.waiting.lock();
        let topic = fan_out.message.topic().into();
        *waiting.topics.entry(topic).or_default() += 1;
        waiting.messages.push_back(fan_out);
        self.len.fetch_add(1, Ordering::Release);
        drop(waiting);
        self.added.notify_one();
    }

    /// Waits until a message is added. Each message wakes one caller.
    pub async fn wait_for_message(&self) {
        self.added.notified().await;
    }

    /// Locks the oldest unfinished fan-out. The guard contains `None` if all fan-outs are finished.
    pub fn lock_oldest(&self) -> MutexGuard<'_, Option<LargeFanOut>> {
        self.start_next(self.in_progress.lock())
    }

    /// Like [`LargeFanOuts::lock_oldest`], but returns `None` instead of blocking if another thread holds the lock.
    pub fn try_lock_oldest(&self) -> Option<MutexGuard<'_, Option<LargeFanOut>>> {
        let in_progress = self.in_progress.try_lock()?;
        Some(self.start_next(in_progress))
    }

    fn start_next<'a>(
        &self,
        mut in_progress: MutexGuard<'a, Option<LargeFanOut>>,
    ) -> MutexGuard<'a, Option<LargeFanOut>> {
        if in_progress.is_none() {
            *in_progress = self.waiting.lock().messages.pop_front();
        }
        in_progress
    }

    /// Ends a fan-out whose message is now in the queues of all recipients: removes it from the count of unfinished
    /// fan-outs, and passes the result to its publisher.
    pub fn finish(&self, fan_out: LargeFanOut) {
        let topic = fan_out.message.topic();
        let mut waiting = self.waiting.lock();
        match waiting.topics.get_mut(topic) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(waiting.topics.remove(topic)),
        }
        self.len.fetch_sub(1, Ordering::Release);
        drop(waiting);
        // Sending fails if the publisher doesn't need the result.
        let _ = fan_out.result.send(fan_out.published);
    }
}
