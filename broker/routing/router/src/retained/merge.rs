//! Synchronization of retained messages between cluster nodes.

use std::borrow::Cow;

use dunlin_journal::{Change, RetainedChange};
use dunlin_session::Message;
use dunlin_topic::{Cursor, TopicFilter, TopicName};

use super::storage::RetainedCopy;
use super::store::Retained;
use super::values::{is_retained_durably, kept_part, order_key};
use crate::ports::Urgency;
use crate::presence::topics;

impl RetainedCopy {
    /// Returns the stamp, payload and properties by which messages of a topic are compared. The greatest key wins.
    pub fn order_key(&self) -> (u64, &[u8], Cow<'_, [u8]>) {
        order_key(&self.message)
    }

    /// Returns whether all nodes should have the message. Others only concern the node that has retained them.
    pub fn is_synchronized(&self) -> bool {
        is_synchronized(&self.message)
    }

    /// Returns whether each node records the message in its own store, whichever store another node names.
    pub fn is_recorded_by_all_nodes(&self) -> bool {
        self.message.expires().is_some() || topics::is_presence(self.message.topic())
    }
}

impl Retained {
    /// Returns a page of retained messages with about `bytes` in total. The page starts after the topic `after`, or at
    /// the first topic if `after` is empty. It is empty if there are no more messages. A message without payload is a
    /// tombstone: the retained message of its topic was cleared.
    pub fn page_after(&self, after: &str, bytes: usize) -> Vec<RetainedCopy> {
        let retained = self.lock();
        let all = retained.copies_after(topic_name(after));
        let mut size = 0;
        all.filter(|copy| is_synchronized(&copy.message))
            .take_while(|copy| {
                let is_first = size == 0;
                size += copy.message.memory_bytes();
                is_first || size <= bytes
            })
            .collect()
    }

    /// Returns the result of [`OnDemand::find`](crate::OnDemand::find).
    pub fn matching_copies(
        &self,
        filter: TopicFilter<'_>,
        from: &str,
        limit: usize,
    ) -> (Vec<RetainedCopy>, Option<String>) {
        let from = topic_name(from).map(Cursor::at);
        let (mut copies, next) = self.lock().scan_copies(filter, from.as_ref(), limit);
        copies.retain(|copy| is_synchronized(&copy.message));
        (copies, next.as_ref().map(Cursor::topic))
    }

    /// Replaces retained messages of this node with newer ones, which usually come from another node, and returns those
    /// that were newer. Subscribers aren't notified: they got the messages when these were published. A message that
    /// this node already has can change its store.
    pub fn apply(&self, messages: &[RetainedCopy]) -> Vec<RetainedCopy> {
        let _topics = self.lock_all_topics();
        let mut retained = self.lock();
        let mut newer = Vec::new();
        let mut changes = Vec::new();
        for copy in messages {
            let message = &copy.message;
            let Some(topic) = topic_name(message.topic()) else {
                continue;
            };
            self.retain_late_disconnect(&mut retained, topic, message);
            let Some(change) = retained.set_without_delivery(topic, message, copy.stored_in) else {
                changes.extend(retained.relocate(topic, copy).map(record_of));
                continue;
            };
            newer.push(copy.clone());
            match change {
                RetainedChange::Untouched => {}
                RetainedChange::Cleared => changes.push(Change::RetainedCleared {
                    topic: message.topic().into(),
                }),
                RetainedChange::Set => changes.push(record_of(kept_part(message).into_owned())),
            }
        }
        // The changes are recorded while the lock is held, because the store must get them in the right order.
        if self.store.is_durable() && !changes.is_empty() {
            self.store.record(&changes, Urgency::Soon);
        }
        newer
    }

    /// Removes some tombstones with stamps up to `stamp`. Tombstones mark topics whose retained message was cleared,
    /// until all nodes know this. Returns whether there are more to remove.
    pub fn purge_tombstones(&self, stamp: u64) -> bool {
        let mut purged = Vec::new();
        let _topics = self.lock_all_topics();
        let mut retained = self.lock();
        let more = retained.purge_tombstones(stamp, |topic| purged.push(topic.to_owned()));
        self.record_cleared(&purged);
        more
    }
}

fn record_of(message: Message) -> Change<'static> {
    Change::Published {
        message: Cow::Owned(message),
        retained: RetainedChange::Set,
        queued: Cow::Borrowed(&[]),
    }
}

/// Returns whether all nodes should have a retained message.
fn is_synchronized(message: &Message) -> bool {
    is_retained_durably(message) && !topics::is_late_disconnect(message.topic())
}

fn topic_name(topic: &str) -> Option<TopicName<'_>> {
    TopicName::new_bounded(topic, usize::MAX).ok()
}
