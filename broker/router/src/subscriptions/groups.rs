//! Shared subscriptions (MQTT 5, section 4.8.2).

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::num::NonZeroU32;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use dunlin_session::SessionId;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use parking_lot::Mutex;

use super::subscriber::SessionTarget;
use crate::ports::LocalMembers;

/// Smallest key of a shared subscription in the topic index. Sessions and observers have smaller keys.
pub(crate) const FIRST_GROUP_KEY: u64 = 1 << 63;

/// Shared subscription: the sessions that subscribed to one filter with one share name.
pub struct Group {
    number: NonZeroU32,
    subscription: Box<str>,
    // Locked to add, remove and choose members, and when a member connects or disconnects.
    members: Mutex<Members>,
    /// Whether the queue of a member was congested recently, so that publishers must check for space.
    may_be_full: AtomicBool,
}

/// Members of a shared subscription, by availability. Separate sets keep the choice of a member fast.
#[derive(Default)]
struct Members {
    /// Connected members that may read all topics of the filter.
    connected: RoundRobin,
    /// Connected members whose access rules permit only some topics of the filter. Each message for such a member
    /// needs a permission check.
    limited: RoundRobin,
    offline: RoundRobin,
}

/// Set of members with round-robin selection.
#[derive(Default)]
struct RoundRobin {
    members: BTreeMap<SessionId, SessionTarget>,
    /// Member that was chosen last.
    last: SessionId,
}

/// Returns the Subscription Identifier by which cluster nodes name a shared subscription in queued messages. It is a
/// hash of the text `$share/name/filter`, so all nodes compute the same one. Two shared subscriptions that match the
/// same topic collide with a probability below one in 200 million.
pub fn group_identifier(subscription: &str) -> NonZeroU32 {
    const MAX_IDENTIFIER: u32 = 268_435_455;
    // Identifier 1 is reserved for `Recipients::Unshared`.
    const MIN_IDENTIFIER: NonZeroU32 = NonZeroU32::MIN.saturating_add(1);
    NonZeroU32::new(crc32fast::hash(subscription.as_bytes()) & MAX_IDENTIFIER)
        .map_or(MIN_IDENTIFIER, |number| number.max(MIN_IDENTIFIER))
}

/// Maximum number of further members that are offered a message if the first chosen one doesn't accept it.
pub(crate) const MAX_TRIES: usize = 8;

impl Group {
    /// Returns the number that identifies this shared subscription in deliveries.
    pub fn number(&self) -> NonZeroU32 {
        self.number
    }

    /// Returns the subscription as text: `$share/name/filter`.
    pub fn subscription(&self) -> &str {
        &self.subscription
    }

    /// Returns whether the shared subscription has members, and whether one of them is connected.
    pub(crate) fn availability(&self) -> LocalMembers {
        let members = self.members.lock();
        if members.is_empty() {
            LocalMembers::None
        } else if members.connected.members.is_empty() && members.limited.members.is_empty() {
            LocalMembers::Offline
        } else {
            LocalMembers::Connected
        }
    }

    /// Returns whether the queues of all members may be full. Doesn't lock the members.
    #[inline]
    pub(crate) fn may_be_full(&self) -> bool {
        self.may_be_full.load(Ordering::Relaxed)
    }

    pub(crate) fn set_may_be_full(&self, may_be_full: bool) {
        // All workers read the flag, so it is only written if it changes.
        if self.may_be_full() != may_be_full {
            self.may_be_full.store(may_be_full, Ordering::Relaxed);
        }
    }

    /// Returns all connected and all offline members, each in the order of their turns. Doesn't change the order.
    pub(crate) fn members_in_turn(&self) -> [Vec<SessionTarget>; 2] {
        let members = self.members.lock();
        let connected = members.connected.iter_from_next();
        let connected = connected.chain(members.limited.iter_from_next());
        let offline = members.offline.iter_from_next();
        [connected.cloned().collect(), offline.cloned().collect()]
    }

    /// Continues the round-robin order after a member that got a message out of turn.
    pub(crate) fn end_turn(&self, session: SessionId) {
        let members = &mut *self.members.lock();
        for set in [
            &mut members.connected,
            &mut members.limited,
            &mut members.offline,
        ] {
            if set.members.contains_key(&session) {
                set.last = session;
            }
        }
    }

    pub(crate) fn member(&self, session: SessionId) -> Option<SessionTarget> {
        let members = self.members.lock();
        let mut sets = members.sets().into_iter();
        sets.find_map(|set| set.members.get(&session).cloned())
    }

    /// Updates the availability of a member after its client has connected or disconnected.
    pub(crate) fn update_member(&self, session: SessionId) {
        let mut members = self.members.lock();
        if let Some(member) = members.remove(session) {
            members.insert(member);
        }
    }

    pub(crate) fn identifier(&self) -> NonZeroU32 {
        group_identifier(&self.subscription)
    }

    pub(crate) fn key(&self) -> u64 {
        FIRST_GROUP_KEY | u64::from(self.number.get())
    }

    /// Returns the next connected member in round-robin order. Members that may read only some topics of the filter are
    /// chosen only if no other member is connected.
    pub(crate) fn next_member(&self) -> Option<SessionTarget> {
        let members = &mut *self.members.lock();
        let chosen = members.connected.advance();
        chosen.or_else(|| members.limited.advance())
    }

    /// Returns whether the session of any member survives a restart of the process.
    pub(crate) fn is_stored(&self) -> bool {
        let members = self.members.lock();
        let sets = members.sets().into_iter();
        let mut all = sets.flat_map(|set| set.members.values());
        all.any(|member| member.session.is_stored())
    }

    /// Returns the members to offer a message to if the one chosen by [`Group::next_member`] doesn't accept it, or none
    /// was chosen. These are connected members, or offline ones if no member is connected and the message `may_wait`
    /// for them. Returns at most `MAX_TRIES` members, so that large groups with full queues stay cheap.
    pub(crate) fn fallback_members(&self, may_wait: bool) -> Vec<SessionTarget> {
        let members = &mut *self.members.lock();
        let connected = members.connected.iter_from_next();
        let connected = connected.chain(members.limited.iter_from_next());
        let mut others: Vec<_> = connected.take(MAX_TRIES).cloned().collect();
        if others.is_empty() && may_wait {
            others.extend(members.offline.iter_from_next().take(MAX_TRIES).cloned());
            others.sort_by_key(|member| member.flags.needs_access_check());
            members.offline.advance();
        }
        others
    }
}

impl Members {
    fn sets(&self) -> [&RoundRobin; 3] {
        [&self.offline, &self.connected, &self.limited]
    }

    fn is_empty(&self) -> bool {
        let mut sets = self.sets().into_iter();
        sets.all(|set| set.members.is_empty())
    }

    fn insert(&mut self, member: SessionTarget) {
        let set = match (
            member.session.is_connected(),
            member.flags.needs_access_check(),
        ) {
            (false, _) => &mut self.offline,
            (true, true) => &mut self.limited,
            (true, false) => &mut self.connected,
        };
        set.members.insert(member.session.id, member);
    }

    fn remove(&mut self, session: SessionId) -> Option<SessionTarget> {
        let sets = [&mut self.offline, &mut self.connected, &mut self.limited];
        let mut sets = sets.into_iter();
        sets.find_map(|set| set.members.remove(&session))
    }
}

impl RoundRobin {
    /// Returns all members in round-robin order, starting after the one chosen last.
    fn iter_from_next(&self) -> impl Iterator<Item = &SessionTarget> {
        let all = self.after_last().chain(self.members.range(..=self.last));
        all.map(|(_, member)| member)
    }

    fn after_last(&self) -> Range<'_, SessionId, SessionTarget> {
        let after_last = (Bound::Excluded(self.last), Bound::Unbounded);
        self.members.range(after_last)
    }

    fn advance(&mut self) -> Option<SessionTarget> {
        let next = self.after_last().next();
        let (session, member) = next.or_else(|| self.members.first_key_value())?;
        let (session, member) = (*session, member.clone());
        self.last = session;
        Some(member)
    }
}

/// All shared subscriptions with members on this node, by text and by number.
pub(crate) struct Groups {
    next_number: AtomicU32,
    // Locked to look up, join or leave a shared subscription.
    groups: Mutex<GroupTables>,
}

#[derive(Default)]
struct GroupTables {
    by_subscription: HashMap<Box<str>, Arc<Group>, RandomState>,
    by_number: HashMap<NonZeroU32, Arc<Group>, RandomState>,
}

impl Groups {
    pub fn new() -> Self {
        Groups {
            next_number: AtomicU32::new(1),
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

    /// Adds or replaces a member of the shared subscription `$share/name/filter`. Calls `on_first` under the lock if
    /// the subscription had no members before.
    pub fn join(
        &self,
        subscription: &str,
        target: SessionTarget,
        on_first: impl FnOnce(&Arc<Group>),
    ) {
        let mut groups = self.groups.lock();
        if let Some(group) = groups.by_subscription.get(subscription) {
            let mut members = group.members.lock();
            members.remove(target.session.id);
            members.insert(target);
            return;
        }
        let group = self.create(subscription, target);
        groups
            .by_subscription
            .insert(subscription.into(), group.clone());
        groups.by_number.insert(group.number, group.clone());
        on_first(&group);
    }

    /// Removes a member of a shared subscription. Calls `on_last` under the lock if it was the last member.
    pub fn leave(&self, subscription: &str, session: SessionId, on_last: impl FnOnce(&Arc<Group>)) {
        let mut groups = self.groups.lock();
        let Some(group) = groups.by_subscription.get(subscription).cloned() else {
            return;
        };
        let mut members = group.members.lock();
        members.remove(session);
        if members.is_empty() {
            groups.by_subscription.remove(subscription);
            groups.by_number.remove(&group.number);
            on_last(&group);
        }
    }

    /// Brings back a shared subscription whose last member has left, unless it was created again. Queued deliveries refer
    /// to its number. Calls `on_first` like [`Groups::join`], which must follow.
    pub fn reopen(&self, group: &Arc<Group>, on_first: impl FnOnce()) {
        let mut groups = self.groups.lock();
        if !groups.by_subscription.contains_key(group.subscription()) {
            groups
                .by_subscription
                .insert(group.subscription().into(), group.clone());
            groups.by_number.insert(group.number, group.clone());
            on_first();
        }
    }

    /// Returns the shared subscription with a number that was stored in a delivery, or `None` if its last member has
    /// left.
    pub fn get(&self, number: NonZeroU32) -> Option<Arc<Group>> {
        self.groups.lock().by_number.get(&number).cloned()
    }

    fn create(&self, subscription: &str, first: SessionTarget) -> Arc<Group> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let mut members = Members::default();
        members.insert(first);
        Arc::new(Group {
            // The counter wraps to zero after 2^32 shared subscriptions. Zero isn't a valid number, so number 1 is then
            // used again.
            number: NonZeroU32::new(number).unwrap_or(NonZeroU32::MIN),
            subscription: subscription.into(),
            members: Mutex::new(members),
            may_be_full: AtomicBool::new(false),
        })
    }
}
