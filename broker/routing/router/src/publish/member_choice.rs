//! Choice of the member of a shared subscription that gets a message: one that may read it and has space for it.

use std::sync::Arc;

use dunlin_session::{Delivery, Message, SessionId};

use super::delivery_options::DeliveryOptions;
use crate::ports::{PluginTime, ReadDecision};
use crate::queues::outbox::Outbox;
use crate::router::Router;
use crate::sessions::access;
use crate::sessions::session::Session;
use crate::stored_originals::{SHARED_MESSAGES_ON_DISK_QUEUE_ID, may_keep_original};
use crate::subscriptions::groups::{Group, MAX_FALLBACK_MEMBERS};
use crate::subscriptions::subscriber::SessionTarget;

/// Offer of one message to the members of a shared subscription on this node.
pub(super) struct MemberChoice<'a> {
    pub group: &'a Group,
    pub message: &'a Message,
    pub is_from_node: bool,
    pub location: MessageLocation,
    pub router: &'a Router,
    /// Messages that are being moved to other members of shared subscriptions and aren't recorded in the store yet.
    /// `reassigned[i]` is the message of the new queue entry with index `i` in [`Outbox::stored`].
    pub reassigned: &'a mut Vec<Message>,
    pub outbox: &'a mut Outbox,
    pub plugin_time: &'a mut PluginTime,
    pub slow_consumer: &'a mut Option<Arc<Session>>,
    /// Number of subscriptions that the thread has examined since its last flush, which decides when it yields to other
    /// connections. Each member whose permissions are checked adds one.
    pub scanned: &'a mut usize,
    /// Whether a member whose queue is full may get the message beyond its limits.
    pub may_overflow: bool,
}

/// Place where a message is kept before it is offered to a member of a shared subscription. A clean session isn't
/// stored, so if the message is on a disk, such a member only gets a [copy](crate::stored_originals), and the message
/// stays on disk to survive a crash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessageLocation {
    /// The message isn't on any disk: it was just published, or it comes from a queue that is only in memory.
    Memory,
    /// The message is in another node's queue for this node, and is about to be written to this node's store.
    OtherNode,
    /// The message is on this node's disk, in the queue from which it now moves to a member of the shared subscription.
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
    /// Queues the message for the member of the shared subscription whose turn it is, or else for another member.
    /// `may_wait` returns whether the message may wait in the queue of an offline member.
    #[inline]
    pub fn offer_message_to_members(&mut self, may_wait: impl Fn() -> bool) -> Choice {
        let group = self.group;
        let first = group.next_member(self.message).or_else(|| {
            let key = group.strategy().key(&self.message.parts())?;
            group.sticky_member_for_hash(key, may_wait())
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

    /// Offers the message to `member`. If `member` isn't known to have read permission, searches all members and
    /// returns the result of that search. Returns `None` if `member`'s queue is full or its No Local option excludes
    /// the message; the caller then tries its next candidate.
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
        let [mut connected, mut offline] = self.group.connected_and_offline_members();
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

    /// Queues the message for the first of `members` that has read permission and space.
    ///
    /// If there is none, queues it for a member whose permission can't be checked now. If that member turns out to lack
    /// permission on delivery, this search runs again with the member as `denied_by`. Only unchecked members with a
    /// higher session ID are then tried, so the message visits each at most once.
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

    /// Builds the delivery of the message for `member`, and checks the member's read permission. Returns `None` if the
    /// member's subscription options, such as No Local, exclude the message.
    #[inline(always)]
    fn check(&mut self, member: &SessionTarget) -> Option<(ReadDecision, Delivery)> {
        let options = DeliveryOptions::new(member, self.message.into())?;
        let mut delivery =
            options.into_delivery(self.message.clone(), Some(self.group.identifier()));
        let decision = if access::needs_read_permission_check(&member.session, delivery.unchecked) {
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
            self.group.request_rebalancing();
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
                // The message that stays on disk (the original) is recorded as a new message, so that it gets its own
                // ID. Several shared subscriptions can keep the same message on disk, and only the message ID
                // distinguishes their queue entries.
                original = new_copy();
                self.reassigned.push(original.clone());
            }
            let queue = router
                .sessions
                .get_or_create_node_queue(SHARED_MESSAGES_ON_DISK_QUEUE_ID);
            let entry = router
                .originals
                .add(queue, self.group.identifier(), original, copy);
            self.outbox.stored.push(entry);
            // Requesting a check wakes the balancer task, which also deletes the message from disk once the clean
            // session has delivered its copy.
            self.group.request_rebalancing();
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
        if !session.is_connected() && capacity.may_store_in_disk_backlog(session, delivery.qos) {
            limits = limits.with_backlog();
        }
        if !session.lacks_space(1, &limits, None) {
            return true;
        }
        capacity.make_room(session, &limits, qos, delivery.memory_bytes(), counters)
    }
}
