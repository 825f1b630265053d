//! Retained messages in memory, together with their records in the store.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dunlin_journal::Change;
use dunlin_session::{Message, MessageParts};
use dunlin_time::{Clock, Now};
use dunlin_topic::{Cursor, TopicName};
use foldhash::fast::FixedState;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::fetches::Fetches;
use super::limits::{MemoryRoom, RetainedLimit};
use super::stamp_floor;
use super::values::RetainedMessages;
use crate::memory::MemoryPressure;
use crate::ports::Urgency;
use crate::settings::RetainedLimits;
use crate::store_log::StoreLog;
use crate::tenants::Tenants;

/// Number of locks among which the topics are divided.
const TOPIC_LOCKS: usize = 1024;

/// Exclusive right to publish the retained message of a topic. It is held from the lookup of the subscribers until the
/// message is recorded and queued. The store and all subscribers thus agree on the latest message, and a new
/// subscription either matches the message or finds it retained.
pub(crate) struct TopicLock<'r> {
    _topic: MutexGuard<'r, ()>,
    _all: RwLockReadGuard<'r, ()>,
}

/// Retained messages of this node.
pub(crate) struct Retained {
    // The three locks are taken in this order.
    /// Lock for all topics. Each [`TopicLock`] holds it for reading.
    all_topics: RwLock<()>,
    topics: [Mutex<()>; TOPIC_LOCKS],
    // Locked to look up or replace retained messages.
    messages: Mutex<RetainedMessages>,
    /// Size of the messages above which new topics are refused until memory is measured again.
    short_above_bytes: AtomicUsize,
    /// Size of the messages from which they may hardly grow until memory is measured again.
    full_from_bytes: AtomicUsize,
    pub(super) store: StoreLog,
    pub fetches: Fetches,
}

impl Retained {
    pub fn new(
        limits: RetainedLimits,
        clock: Clock,
        store: StoreLog,
        tenants: Arc<Tenants>,
    ) -> Self {
        Retained {
            all_topics: RwLock::new(()),
            topics: [const { Mutex::new(()) }; TOPIC_LOCKS],
            messages: Mutex::new(RetainedMessages::new(limits, clock, tenants)),
            short_above_bytes: AtomicUsize::new(usize::MAX),
            full_from_bytes: AtomicUsize::new(usize::MAX),
            store,
            fetches: Fetches::default(),
        }
    }

    pub fn lock_topic(&self, topic: TopicName<'_>) -> TopicLock<'_> {
        let index = FixedState::default().hash_one(topic.as_str()) as usize % TOPIC_LOCKS;
        TopicLock {
            _all: self.all_topics.read(),
            _topic: self.topics[index].lock(),
        }
    }

    /// Blocks all publishers of retained messages. Needed to record changes, and to queue messages for a subscription.
    pub(super) fn lock_all_topics(&self) -> RwLockWriteGuard<'_, ()> {
        self.all_topics.write()
    }

    pub fn lock(&self) -> MutexGuard<'_, RetainedMessages> {
        self.messages.lock()
    }

    /// Checks the limits for a message that should be retained, or that clears its topic.
    ///
    /// # Errors
    /// Returns the limit that is reached.
    pub fn check(
        &self,
        message: &MessageParts<'_>,
        pressure: MemoryPressure,
    ) -> Result<(), RetainedLimit> {
        // The message may replace one that only other nodes have, so it gets the rest of the memory.
        let may_replace = self.fetches.may_lack(message.topic) && pressure < MemoryPressure::Over;
        let retained = self.lock();
        if may_replace && message.payload.is_empty() && retained.has_room_to_clear_all_topics() {
            return Ok(());
        }
        let bytes = retained.bytes();
        let is_short = pressure >= MemoryPressure::High
            || bytes > self.short_above_bytes.load(Ordering::Relaxed);
        let room = if bytes >= self.full_from_bytes.load(Ordering::Relaxed) {
            MemoryRoom::None
        } else if is_short && !may_replace {
            MemoryRoom::KnownTopics
        } else {
            MemoryRoom::NewTopics
        };
        retained.check(message, room)
    }

    /// Limits the growth of the messages until the next measurement of memory. A fast publisher could otherwise take the
    /// process from normal use to above its limit in between, with messages that are never dropped.
    pub fn note_memory_use(&self, used_bytes: u64, limit_bytes: Option<u64>) {
        let limit = limit_bytes.unwrap_or(u64::MAX);
        let bytes = self.lock().bytes();
        let size_at = |memory_bytes: u64| {
            let room = memory_bytes.saturating_sub(used_bytes);
            bytes.saturating_add(usize::try_from(room).unwrap_or(usize::MAX))
        };
        let short_from = MemoryPressure::high_pressure_bytes(limit).midpoint(limit);
        let full_from = limit - limit / 40;
        self.short_above_bytes
            .store(size_at(short_from), Ordering::Relaxed);
        self.full_from_bytes
            .store(size_at(full_from), Ordering::Relaxed);
    }

    /// Removes some expired retained messages. Pass the result to the next call to continue.
    pub fn sweep(&self, now: Now, from: Option<Cursor>) -> Option<Cursor> {
        let mut expired_topics = Vec::new();
        let _topics = self.lock_all_topics();
        let mut retained = self.lock();
        let cleared = |topic: &str| expired_topics.push(topic.to_owned());
        let swept = retained.sweep(now.wall, from.as_ref(), cleared);
        self.record_cleared(&expired_topics);
        if let Some(floor) = stamp_floor::next_record(&mut retained)
            && self.store.is_durable()
        {
            self.store.record(&[floor], Urgency::Now);
        }
        if swept.has_released {
            // This node won't record tombstones for these topics, so a power failure must not bring their records back.
            self.store.expedite(self.store.last_recorded_log_position());
        }
        swept.next
    }

    /// Records in the store that the retained messages of these topics are gone.
    pub(super) fn record_cleared(&self, topics: &[String]) {
        if self.store.is_durable() && !topics.is_empty() {
            let cleared = topics.iter().map(|topic| Change::RetainedCleared {
                topic: topic.into(),
            });
            let changes: Vec<_> = cleared.collect();
            self.store.record(&changes, Urgency::Later);
        }
    }

    /// Restores a stored retained message. The limits for retained messages don't apply, because the message was
    /// accepted before the restart.
    pub fn restore(&self, message: &Message) {
        if message.topic() == stamp_floor::TOPIC {
            stamp_floor::restore(&mut self.lock(), message);
            return;
        }
        match TopicName::new_bounded(message.topic(), usize::MAX) {
            Ok(topic) => drop(self.lock().set(topic, message, None)),
            Err(error) => {
                tracing::warn!(
                    topic = message.topic(),
                    %error,
                    "cannot restore a retained message because its topic is invalid, dropping it"
                )
            }
        }
    }
}
