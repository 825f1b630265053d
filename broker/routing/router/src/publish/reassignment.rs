//! Moves messages from one member of a shared subscription to another. The store gets the addition and the removal in
//! one record.

use std::borrow::Cow;
use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_journal::{Change, EntryKey, RetainedChange};
use dunlin_metrics::Counter;
use dunlin_session::{Delivery, Message};
use dunlin_topic::TopicName;

use super::fan_out::FanOut;
use super::member_choice::{Choice, MessageLocation};
use super::shared::{GroupOutcome, has_available_remote_member, has_members, has_remote_member};
use crate::ports::{LocalMembers, PlanRequest, ShareOutcome, Urgency};
use crate::publication::Published;
use crate::router::Router;
use crate::sessions::access::SessionAccess;
use crate::sessions::session::Session;
use crate::stored_originals::SharedMessageOnDisk;
use crate::subscriptions::delivery_group::{group_of, possible_groups};
use crate::subscriptions::groups::Group;
use crate::subscriptions::subscriber::SessionTarget;

/// Result of offering a stored message to the members of a shared subscription.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    Placed,
    /// A member could take the message, but has no room now.
    Full,
    /// The shared subscription has no member that may get the message.
    NoMember,
}

impl FanOut {
    /// Passes a delivery of a shared subscription to another member, because the client of `session` may not read it.
    /// The store records this together with the removal from the session's queue.
    pub fn reassign_denied_shared_delivery(
        &mut self,
        router: &Router,
        session: &Session,
        delivery: &Delivery,
    ) {
        if let Some(permissions) = SessionAccess::of(session) {
            permissions.clear_cache();
        }
        let group = local_group_of(router, delivery).or_else(|| {
            let groups = router.subscriptions.groups_of(session);
            possible_groups(delivery, &groups).next().cloned()
        });
        let location = MessageLocation::of(router, delivery);
        if let Some(group) = group {
            let message = &delivery.message;
            let published = &mut Published::default();
            let may_wait = !has_available_remote_member(router, &group);
            let mut members =
                self.prepare_offer_to_members(router, &group, message, false, published);
            members.location = location;
            let choice = match members.search(may_wait, Some(session.id)) {
                // The denying member is removed from the result, so that `count_and_report_member_choice` doesn't
                // report the denial. The caller of this function already does.
                Choice::Denied(_) => Choice::Denied(None),
                choice => choice,
            };
            let outcome =
                self.count_and_report_member_choice(router, &group, message, choice, published);
            if outcome != GroupOutcome::Done {
                self.send_to_remote_member(router, group, message, location);
            }
            self.remember_message_of_new_entries(message);
        }
        let dequeued = delivery.stored.then(|| Change::Dequeued {
            session: session.id,
            entry: EntryKey::from_delivery(delivery),
        });
        let original = router.originals.take_original_of(delivery);
        self.record_reassigned(
            router,
            dequeued.or(original.map(SharedMessageOnDisk::into_removal)),
        );
        self.reassign_unqueued_shared_messages(router);
    }

    /// Redistributes the queue of a session that has ended. Messages from shared subscriptions go to other members
    /// [MQTT-4.8.2-4]. The store records this together with `removal`. Other messages are dropped.
    /// `left_groups` contains the shared subscriptions that the session was a member of.
    pub fn redistribute(
        &mut self,
        router: &Router,
        deliveries: impl IntoIterator<Item = Delivery>,
        left_groups: &[Arc<Group>],
        removal: Vec<Change<'static>>,
    ) {
        let removals = self.reassign(router, deliveries, left_groups);
        self.record_reassigned(router, removal.into_iter().chain(removals));
        self.reassign_unqueued_shared_messages(router);
    }

    /// Like [`FanOut::redistribute`], for a session that continues on another node. Messages of `left_groups` go to other
    /// nodes if possible, because the members on this node may be about to move too. The other messages aren't counted
    /// as dropped, because the other node has them.
    pub fn redistribute_copy(
        &mut self,
        router: &Router,
        deliveries: Vec<Delivery>,
        left_groups: &[Arc<Group>],
        removal: Vec<Change<'static>>,
    ) {
        let mut for_local_members = Vec::new();
        for delivery in deliveries {
            let Some(group) = group_of(&delivery, left_groups) else {
                continue;
            };
            if has_remote_member(router, group) {
                let location = MessageLocation::of(router, &delivery);
                self.send_to_remote_member(router, group.clone(), &delivery.message, location);
                self.remember_message_of_new_entries(&delivery.message);
            } else {
                for_local_members.push(delivery);
            }
        }
        self.redistribute(router, for_local_members, left_groups, removal);
    }

    /// Moves a delivery from its current member to `member`, or to a member on another node if that is `None`. Returns
    /// `false` if the delivery must stay. Call [`FanOut::record_reassigned`] and
    /// [`FanOut::reassign_unqueued_shared_messages`] afterwards.
    pub fn move_delivery_to_member(
        &mut self,
        router: &Router,
        group: &Arc<Group>,
        delivery: &Delivery,
        member: Option<&SessionTarget>,
    ) -> bool {
        let message = &delivery.message;
        let published = &mut Published::default();
        let location = MessageLocation::of(router, delivery);
        let is_moved = match member {
            Some(member) => {
                let mut members =
                    self.prepare_offer_to_members(router, group, message, false, published);
                members.location = location;
                members.hand_to(member)
            }
            None if location == MessageLocation::Store => {
                self.queue_for_remote_member(router, group.identifier(), message, true)
                    == Placement::Placed
            }
            None => {
                self.for_remote_members
                    .push((group.clone(), message.clone()));
                true
            }
        };
        self.remember_message_of_new_entries(message);
        is_moved
    }

    /// Queues a stored message for a member of the shared subscription with this identifier, on any node. `local`
    /// contains the members on this node. [`FanOut::record_reassigned`] must follow.
    pub(crate) fn queue_stored_message_for_any_member(
        &mut self,
        router: &Router,
        identifier: NonZeroU32,
        local: Option<&Arc<Group>>,
        message: &Message,
    ) -> Placement {
        let mut placement = Placement::NoMember;
        if let Some(group) = local {
            let published = &mut Published::default();
            let mut members =
                self.prepare_offer_to_members(router, group, message, false, published);
            members.location = MessageLocation::Store;
            let choice =
                members.offer_message_to_members(|| !has_available_remote_member(router, group));
            placement = match choice {
                Choice::Accepted => Placement::Placed,
                Choice::Full if has_members(router, group) => Placement::Full,
                Choice::Full | Choice::Denied(_) => Placement::NoMember,
            };
        }
        if placement != Placement::Placed {
            match self.queue_for_remote_member(router, identifier, message, false) {
                Placement::NoMember => {}
                remote => placement = remote,
            }
        }
        self.remember_message_of_new_entries(message);
        placement
    }

    /// Finds new members for the shared subscription messages that couldn't be queued: those whose chosen member's
    /// session ended while the store recorded the delivery (`to_reassign`), and those that no member on this node
    /// accepted (`for_remote_members`).
    #[inline]
    pub fn reassign_unqueued_shared_messages(&mut self, router: &Router) {
        if !(self.to_reassign.is_empty() && self.for_remote_members.is_empty()) {
            self.reassign_all(router);
        }
    }

    #[cold]
    fn reassign_all(&mut self, router: &Router) {
        while !self.to_reassign.is_empty() {
            let to_reassign = std::mem::take(&mut self.to_reassign);
            let removals = self.reassign(router, to_reassign, &[]);
            self.record_reassigned(router, removals);
        }
        for (group, message) in std::mem::take(&mut self.for_remote_members) {
            let outcome = match &mut self.forwarder {
                Some(forwarder) => {
                    forwarder.forward_to_group(&message.parts(), group.subscription())
                }
                None => ShareOutcome::NoMembers,
            };
            match outcome {
                ShareOutcome::Sent => {}
                ShareOutcome::Queue(offline) => {
                    let mut published = Published::default();
                    self.queue_and_record_for_node(router, &message, offline, &mut published);
                }
                ShareOutcome::NoMembers => {
                    self.outbox.counters.add(Counter::DroppedSessionEnded, 1);
                }
            }
        }
    }

    /// Offers deliveries from shared subscriptions to other members. `left_groups` contains shared subscriptions that
    /// the router may no longer know, because their last local member may have left.
    ///
    /// For a delivery to a clean session, the message may have been kept on disk as a [stored
    /// original](crate::stored_originals). Returns the changes that delete such messages from the store once they have
    /// a new member or are dropped.
    fn reassign(
        &mut self,
        router: &Router,
        deliveries: impl IntoIterator<Item = Delivery>,
        left_groups: &[Arc<Group>],
    ) -> Vec<Change<'static>> {
        let mut dropped = 0;
        let is_from_node = self.is_for_peers;
        let mut removals = Vec::new();
        let mut unplaced = Vec::new();
        for delivery in deliveries {
            let message = &delivery.message;
            let find_left = || possible_groups(&delivery, left_groups).next().cloned();
            let group = local_group_of(router, &delivery).or_else(find_left);
            if let Some(original) = router.originals.take_original_of(&delivery) {
                let is_finished = match &group {
                    Some(group) if !has_members(router, group) => {
                        dropped += 1;
                        true
                    }
                    Some(group) => {
                        self.queue_stored_message_for_any_member(
                            router,
                            group.identifier(),
                            Some(group),
                            message,
                        ) == Placement::Placed
                    }
                    None => false,
                };
                if is_finished {
                    removals.push(original.into_removal());
                } else {
                    unplaced.push(original);
                }
                continue;
            }
            let location = MessageLocation::of(router, &delivery);
            let published = &mut Published::default();
            if let Some(group) = group {
                let outcome =
                    self.queue_to_group(router, &group, message, is_from_node, location, published);
                if outcome != GroupOutcome::Done {
                    self.send_to_remote_member(router, group, message, location);
                } else if published.matched == published.full {
                    dropped += 1;
                }
            } else {
                // The last local member may have left just after it was chosen for the message.
                let is_queued = delivery.group.is_some_and(|identifier| {
                    self.queue_for_remote_member(router, identifier, message, false)
                        == Placement::Placed
                });
                dropped += u64::from(!is_queued);
            }
            self.remember_message_of_new_entries(message);
        }
        if !unplaced.is_empty() {
            // Each message goes to the front of the queue, so the reversal keeps their order.
            for original in unplaced.into_iter().rev() {
                original.requeue();
            }
            router.subscriptions.groups.uneven.added.notify_one();
        }
        self.outbox
            .counters
            .add(Counter::DroppedSessionEnded, dropped);
        removals
    }

    /// Passes a message that can't stay on this node to a member on another one, through a queue if it is stored.
    fn send_to_remote_member(
        &mut self,
        router: &Router,
        group: Arc<Group>,
        message: &Message,
        location: MessageLocation,
    ) {
        if location != MessageLocation::Memory {
            let placement =
                self.queue_for_remote_member(router, group.identifier(), message, false);
            if placement == Placement::Placed {
                return;
            }
        }
        self.for_remote_members.push((group, message.clone()));
    }

    /// Puts a message into this node's queue for another node that has members of a shared subscription. Unlike a
    /// direct send, this lets the store record the new queue entry atomically with the removal from the previous
    /// member's queue.
    fn queue_for_remote_member(
        &mut self,
        router: &Router,
        identifier: NonZeroU32,
        message: &Message,
        must_stay_stored: bool,
    ) -> Placement {
        let topic = TopicName::new_bounded(message.topic(), usize::MAX);
        let (Some(forwarder), Ok(topic)) = (&mut self.forwarder, topic) else {
            return Placement::NoMember;
        };
        let plan = forwarder.plan(PlanRequest {
            topic,
            message: &message.parts(),
            is_recorded: true,
            must_stay_stored,
            group: Some(identifier),
            local_members: &|_| LocalMembers::None,
            strategy: router.settings().share_strategy,
            is_preview: false,
        });
        let Some(queue) = plan
            .destinations_to_queue_for()
            .next()
            .filter(|_| message.qos() != Qos::AtMostOnce)
        else {
            return Placement::NoMember;
        };
        let mut published = Published::default();
        self.queue_for_nodes(router, message, [queue].into_iter(), true, &mut published);
        if published.full == 0 {
            Placement::Placed
        } else {
            Placement::Full
        }
    }

    /// Remembers `message` as the message of all queue entries that were added to `outbox.stored` since the last call.
    /// Call it after moving a message to another member of its shared subscription, so that
    /// [`FanOut::record_reassigned`] can write each entry with its message.
    pub fn remember_message_of_new_entries(&mut self, message: &Message) {
        self.reassigned
            .resize_with(self.outbox.stored.len(), || message.clone());
    }

    /// Records in the store that deliveries from shared subscriptions have moved to other sessions. `removal` is the
    /// change that removes them from their previous session.
    pub fn record_reassigned(
        &mut self,
        router: &Router,
        removal: impl IntoIterator<Item = Change<'static>>,
    ) {
        let messages = std::mem::take(&mut self.reassigned);
        debug_assert_eq!(messages.len(), self.outbox.stored.len());
        let moved = self.outbox.stored.iter().zip(&messages);
        let moved = moved.map(|(queued, message)| Change::Published {
            message: Cow::Borrowed(message),
            retained: RetainedChange::Untouched,
            queued: std::slice::from_ref(queued).into(),
        });
        let mut changes: Vec<Change<'_>> = moved.collect();
        for change in removal {
            changes.push(change);
        }
        if !changes.is_empty() {
            router.store.record(&changes, Urgency::Now);
        }
        self.enqueue_stored_deliveries(router);
    }
}

/// Returns the shared subscription of a delivery, if it has members on this node.
fn local_group_of(router: &Router, delivery: &Delivery) -> Option<Arc<Group>> {
    let groups = &router.subscriptions.groups;
    groups.find_by_identifier(delivery.group?, delivery.message.topic())
}
