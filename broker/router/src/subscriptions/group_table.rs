//! Table of the shared subscriptions with members on this node.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use dunlin_session::SessionId;
use dunlin_topic::{Subscription, TopicName};
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use parking_lot::Mutex;

use super::groups::Group;
use super::strategy::ShareStrategy;
use super::subscriber::SessionTarget;
use super::uneven::GroupsToRebalance;
use crate::ports::LocalMembers;

/// All shared subscriptions with members on this node, by text and by number.
pub(crate) struct Groups {
    next_unique_id: AtomicU32,
    // Locked to look up, join or leave a shared subscription.
    groups: Mutex<GroupTables>,
    strategy: ShareStrategy,
    pub uneven: Arc<GroupsToRebalance>,
}

#[derive(Default)]
struct GroupTables {
    by_subscription: HashMap<Box<str>, Arc<Group>, RandomState>,
    by_number: HashMap<NonZeroU32, Arc<Group>, RandomState>,
}

impl Groups {
    pub fn new(strategy: ShareStrategy) -> Self {
        Groups {
            strategy,
            uneven: Arc::default(),
            next_unique_id: AtomicU32::new(1),
            groups: Mutex::default(),
        }
    }

    /// Returns the shared subscription `$share/name/filter`, or `None` if it has no members on this node.
    pub fn find(&self, subscription: &str) -> Option<Arc<Group>> {
        self.groups
            .lock()
            .by_subscription
            .get(subscription)
            .cloned()
    }

    /// Returns all shared subscriptions, ordered by number.
    pub fn all(&self) -> Vec<Arc<Group>> {
        let mut all = Vec::from_iter(self.groups.lock().by_number.values().cloned());
        all.sort_unstable_by_key(|group| group.number());
        all
    }

    /// Returns all shared subscriptions by their identifiers. Subscriptions with different filters can have the same
    /// identifier.
    pub(crate) fn by_identifier(&self) -> GroupsByIdentifier {
        let mut groups = GroupsByIdentifier::default();
        for group in self.all() {
            groups.0.entry(group.identifier()).or_default().push(group);
        }
        groups
    }

    /// Adds or replaces a member of the shared subscription `$share/name/filter`. Calls `on_first` under the lock if
    /// the subscription had no members before.
    pub fn join(
        &self,
        subscription: &str,
        target: SessionTarget,
        on_first: impl FnOnce(&Arc<Group>),
    ) {
        target.session.mark_as_group_member();
        let mut groups = self.groups.lock();
        if let Some(group) = groups.by_subscription.get(subscription) {
            return group.insert(target);
        }
        // The counter wraps to zero after 2^32 shared subscriptions. Zero isn't a valid number, so number 1 is then
        // used again.
        let number = NonZeroU32::new(self.next_unique_id.fetch_add(1, Ordering::Relaxed));
        let number = number.unwrap_or(NonZeroU32::MIN);
        let strategy = self.strategy;
        let group = Arc::new(Group::new(
            number,
            subscription,
            strategy,
            self.uneven.clone(),
        ));
        group.insert(target);
        groups
            .by_subscription
            .insert(subscription.into(), group.clone());
        groups.by_number.insert(group.number(), group.clone());
        on_first(&group);
    }

    /// Removes a member of a shared subscription. Calls `on_last` under the lock if it was the last member.
    pub fn leave(&self, subscription: &str, session: SessionId, on_last: impl FnOnce(&Arc<Group>)) {
        let mut groups = self.groups.lock();
        let Some(group) = groups.by_subscription.get(subscription).cloned() else {
            return;
        };
        group.remove(session);
        if group.availability() == LocalMembers::None {
            groups.by_subscription.remove(subscription);
            groups.by_number.remove(&group.number());
            on_last(&group);
        }
    }

    /// Puts a shared subscription back into the table after its last member has left, and calls `on_first` under the
    /// lock. Does nothing if the subscription was created again meanwhile. The subscription keeps its number, because
    /// queued deliveries refer to it. It has no members yet, so call [`Groups::join`] next.
    pub fn reopen(&self, group: &Arc<Group>, on_first: impl FnOnce()) {
        let mut groups = self.groups.lock();
        if !groups.by_subscription.contains_key(group.subscription()) {
            groups
                .by_subscription
                .insert(group.subscription().into(), group.clone());
            groups.by_number.insert(group.number(), group.clone());
            group.clear_rebalancing_request();
            on_first();
        }
    }

    /// Returns the shared subscription with this node-local ID ([`Group::number`], as found in `Delivery::group`), or
    /// `None` if its last member has left.
    pub fn get(&self, number: NonZeroU32) -> Option<Arc<Group>> {
        self.groups.lock().by_number.get(&number).cloned()
    }
}

/// The shared subscriptions of this node at one moment.
#[derive(Default)]
pub(crate) struct GroupsByIdentifier(HashMap<NonZeroU32, Vec<Arc<Group>>, RandomState>);

impl GroupsByIdentifier {
    /// Returns the shared subscription with this identifier whose filter matches the topic.
    pub(crate) fn find(&self, identifier: NonZeroU32, topic: &str) -> Option<&Arc<Group>> {
        let topic = TopicName::new_bounded(topic, usize::MAX).ok()?;
        self.0.get(&identifier)?.iter().find(|group| {
            let subscription = Subscription::new_bounded(group.subscription(), usize::MAX);
            subscription.is_ok_and(|subscription| subscription.filter.matches(topic))
        })
    }
}
