//! Choice of the member of a shared subscription that gets a message: one that may read it and has space for it.

use std::sync::Arc;

use dunlin_session::{Delivery, Message, SessionId};

use super::delivery_options::DeliveryOptions;
use crate::ports::{PluginTime, ReadDecision};
use crate::queues::outbox::Outbox;
use crate::router::Router;
use crate::sessions::access;
use crate::sessions::session::Session;
use crate::stored_originals::{ORIGINALS_QUEUE, may_keep_original};
use crate::subscriptions::groups::{Group, MAX_FALLBACK_MEMBERS};
use crate::subscriptions::subscriber::SessionTarget;

/// Offer of one message to the members of a shared subscription on this node.
pub(super) struct MemberChoice<'a> {
    pub group: &'a Group,
    pub message: &'a Message,
    pub is_from_node: bool,
    pub location: MessageLocation,
    pub router: &'a Router,
    /// Messages that belong to the entries in [`Outbox::stored`], while deliveries move to other members of a shared
    /// subscription.
    pub reassigned: &'a mut Vec<Message>,
    pub outbox: &'a mut Outbox,
    pub plugin_time: &'a mut PluginTime,
    pub slow_consumer: &'a mut Option<Arc<Session>>,
    /// Counter of the thread's work, which increases with each member whose permissions are checked.
    pub scanned: &'a mut usize,
    /// Whether a member whose queue is full may get the message beyond its limits.
    pub may_overflow: bool,
}

/// Place where a message is kept before a member gets it. If the message is on a disk, it stays there, and a clean
/// session only gets a [copy](crate::stored_originals).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessageLocation {
    /// The message is new, or only in memory.
    Memory,
    /// Another node had queued the message, and this node is about to record it.
    OtherNode,
    /// The message moves from another queue in this node's store.
    Store,
}

impl MessageLocation {
    pub fn of(router: &Router, delivery: &Delivery) -> Self {
        if router.originals.is_on_disk(delivery) {
            MessageLocation::Store
        } else {
            MessageLocation::Memory
        }
    }
}

/// Result of offering a message to members of a shared subscription.
pub(super) enum Choice {
    Accepted,
    /// No member that may read the message has accepted it.
    Full,
    /// No member may read the message. Contains one of the members that were checked.
    Denied(Option<Arc<Session>>),
}

impl MemberChoice<'_> {
    /// Queues the message for the member whose turn it is, or else for another one. `may_wait` returns whether offline
    /// members may get the message.
    #[inline]
    pub fn offer(&mut self, may_wait: impl Fn() -> bool) -> Choice {
        let group = self.group;
        let first = group.next_member(self.message).or_else(|| {
            let key = group.strategy().key(&self.message.parts())?;
            group.member_of_key(key, may_wait())
        });
        if let Some(member) = first
            && let Some(choice) = self.offer_to(&member, &may_wait)
        {
            return choice;
        }
        std::hint::cold_path();
        let others = group.fallback_members(may_wait());
        for member in &others {
            if let Some(choice) = self.offer_to(member, &may_wait) {
                return choice;
            }
        }
        Choice::Full
    }

    /// Queues the message for a member, or searches for another one if this member may not read it. Returns `None` if
    /// the next member should be tried.
    #[inline(always)]
    fn offer_to(&mut self, member: &SessionTarget, may_wait: impl Fn() -> bool) -> Option<Choice> {
        let (decision, delivery) = self.check(member)?;
        if matches!(decision, ReadDecision::Denied | ReadDecision::Undecided) {
            return Some(self.search(may_wait(), None));
        }
        self.queue(member, delivery).then_some(Choice::Accepted)
    }

    /// Queues the message for a member if it is known to have read permission and its queue has space. Returns whether
    /// the message was queued.
    pub fn hand_to(&mut self, member: &SessionTarget) -> bool {
        match self.check(member) {
            Some((ReadDecision::Allowed | ReadDecision::AllowedForNow, delivery)) => {
                self.queue(member, delivery)
            }
            _ => false,
        }
    }

    /// Searches all members for one that may read the message: connected members first, then offline ones if the
    /// message `may_wait`. `denied_by` is the member that had the message in its queue, but may not read it.
    #[cold]
    pub fn search(&mut self, may_wait: bool, denied_by: Option<SessionId>) -> Choice {
        let [mut connected, mut offline] = self.group.members_in_turn();
        connected.retain(|member| Some(member.session.id) != denied_by);
        offline.retain(|member| Some(member.session.id) != denied_by);
        match self.search_in(&connected, denied_by) {
            Choice::Denied(one) if may_wait => match self.search_in(&offline, None) {
                Choice::Denied(other) => Choice::Denied(one.or(other)),
                choice => choice,
            },
            choice => choice,
        }
    }

    /// Queues the message for the first of `members` that may read it. Otherwise, uses members whose permissions are
    /// unknown at the moment. These get the message in the order of their session IDs, starting after `denied_by`. Each
    /// passes the message on if it may not read it, so that the message visits all of them, but doesn't circulate.
    fn search_in(&mut self, members: &[SessionTarget], denied_by: Option<SessionId>) -> Choice {
        let mut undecided = Vec::new();
        let mut denied = None;
        let mut full = 0;
        *self.scanned += members.len();
        for member in members {
            match self.check(member) {
                Some((ReadDecision::Denied, _)) => denied = Some(member),
                Some((ReadDecision::Undecided, delivery)) => undecided.push((member, delivery)),
                Some((_, delivery)) => {
                    if self.queue(member, delivery) {
                        self.group.continue_round_robin_after(member.session.id);
                        return Choice::Accepted;
                    }
                    full += 1;
                    if full == MAX_FALLBACK_MEMBERS {
                        break;
                    }
                }
                None => {}
            }
        }
        undecided.retain(|(member, _)| Some(member.session.id) > denied_by);
        undecided.sort_by_key(|(member, _)| member.session.id);
        for (member, delivery) in undecided.into_iter().take(MAX_FALLBACK_MEMBERS) {
            if self.queue(member, delivery) {
                return Choice::Accepted;
            }
            full += 1;
        }
        if full > 0 {
            Choice::Full
        } else {
            Choice::Denied(denied.map(|member| member.session.clone()))
        }
    }

    /// Returns the delivery to a member and whether the member may read it, or `None` if its options exclude it.
    #[inline(always)]
    fn check(&mut self, member: &SessionTarget) -> Option<(ReadDecision, Delivery)> {
        let options = DeliveryOptions::new(member, self.message.into())?;
        let mut delivery = options.into_delivery(self.message.clone(), Some(self.group.number()));
        let decision = if access::needs_check(&member.session, delivery.unchecked) {
            access::check(&member.session, &mut delivery, self.plugin_time)
        } else {
            ReadDecision::Allowed
        };
        Some((decision, delivery))
    }

    #[inline]
    fn queue(&mut self, member: &SessionTarget, delivery: Delivery) -> bool {
        let session = &member.session;
        if session.is_congested() && !self.may_overflow && !self.has_space(session, &delivery) {
            return false;
        }
        let is_queued = if self.location == MessageLocation::Memory || session.is_stored() {
            self.push(session, delivery)
        } else {
            self.push_copy(session, delivery)
        };
        if session.is_congested() {
            self.group.set_may_be_full(true);
        }
        if session.is_stalled() || !access::is_connected(session) {
            self.group.mark_uneven();
        }
        is_queued
    }

    #[inline(always)]
    fn push(&mut self, session: &Arc<Session>, delivery: Delivery) -> bool {
        let queues = &self.router.queues;
        let outbox = &mut *self.outbox;
        outbox.offer(
            queues,
            session,
            delivery,
            self.is_from_node,
            self.slow_consumer,
        )
    }

    /// Queues a copy of a stored message for a clean session. If the QoS permits, the message itself (the original)
    /// stays on disk until the copy is delivered.
    #[cold]
    fn push_copy(&mut self, session: &Arc<Session>, mut delivery: Delivery) -> bool {
        let router = self.router;
        let message = self.message;
        let new_copy = || Message::new(message.parts(), &mut Vec::new());
        let copy = new_copy();
        let qos = delivery.qos;
        let reserved = self.outbox.reserved.len();
        // Until the move is committed, a crash returns the message to its previous queue.
        copy.hold_until_durable();
        delivery.message = copy.clone();
        let is_accepted = self.push(session, delivery);
        if self.outbox.reserved.len() > reserved && may_keep_original(message, qos) {
            let mut original = message.clone();
            if self.location == MessageLocation::Store {
                // The original needs an ID of its own: several shared subscriptions can copy one message, and only the
                // message ID distinguishes their entries.
                original = new_copy();
                self.reassigned.push(original.clone());
            }
            let queue = router.sessions.get_or_create_node_queue(ORIGINALS_QUEUE);
            let entry = router
                .originals
                .add(queue, self.group.identifier(), original, copy);
            self.outbox.stored.push(entry);
            // This wakes the balancer, which removes the original once the copy is delivered.
            self.group.mark_uneven();
        }
        is_accepted
    }

    #[cold]
    fn has_space(&self, session: &Session, delivery: &Delivery) -> bool {
        let capacity = &self.router.queues.capacity;
        let counters = &self.outbox.counters;
        let mut limits = capacity.limits_of(session);
        let qos = self.message.qos();
        if session.is_connected() && session.deferred().messages > 0 {
            return false;
        }
        if !session.is_connected() && capacity.may_defer(session, delivery.qos) {
            limits = limits.with_backlog();
        }
        if !session.lacks_space(1, &limits, None) {
            return true;
        }
        capacity.make_room(session, &limits, qos, delivery.memory_bytes(), counters)
    }
}
