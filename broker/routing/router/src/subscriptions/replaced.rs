//! Shared subscriptions whose members get their messages from a declared queue of the same name.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use dunlin_topic::{SubscriptionBuf, TopicName};

/// Topic filters of the declared queues, by name.
pub type QueueFilters = BTreeMap<Box<str>, Vec<SubscriptionBuf>>;

#[derive(Default)]
pub(crate) struct ReplacedGroups {
    filters: ArcSwap<QueueFilters>,
    has_any: AtomicBool,
}

impl ReplacedGroups {
    pub fn set(&self, filters: QueueFilters) {
        let has_any = !filters.is_empty();
        self.filters.store(filters.into());
        self.has_any.store(has_any, Ordering::Release);
    }

    /// Returns whether a declared queue called `name` exists and subscribes to `topic`. The members of the shared
    /// subscription `$share/name/filter` then get such messages from that queue, not through the shared subscription.
    #[inline]
    pub fn is_served_by_declared_queue(&self, subscription: &str, topic: TopicName<'_>) -> bool {
        self.has_any.load(Ordering::Acquire)
            && self.is_served_by_declared_queue_slow_path(subscription, topic)
    }

    fn is_served_by_declared_queue_slow_path(
        &self,
        subscription: &str,
        topic: TopicName<'_>,
    ) -> bool {
        let all = self.filters.load();
        let filters = subscription
            .split('/')
            .nth(1)
            .and_then(|name| all.get(name));
        filters
            .into_iter()
            .flatten()
            .any(|subscription| subscription.as_subscription().filter.matches(topic))
    }
}
