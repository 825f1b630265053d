//! Delivery of messages for shared subscriptions to one of their members (MQTT 5, section 4.8.2).

use std::borrow::Cow;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_journal::{Change, EntryKey, RetainedChange};
use dunlin_metrics::Counter;
use dunlin_session::{Delivery, Message};
use dunlin_topic::TopicName;

use super::fan_out::FanOut;
use super::member_choice::{Choice, MemberChoice};
use crate::ports::{
    Commit, LocalMembers, PlanRequest, ReadDecision, ReadRequest, RemoteMembers, ShareOutcome,
    Urgency,
};
use crate::publication::{Origin, Published};
use crate::queues::dropped;
use crate::router::Router;
use crate::sessions::access::{self, SessionAccess};
use crate::sessions::session::Session;
use crate::subscriptions::groups::Group;
use crate::subscriptions::subscriber::SessionTarget;

/// Result of offering a message to the members of a shared subscription on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupOutcome {
    /// The message was queued for a member, or dropped because other nodes have no members either.
    Done,
    /// Other nodes should deliver the message, because no member here has accepted it.
    Full,
    /// Other nodes should deliver the message, because no member here may read it.
    Denied,
}

impl FanOut {
    /// Delivers a message to one member of a shared subscription.
    pub fn queue_to_group(
        &mut self,
        router: &Router,
        group: &Arc<Group>,
        message: &Message,
        is_from_node: bool,
        published: &mut Published,
    ) -> GroupOutcome {
        // An offline member of the shared subscription doesn't get the message if a connected member on another node
        // can, unless another node has chosen this node.
        let may_wait = || is_from_node || !has_available_remote_member(router, group);
        let mut members = self.members(router, group, message, is_from_node, published);
        let mut choice = members.offer(may_wait);
        if matches!(choice, Choice::Full) && !has_remote_member(router, group) {
            members.may_overflow = true;
            choice = members.offer(may_wait);
        }
        self.finish_choice(router, group, message, choice, published)
    }

    /// Passes a delivery of a shared subscription to another member, because the client of `session` may not read it.
    /// The store records this together with the removal from the session's queue.
    pub fn pass_on_denied(&mut self, router: &Router, session: &Session, delivery: &Delivery) {
        if let Some(permissions) = SessionAccess::of(session) {
            permissions.clear_cache();
        }
        let group = delivery
            .group
            .and_then(|it| router.subscriptions.groups.get(it));
        if let Some(group) = group {
            let (message, published) = (&delivery.message, &mut Published::default());
            let may_wait = !has_available_remote_member(router, &group);
            let mut members = self.members(router, &group, message, false, published);
            let choice = match members.search(may_wait, Some(session.id)) {
                // The caller reports the message as denied.
                Choice::Denied(_) => Choice::Denied(None),
                choice => choice,
            };
            if self.finish_choice(router, &group, message, choice, published) != GroupOutcome::Done
            {
                self.for_remote_members.push((group, message.clone()));
            }
            self.note_reassigned(message);
        }
        let dequeued = delivery.stored.then(|| Change::Dequeued {
            session: session.id,
            entry: EntryKey::from_delivery(delivery),
        });
        self.record_reassigned(router, dequeued);
        self.reassign_returned(router);
    }

    /// Queues a message that no member on any node had space for beyond the limits of a member on this node, or else
    /// reports it as dropped. `group` contains the members on this node.
    pub fn queue_unaccepted(
        &mut self,
        router: &Router,
        group: Option<&Group>,
        message: &Message,
    ) -> Commit {
        let mut published = Published::default();
        let choice = group.map(|group| {
            let mut members = self.members(router, group, message, true, &mut published);
            members.may_overflow = true;
            members.offer(|| false)
        });
        if matches!(choice, Some(Choice::Accepted)) {
            let (retained, origin) = (RetainedChange::Untouched, Origin::Untracked);
            self.record(router, message, retained, origin, &mut published);
            self.reassign_returned(router);
        } else {
            self.report_unaccepted(group, message);
        }
        published.commit
    }

    fn report_unaccepted(&mut self, group: Option<&Group>, message: &Message) {
        let (time, counters) = (&mut self.plugin_time, &self.outbox.counters);
        let members = group
            .map(Group::members_in_turn)
            .unwrap_or_default()
            .concat();
        let is_denied = |member: &SessionTarget| {
            let request = ReadRequest {
                topic: message.topic(),
                qos: member.flags.delivery_qos(message.qos()),
                retain: message.retain() && member.flags.retain_as_published(),
            };
            access::decide(&member.session, request, time) == ReadDecision::Denied
        };
        match members.first() {
            Some(first) if members.iter().all(is_denied) => {
                access::report_denied(&first.session, message.topic(), time, counters);
            }
            _ => dropped::report_unaccepted(message.topic(), counters),
        }
    }

    #[inline]
    fn members<'a>(
        &'a mut self,
        router: &'a Router,
        group: &'a Group,
        message: &'a Message,
        is_from_node: bool,
        published: &'a mut Published,
    ) -> MemberChoice<'a> {
        MemberChoice {
            group,
            message,
            is_from_node,
            queues: &router.queues,
            outbox: &mut self.outbox,
            plugin_time: &mut self.plugin_time,
            slow_consumer: &mut published.slow_consumer,
            scanned: &mut self.scanned,
            may_overflow: false,
        }
    }

    /// Counts a message for a shared subscription and reports if it was dropped, unless other nodes should deliver it.
    #[inline]
    fn finish_choice(
        &mut self,
        router: &Router,
        group: &Group,
        message: &Message,
        choice: Choice,
        published: &mut Published,
    ) -> GroupOutcome {
        let has_remote = || has_remote_member(router, group);
        let counters = &self.outbox.counters;
        match choice {
            Choice::Full if has_remote() => return GroupOutcome::Full,
            Choice::Denied(_) if has_remote() => return GroupOutcome::Denied,
            Choice::Accepted | Choice::Denied(None) => {}
            Choice::Denied(Some(member)) => {
                access::report_denied(&member, message.topic(), &mut self.plugin_time, counters);
            }
            Choice::Full => {
                published.full += 1;
                let is_short = router.is_short_of_memory();
                dropped::report_group(group.number(), message.topic(), is_short, counters);
            }
        }
        published.matched += 1;
        GroupOutcome::Done
    }

    /// Delivers a message from another node to one member of a shared subscription. Returns `None` if no member on this
    /// node accepts it and other nodes have members.
    pub fn route_to_group(
        &mut self,
        router: &Router,
        group: &Arc<Group>,
        message: &Message,
    ) -> Option<Published> {
        let mut published = Published::default();
        let outcome =
            self.queue_to_group(router, group, message, self.is_for_peers, &mut published);
        if outcome != GroupOutcome::Done {
            return None;
        }
        let (retained, origin) = (RetainedChange::Untouched, Origin::Untracked);
        self.record(router, message, retained, origin, &mut published);
        self.reassign_returned(router);
        Some(published)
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
        self.reassign(router, deliveries, left_groups);
        self.record_reassigned(router, removal);
        self.reassign_returned(router);
    }

    /// Queues a delivery of another member for `member`, or for a member on another node. Returns `false` if it must stay.
    /// [`FanOut::record_reassigned`] and [`FanOut::reassign_returned`] must follow.
    pub fn hand_over(
        &mut self,
        router: &Router,
        group: &Arc<Group>,
        delivery: &Delivery,
        member: Option<&SessionTarget>,
    ) -> bool {
        let (message, published) = (&delivery.message, &mut Published::default());
        let is_moved = match member {
            Some(member) => self
                .members(router, group, message, false, published)
                .hand_to(member),
            None if delivery.stored => self.queue_for_remote_member(router, group, message),
            None => {
                self.for_remote_members
                    .push((group.clone(), message.clone()));
                true
            }
        };
        self.note_reassigned(message);
        is_moved
    }

    /// Offers messages from shared subscriptions to other members if the chosen member's session ended while they were
    /// being recorded, or if no member on this node accepted them.
    #[inline]
    pub fn reassign_returned(&mut self, router: &Router) {
        if !(self.to_reassign.is_empty() && self.for_remote_members.is_empty()) {
            self.reassign_all(router);
        }
    }

    #[cold]
    fn reassign_all(&mut self, router: &Router) {
        while !self.to_reassign.is_empty() {
            let to_reassign = std::mem::take(&mut self.to_reassign);
            self.reassign(router, to_reassign, &[]);
            self.record_reassigned(router, None);
        }
        for (group, message) in std::mem::take(&mut self.for_remote_members) {
            let forwarder = self.forwarder.as_mut();
            let outcome = forwarder.map(|forwarder| {
                forwarder.forward_to_group(&message.parts(), group.subscription())
            });
            match outcome {
                Some(ShareOutcome::Sent) => {}
                Some(ShareOutcome::Queue(offline)) => {
                    let mut published = Published::default();
                    self.queue_for_failed_nodes(router, &message, &[offline], &mut published);
                }
                Some(ShareOutcome::NoMembers) | None => {
                    self.outbox.counters.add(Counter::DroppedSessionEnded, 1);
                }
            }
        }
    }

    /// Offers deliveries from shared subscriptions to other members. `left_groups` contains the shared subscriptions
    /// that may have no local members any more, so that the router no longer knows them.
    fn reassign(
        &mut self,
        router: &Router,
        deliveries: impl IntoIterator<Item = Delivery>,
        left_groups: &[Arc<Group>],
    ) {
        let (mut dropped, is_from_node) = (0, self.is_for_peers);
        let find = |number| {
            let find_left = || left_groups.iter().find(|group| group.number() == number);
            let known = router.subscriptions.groups.get(number);
            known.or_else(|| find_left().cloned())
        };
        for Delivery {
            group,
            message,
            stored,
            ..
        } in deliveries
        {
            let mut published = Published::default();
            if let Some(group) = group.and_then(find)
                && self.queue_to_group(router, &group, &message, is_from_node, &mut published)
                    != GroupOutcome::Done
            {
                if !stored || !self.queue_for_remote_member(router, &group, &message) {
                    self.for_remote_members.push((group, message.clone()));
                }
            } else {
                dropped += u64::from(published.matched == published.full);
            }
            self.note_reassigned(&message);
        }
        self.outbox
            .counters
            .add(Counter::DroppedSessionEnded, dropped);
    }

    /// Puts a message into the queue for another node with members of a shared subscription, so that one record can move
    /// it there from its previous session. Returns `false` if there is no such queue.
    fn queue_for_remote_member(
        &mut self,
        router: &Router,
        group: &Group,
        message: &Message,
    ) -> bool {
        let topic = TopicName::new_bounded(message.topic(), usize::MAX);
        let (Some(forwarder), Ok(topic)) = (&mut self.forwarder, topic) else {
            return false;
        };
        let plan = forwarder.plan(PlanRequest {
            topic,
            message: &message.parts(),
            is_recorded: true,
            group: Some(group.identifier()),
            local_members: &|_| LocalMembers::None,
            strategy: router.settings().share_strategy,
            is_preview: false,
        });
        let Some(queue) = plan
            .queued()
            .next()
            .filter(|_| message.qos() != Qos::AtMostOnce)
        else {
            return false;
        };
        let mut published = Published::default();
        self.queue_for_nodes(router, message, [queue].into_iter(), true, &mut published);
        published.full == 0
    }

    /// Notes that the latest entries for the store belong to this message.
    pub fn note_reassigned(&mut self, message: &Message) {
        (self.reassigned).resize_with(self.outbox.stored.len(), || message.clone());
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
        self.push_recorded(router);
    }
}

pub(crate) fn has_remote_member(router: &Router, group: &Group) -> bool {
    router.subscriptions.remote_members(group) != RemoteMembers::None
}

fn has_available_remote_member(router: &Router, group: &Group) -> bool {
    router.subscriptions.remote_members(group) == RemoteMembers::Available
}
