//! Table of the shared subscriptions with members on this node.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use dunlin_session::SessionId;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use parking_lot::Mutex;

use super::groups::Group;
use super::strategy::ShareStrategy;
use super::subscriber::SessionTarget;
use super::uneven::GroupsToRebalance;
use crate::ports::LocalMembers;

/// All shared subscriptions with members on this node, by text, number and identifier.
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
    /// Subscriptions with different filters can have the same identifier.
    by_identifier: HashMap<NonZeroU32, Vec<Arc<Group>>, RandomState>,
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

    /// Returns the shared subscription with this identifier whose filter matches the topic.
    pub fn find_by_identifier(&self, identifier: NonZeroU32, topic: &str) -> Option<Arc<Group>> {
        let groups = self.groups.lock();
        let candidates = groups.by_identifier.get(&identifier)?;
        candidates
            .iter()
            .find(|group| group.matches(topic))
            .cloned()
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
        groups.insert(&group);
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
            groups.remove(&group);
            on_last(&group);
        }
    }

    /// Returns the shared subscription with this [`Group::number`], or `None` if its last member has left.
    pub fn get(&self, number: NonZeroU32) -> Option<Arc<Group>> {
        self.groups.lock().by_number.get(&number).cloned()
    }
}

impl GroupTables {
    fn insert(&mut self, group: &Arc<Group>) {
        self.by_subscription
            .insert(group.subscription().into(), group.clone());
        self.by_number.insert(group.number(), group.clone());
        let candidates = self.by_identifier.entry(group.identifier()).or_default();
        candidates.push(group.clone());
    }

    fn remove(&mut self, group: &Arc<Group>) {
        self.by_subscription.remove(group.subscription());
        self.by_number.remove(&group.number());
        if let Some(candidates) = self.by_identifier.get_mut(&group.identifier()) {
            candidates.retain(|other| !Arc::ptr_eq(other, group));
            if candidates.is_empty() {
                self.by_identifier.remove(&group.identifier());
            }
        }
    }
}
