//! Topics that this node refuses, because a queue on another node is full and must not lose messages.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use dunlin_session::MessageParts;
use dunlin_time::{Clock, Monotonic};
use dunlin_topic::{TopicFilter, TopicName};
use parking_lot::RwLock;

use crate::partitions::Partition;

/// Messages that a full queue makes other nodes refuse.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RefusedFilter {
    pub filter: Box<str>,
    /// Set if the queue is a partition, and so gets only some of the matching messages.
    pub partition: Option<Partition>,
}

impl RefusedFilter {
    pub(super) fn matches(&self, topic: TopicName<'_>, message: &MessageParts<'_>) -> bool {
        TopicFilter::new_bounded(&self.filter, usize::MAX).is_ok_and(|filter| filter.matches(topic))
            && self
                .partition
                .as_ref()
                .is_none_or(|partition| partition.accepts(message))
    }
}

/// Topic filters whose messages this node refuses, because a queue on another node is full. Each entry has an expiry
/// time.
pub(crate) struct RefusedFilters {
    has_any: AtomicBool,
    // Topic filters without wildcards or a partition, each with the time at which the entry expires. This
    // map and `patterns` stay small, because an entry expires soon unless the node with the full queue announces
    // it again. `topics` is locked first.
    topics: RwLock<BTreeMap<Box<str>, Monotonic>>,
    patterns: RwLock<BTreeMap<RefusedFilter, Monotonic>>,
    clock: Clock,
}

impl RefusedFilters {
    pub fn new(clock: Clock) -> Self {
        RefusedFilters {
            has_any: AtomicBool::new(false),
            topics: RwLock::default(),
            patterns: RwLock::default(),
            clock,
        }
    }

    /// Makes this node refuse published messages that match `filter`, until the time `until`.
    pub fn add(&self, filter: TopicFilter<'_>, partition: Option<Partition>, until: Monotonic) {
        // The lock keeps `sweep` from clearing `has_any` meanwhile.
        let mut topics = self.topics.write();
        if filter.has_wildcards() || partition.is_some() {
            let filter = filter.as_str().into();
            self.patterns
                .write()
                .insert(RefusedFilter { filter, partition }, until);
        } else {
            topics.insert(filter.as_str().into(), until);
        }
        self.has_any.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub fn matches(&self, topic: TopicName<'_>, message: &MessageParts<'_>) -> bool {
        self.has_any.load(Ordering::Relaxed) && self.matches_slow_path(topic, message)
    }

    #[cold]
    fn matches_slow_path(&self, topic: TopicName<'_>, message: &MessageParts<'_>) -> bool {
        let now = self.clock.now().monotonic;
        let is_listed = self
            .topics
            .read()
            .get(topic.as_str())
            .is_some_and(|until| now < *until);
        let filters = self.patterns.read();
        is_listed
            || filters
                .iter()
                .any(|(filter, until)| now < *until && filter.matches(topic, message))
    }

    /// Removes the topic filters whose entries have expired, because the node with the full queue has stopped
    /// announcing them.
    pub fn sweep(&self, now: Monotonic) {
        if self.has_any.load(Ordering::Relaxed) {
            let mut topics = self.topics.write();
            let mut patterns = self.patterns.write();
            topics.retain(|_, until| now < *until);
            patterns.retain(|_, until| now < *until);
            let has_any = !topics.is_empty() || !patterns.is_empty();
            self.has_any.store(has_any, Ordering::Relaxed);
        }
    }
}
