//! Backlogs of ended sessions, whose messages from shared subscriptions go to other members.
//!
//! The store keeps such a session as an expired one until its backlog is empty. After a crash, the session is therefore
//! restored and ended again, unless its client has a new persistent session on this node.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_session::{Delivery, SessionId};
use dunlin_time::Monotonic;
use dunlin_topic::{LEVELS_CEILING, Subscription, TopicName};
use parking_lot::Mutex;

use crate::subscriptions::groups::Group;

/// Orphaned backlog: an ended session whose stored messages must still go to other members of its shared subscriptions.
#[derive(Clone)]
pub struct OrphanedBacklog {
    pub session: SessionId,
    pub ended_at: Monotonic,
    /// Shared subscriptions that the session has left.
    pub(crate) groups: Vec<Arc<Group>>,
    /// Whether the session continues on another node, which has all messages except those of `groups`.
    pub(crate) is_copy: bool,
    pub(crate) _guard: OrphanGuard,
}

/// Makes [`OrphanedBacklogs::has_unfinished`] return `true` until it is dropped.
#[derive(Clone, Default)]
pub(crate) struct OrphanGuard(Arc<()>);

/// Backlogs of ended sessions whose messages must still go to other members of shared subscriptions. The store
/// processes them in round-robin order.
#[derive(Default)]
pub(crate) struct OrphanedBacklogs {
    // Bounded by the stored sessions with backlogs. No other lock is taken while it is held.
    waiting: Mutex<VecDeque<OrphanedBacklog>>,
    /// Original of all guards. `waiting` alone would miss the backlog on which the store is working.
    guard: OrphanGuard,
}

impl OrphanedBacklogs {
    pub fn add(&self, backlog: OrphanedBacklog) {
        self.waiting.lock().push_back(backlog);
    }

    pub fn take_next(&self) -> Option<OrphanedBacklog> {
        self.waiting.lock().pop_front()
    }

    pub fn guard(&self) -> OrphanGuard {
        self.guard.clone()
    }

    /// Returns whether any [`OrphanGuard`] exists.
    pub fn has_unfinished(&self) -> bool {
        Arc::strong_count(&self.guard.0) > 1
    }
}

/// Returns the number of the first of these shared subscriptions that matches a topic.
pub(crate) fn matching_group(groups: &[Arc<Group>], topic: &str) -> Option<NonZeroU32> {
    let topic = TopicName::new_bounded(topic, usize::MAX).ok()?;
    let matches = |group: &&Arc<Group>| {
        Subscription::new_bounded(group.subscription(), LEVELS_CEILING)
            .is_ok_and(|subscription| subscription.filter.matches(topic))
    };
    groups.iter().find(matches).map(|group| group.number())
}

/// Returns whether a stored delivery belongs to one of these shared subscriptions.
pub(crate) fn is_for_groups(delivery: &Delivery, groups: &[Arc<Group>]) -> bool {
    delivery.group.is_some() && matching_group(groups, delivery.message.topic()).is_some()
}
