//! Retained messages in memory, together with their records in the store.

use std::sync::Arc;

use dunlin_journal::Change;
use dunlin_session::{Message, MessageParts};
use dunlin_time::{Clock, Now};
use dunlin_topic::{Cursor, TopicName};
use parking_lot::{Mutex, MutexGuard};

use super::limits::RetainedLimit;
use super::values::RetainedMessages;
use crate::memory::MemoryPressure;
use crate::ports::Urgency;
use crate::settings::RetainedLimits;
use crate::store_log::StoreLog;
use crate::tenants::Tenants;

/// Retained messages of this node.
pub(crate) struct Retained {
    // Locked to look up retained messages, and to publish one until it is queued for all subscribers.
    messages: Mutex<RetainedMessages>,
    pub(super) store: StoreLog,
}

impl Retained {
    pub fn new(
        limits: RetainedLimits,
        clock: Clock,
        store: StoreLog,
        tenants: Arc<Tenants>,
    ) -> Self {
        Retained {
            messages: Mutex::new(RetainedMessages::new(limits, clock, tenants)),
            store,
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, RetainedMessages> {
        self.messages.lock()
    }

    /// Checks the limits for a message that should be retained. Empty messages, which clear the retained message of
    /// their topic, are always allowed.
    ///
    /// # Errors
    /// Returns the limit that is reached.
    pub fn check(
        &self,
        message: &MessageParts<'_>,
        pressure: MemoryPressure,
    ) -> Result<(), RetainedLimit> {
        let accepts_new_topics = pressure < MemoryPressure::High;
        self.lock().check(message, accepts_new_topics)
    }

    /// Removes some expired retained messages. Pass the result to the next call to continue.
    pub fn sweep(&self, now: Now, from: Option<Cursor>) -> Option<Cursor> {
        let mut expired_topics = Vec::new();
        let mut retained = self.lock();
        let cleared = |topic: &str| expired_topics.push(topic.to_owned());
        let next = retained.sweep(now.wall, from.as_ref(), cleared);
        self.record_cleared(&expired_topics);
        next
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
        match TopicName::new_bounded(message.topic(), usize::MAX) {
            Ok(topic) => drop(self.lock().set(topic, message)),
            Err(error) => {
                tracing::warn!(topic = message.topic(), %error, "cannot restore a retained message, dropping it")
            }
        }
    }
}
