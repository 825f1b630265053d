//! Lookup, limits and synchronization of retained messages.

use std::num::NonZeroU16;

use dunlin_session::{Message, MessageParts};
use dunlin_time::Now;
use dunlin_topic::{Cursor, ScanPage, TopicFilter, TopicName};
use parking_lot::MutexGuard;

use super::Router;
use crate::retained::limits::RetainedLimit;
use crate::retained::storage::RetainedCopy;
use crate::retained::values::MAX_TOPICS_PER_LOCK;
use crate::retained::withholding::WithholdCheck;

impl Router {
    /// Returns the number of retained messages, and their memory use in bytes. In a cluster, the bytes include
    /// tombstones.
    pub fn retained_count_and_bytes(&self) -> (usize, usize) {
        let retained = self.retained.lock();
        (retained.len(), retained.bytes())
    }

    /// Returns the number of retained messages that the filter `#` matches, and the number of the others, whose topics
    /// start with `$`.
    pub fn normal_and_dollar_topic_retained_counts(&self) -> (usize, usize) {
        let retained = self.retained.lock();
        let system = retained.dollar_topic_count();
        (retained.len() - system, system)
    }

    /// Visits some retained messages and returns those that match a filter, sorted by topic level. To continue after an
    /// earlier call, pass the `next` of its result as `from`. In a cluster, [fetch](Self::fetch_retained) first.
    pub fn scan_retained(
        &self,
        filter: TopicFilter<'_>,
        from: Option<&Cursor>,
    ) -> ScanPage<Message> {
        let retained = self.retained.lock();
        let page = retained.scan(filter, from, MAX_TOPICS_PER_LOCK);
        // The caller asks for the next page before a woken worker could take the lock, so the lock is handed over.
        MutexGuard::unlock_fair(retained);
        page
    }

    /// Returns the retained message of a topic. In a cluster, [fetch](Self::fetch_retained) first.
    pub fn retained_message(&self, topic: TopicName<'_>) -> Option<Message> {
        self.retained.lock().get(topic)
    }

    /// Returns whether a message must be checked against a shortage of disk space. One that clears a retained message
    /// is exempt, because it frees space, and can do so only once.
    #[inline]
    pub fn is_storage_low_for(&self, topic: &str, retain: bool, payload: &[u8]) -> bool {
        let may_clear = || {
            let may_lack = self.retained.fetches.may_lack(topic);
            let topic = TopicName::new_bounded(topic, usize::MAX);
            topic.is_ok_and(|topic| self.retained.lock().may_clear_on_low_disk(topic, may_lack))
        };
        self.is_storage_low() && !(retain && payload.is_empty() && may_clear())
    }

    /// Checks the limits for a message that should be retained, or that clears its topic.
    ///
    /// # Errors
    /// Returns the limit that is reached.
    pub fn check_retained(&self, message: &MessageParts<'_>) -> Result<(), RetainedLimit> {
        self.retained.check(message, self.memory_pressure())
    }

    /// Counts a message that `limit` keeps from being retained, if the limit is the quota of the topic's tenant.
    pub fn count_refusal_for_tenant(&self, topic: &str, limit: RetainedLimit) {
        if limit == RetainedLimit::TenantTombstones
            && let Some(account) = self.tenants().owner_of(topic)
        {
            account.refused_messages.add(1);
        }
    }

    /// Hides the current retained messages for which `check` returns true from new subscribers, and shows all others.
    /// Applies until the next call, or until the topic gets a new message. Takes constant time.
    pub fn withhold_retained(&self, check: Option<WithholdCheck>) {
        let previous = self.retained.lock().replace_visibility_check(check);
        // The previous check may own the old access rules, so it is dropped after the lock is released.
        drop(previous);
    }

    /// Removes some expired retained messages. Pass the result to the next call to continue.
    pub fn sweep_retained(&self, now: Now, from: Option<Cursor>) -> Option<Cursor> {
        self.retained.sweep(now, from)
    }

    /// Restores a stored retained message. The limits for retained messages don't apply, because the message was
    /// accepted before the restart.
    pub fn restore_retained(&self, message: &Message) {
        self.retained.restore(message);
    }

    /// Returns the greatest stamp that this node has seen. All nodes keep the retained message with the greatest stamp
    /// for each topic.
    pub fn newest_retained_stamp(&self) -> u64 {
        self.retained.lock().newest_stamp()
    }

    /// Returns a page of retained messages with about `bytes` in total. The page starts after the topic `after`, or at
    /// the first topic if `after` is empty. It is empty if there are no more messages. A message without payload is a
    /// tombstone: the retained message of its topic was cleared.
    pub fn retained_after(&self, after: &str, bytes: usize) -> Vec<RetainedCopy> {
        self.retained.page_after(after, bytes)
    }

    /// Replaces retained messages of this node with newer ones, which usually come from another node, and returns those
    /// that were newer. Subscribers aren't notified: they got the messages when these were published.
    pub fn apply_retained(&self, messages: &[RetainedCopy]) -> Vec<RetainedCopy> {
        self.retained.apply(messages)
    }

    /// Sets the other session stores that can be relied on to keep their retained messages. This node records all new
    /// retained messages that are in none of them.
    pub fn set_remote_retained_stores(&self, stores: &[NonZeroU16]) {
        self.retained.lock().set_remote_stores(stores);
    }

    /// Removes some tombstones with stamps up to `stamp`. Tombstones mark topics whose retained message was cleared,
    /// until all nodes know this. Returns whether there are more to remove.
    pub fn purge_retained_tombstones(&self, stamp: u64) -> bool {
        self.retained.purge_tombstones(stamp)
    }
}
