//! Shared subscriptions (MQTT 5, section 4.8.2).

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::num::NonZeroU32;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use dunlin_session::{Message, MessageParts, SessionId};
use dunlin_topic::{Subscription, TopicName};
use parking_lot::Mutex;

use super::strategy::{ShareKey, ShareStrategy};
use super::subscriber::SessionTarget;
use super::uneven::GroupsToRebalance;
use crate::ports::{LocalMembers, MemberCounts};

/// Smallest key of a shared subscription in the topic index. Sessions and observers have smaller keys.
pub(crate) const FIRST_GROUP_KEY: u64 = 1 << 63;

/// Shared subscription: the sessions that subscribed to one filter with one share name.
pub struct Group {
    number: NonZeroU32,
    identifier: NonZeroU32,
    subscription: Box<str>,
    // Locked to add, remove and choose members, and when a member connects or disconnects.
    members: Mutex<Members>,
    /// Whether the queue of a member was congested recently, so that publishers must check for space.
    may_be_full: AtomicBool,
    strategy: ShareStrategy,
    /// Number of members in [`Members::connected`] that were stalled when they were last counted.
    stalled: AtomicU32,
    /// Whether this shared subscription is already in `uneven`, the set of subscriptions that the balancer must check
    /// for messages to move to idle members.
    is_uneven: AtomicBool,
    uneven: Arc<GroupsToRebalance>,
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

/// Returns the identifier by which queued messages name a shared subscription, also on disk and between nodes. It is a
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
pub(crate) const MAX_FALLBACK_MEMBERS: usize = 8;
/// Maximum number of stalled members that one message skips.
const MAX_SKIPPED_MEMBERS: usize = 32;

impl Group {
    /// Creates a shared subscription without members.
    pub(super) fn new(
        number: NonZeroU32,
        subscription: &str,
        strategy: ShareStrategy,
        uneven: Arc<GroupsToRebalance>,
    ) -> Self {
        Group {
            number,
            identifier: group_identifier(subscription),
            subscription: subscription.into(),
            members: Mutex::default(),
            may_be_full: AtomicBool::new(false),
            strategy,
            stalled: AtomicU32::new(0),
            is_uneven: AtomicBool::new(false),
            uneven,
        }
    }

    /// Adds or replaces a member.
    pub(super) fn insert(&self, member: SessionTarget) {
        let mut members = self.members.lock();
        members.remove(member.session.id);
        members.insert(member);
        self.request_rebalancing();
    }

    pub(super) fn remove(&self, session: SessionId) {
        self.members.lock().remove(session);
        self.request_rebalancing();
    }

    /// Returns a number that no other shared subscription has in this process.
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
        match (members.connected.members.len() + members.limited.members.len()) as u32 {
            0 if members.is_empty() => LocalMembers::None,
            0 => LocalMembers::Offline,
            connected => LocalMembers::Connected(MemberCounts {
                connected,
                ready: (members.connected.members.len() as u32)
                    .saturating_sub(self.stalled.load(Ordering::Relaxed)),
            }),
        }
    }

    /// Returns the number of connected members.
    pub(crate) fn counts(&self) -> MemberCounts {
        match self.availability() {
            LocalMembers::Connected(counts) => counts,
            _ => MemberCounts::default(),
        }
    }

    pub(crate) fn set_stalled_member_count(&self, members: usize) {
        self.stalled.store(members as u32, Ordering::Relaxed);
    }

    pub(crate) fn strategy(&self) -> ShareStrategy {
        self.strategy
    }

    /// Asks the balancer to check whether unsent messages should move to other members.
    #[inline]
    pub(crate) fn request_rebalancing(&self) {
        // All workers read the flag, so it is only written if it changes.
        if !self.is_uneven.load(Ordering::Relaxed) && !self.is_uneven.swap(true, Ordering::AcqRel) {
            self.uneven.add(self.number);
        }
    }

    /// Clears the flag that [`Group::request_rebalancing`] sets, so that its next call requests another check by the
    /// balancer. Call it before a check.
    pub(crate) fn clear_rebalancing_request(&self) {
        self.is_uneven.swap(false, Ordering::AcqRel);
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
    pub(crate) fn connected_and_offline_members(&self) -> [Vec<SessionTarget>; 2] {
        let members = self.members.lock();
        let connected = members.connected.iter_from_next();
        let connected = connected.chain(members.limited.iter_from_next());
        let offline = members.offline.iter_from_next();
        [connected.cloned().collect(), offline.cloned().collect()]
    }

    /// Returns at most `limit` members, connected or not.
    pub(crate) fn first_members(&self, limit: usize) -> Vec<SessionTarget> {
        let members = self.members.lock();
        let sets = members.member_sets_by_availability().into_iter();
        let all = sets.flat_map(|set| set.members.values());
        all.take(limit).cloned().collect()
    }

    /// Continues the round-robin order after a member that got a message out of turn.
    pub(crate) fn continue_round_robin_after(&self, session: SessionId) {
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
        let mut sets = members.member_sets_by_availability().into_iter();
        sets.find_map(|set| set.members.get(&session).cloned())
    }

    /// Updates the availability of a member after its client has connected or disconnected.
    pub(crate) fn update_member(&self, session: SessionId) {
        let mut members = self.members.lock();
        if let Some(member) = members.remove(session) {
            members.insert(member);
        }
        self.request_rebalancing();
    }

    /// Returns the [`group_identifier`], by which deliveries name this shared subscription.
    pub(crate) fn identifier(&self) -> NonZeroU32 {
        self.identifier
    }

    /// Returns whether the filter of this shared subscription matches a topic.
    pub(crate) fn matches(&self, topic: &str) -> bool {
        let Ok(topic) = TopicName::new_bounded(topic, usize::MAX) else {
            return false;
        };
        let subscription = Subscription::new_bounded(&self.subscription, usize::MAX);
        subscription.is_ok_and(|subscription| subscription.filter.matches(topic))
    }

    pub(crate) fn key(&self) -> u64 {
        FIRST_GROUP_KEY | u64::from(self.number.get())
    }

    /// Returns the connected member that should get a message. Members that may read only some topics of the filter are
    /// chosen only if no other member is connected.
    pub(crate) fn next_member(&self, message: &Message) -> Option<SessionTarget> {
        if self.strategy.is_sticky() {
            return self.sticky_member_for_hash(self.strategy.key(&message.parts())?, false);
        }
        let members = &mut *self.members.lock();
        let chosen = members.connected.advance_to_ready();
        chosen.or_else(|| members.limited.advance_to_ready())
    }

    /// Returns the member that a sticky strategy chooses for `key`, the hash of a topic or client ID. An offline member
    /// is only chosen if all members are offline and `may_wait` is set.
    pub(crate) fn sticky_member_for_hash(
        &self,
        key: ShareKey,
        may_wait: bool,
    ) -> Option<SessionTarget> {
        let members = self.members.lock();
        let offline = may_wait.then_some(&members.offline);
        let sets = [&members.connected, &members.limited]
            .into_iter()
            .chain(offline);
        let mut best = sets.filter_map(|set| {
            set.members
                .iter()
                .max_by_key(|(session, _)| key.score(session.get()))
        });
        best.next().map(|(_, member)| member.clone())
    }

    /// Returns the members whose queues must be checked for space for a message. With a sticky strategy, this is only
    /// the member for the message's topic or publisher. Otherwise, these are the [`Group::fallback_members`].
    pub(crate) fn candidates(
        &self,
        message: &MessageParts<'_>,
        may_wait: bool,
    ) -> Vec<SessionTarget> {
        match self.strategy.key(message) {
            Some(key) => Vec::from_iter(self.sticky_member_for_hash(key, may_wait)),
            None => self.fallback_members(may_wait),
        }
    }

    /// Returns whether the session of any member survives a restart of the process.
    pub(crate) fn is_stored(&self) -> bool {
        let members = self.members.lock();
        let sets = members.member_sets_by_availability().into_iter();
        let mut all = sets.flat_map(|set| set.members.values());
        all.any(|member| member.session.is_stored())
    }

    /// Returns the members to offer a message to if the one chosen by [`Group::next_member`] doesn't accept it, or none
    /// was chosen. These are connected members, or offline ones if no member is connected and the message `may_wait`
    /// for them. Returns at most `MAX_FALLBACK_MEMBERS` members, so that large groups with full queues stay cheap.
    pub(crate) fn fallback_members(&self, may_wait: bool) -> Vec<SessionTarget> {
        let members = &mut *self.members.lock();
        let connected = members.connected.iter_from_next();
        let connected = connected.chain(members.limited.iter_from_next());
        let mut others: Vec<_> = connected.take(MAX_FALLBACK_MEMBERS).cloned().collect();
        if others.is_empty() && may_wait {
            others.extend(
                members
                    .offline
                    .iter_from_next()
                    .take(MAX_FALLBACK_MEMBERS)
                    .cloned(),
            );
            others.sort_by_key(|member| member.flags.needs_access_check());
            members.offline.advance();
        }
        others
    }
}

impl Members {
    fn member_sets_by_availability(&self) -> [&RoundRobin; 3] {
        [&self.offline, &self.connected, &self.limited]
    }

    fn is_empty(&self) -> bool {
        let mut sets = self.member_sets_by_availability().into_iter();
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
        let all = self
            .members_after_last_chosen()
            .chain(self.members.range(..=self.last));
        all.map(|(_, member)| member)
    }

    fn members_after_last_chosen(&self) -> Range<'_, SessionId, SessionTarget> {
        let members_after_last_chosen = (Bound::Excluded(self.last), Bound::Unbounded);
        self.members.range(members_after_last_chosen)
    }

    /// Chooses the next member that isn't stalled, or the next member if none is found, and advances the round-robin
    /// order to it.
    fn advance_to_ready(&mut self) -> Option<SessionTarget> {
        let next = self.advance()?;
        if !next.session.is_stalled() {
            return Some(next);
        }
        let is_ready = |member: &&SessionTarget| !member.session.is_stalled();
        let ready = self
            .iter_from_next()
            .take(MAX_SKIPPED_MEMBERS)
            .find(is_ready)
            .cloned();
        let chosen = ready.unwrap_or(next);
        self.last = chosen.session.id;
        Some(chosen)
    }

    fn advance(&mut self) -> Option<SessionTarget> {
        let next = self.members_after_last_chosen().next();
        let (session, member) = next.or_else(|| self.members.first_key_value())?;
        let session = *session;
        let member = member.clone();
        self.last = session;
        Some(member)
    }
}
