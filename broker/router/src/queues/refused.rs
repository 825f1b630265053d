//! Topics that this node refuses, because a queue on another node is full and must not lose messages.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use dunlin_time::{Clock, Monotonic};
use dunlin_topic::{TopicFilter, TopicName};
use parking_lot::RwLock;

/// Topic filters whose messages this node refuses, because a queue on another node is full. Each entry has an expiry
/// time.
pub(crate) struct RefusedFilters {
    has_any: AtomicBool,
    // Topic filters without wildcards whose messages are refused, each with the time at which the entry expires. This
    // map and `with_wildcards` stay small, because an entry expires soon unless the node with the full queue announces
    // it again. Only `sweep` holds both locks at once, and it locks `topics` first.
    topics: RwLock<BTreeMap<Box<str>, Monotonic>>,
    with_wildcards: RwLock<BTreeMap<Box<str>, Monotonic>>,
    clock: Clock,
}

impl RefusedFilters {
    pub fn new(clock: Clock) -> Self {
        RefusedFilters {
            has_any: AtomicBool::new(false),
            topics: RwLock::default(),
            with_wildcards: RwLock::default(),
            clock,
        }
    }

    /// Makes this node refuse published messages that match `filter`, until the time `until`.
    pub fn add(&self, filter: TopicFilter<'_>, until: Monotonic) {
        let list = if filter.has_wildcards() {
            &self.with_wildcards
        } else {
            &self.topics
        };
        let mut list = list.write();
        list.insert(filter.as_str().into(), until);
        self.has_any.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub fn matches_topic(&self, topic: TopicName<'_>) -> bool {
        self.has_any.load(Ordering::Relaxed) && self.matches_topic_slow_path(topic)
    }

    #[cold]
    fn matches_topic_slow_path(&self, topic: TopicName<'_>) -> bool {
        let now = self.clock.now().monotonic;
        let is_listed = self
            .topics
            .read()
            .get(topic.as_str())
            .is_some_and(|until| now < *until);
        let matches = |filter| {
            TopicFilter::new_bounded(filter, usize::MAX).is_ok_and(|filter| filter.matches(topic))
        };
        let filters = self.with_wildcards.read();
        is_listed
            || filters
                .iter()
                .any(|(filter, until)| now < *until && matches(filter))
    }

    /// Removes the topic filters whose entries have expired, because the node with the full queue has stopped
    /// announcing them.
    pub fn sweep(&self, now: Monotonic) {
        if self.has_any.load(Ordering::Relaxed) {
            let mut lists = [self.topics.write(), self.with_wildcards.write()];
            for list in &mut lists {
                list.retain(|_, until| now < *until);
            }
            let has_any = lists.iter().any(|list| !list.is_empty());
            self.has_any.store(has_any, Ordering::Relaxed);
        }
    }
}
