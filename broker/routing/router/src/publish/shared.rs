//! Delivery of messages for shared subscriptions to one of their members (MQTT 5, section 4.8.2).

use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_journal::RetainedChange;
use dunlin_session::Message;

use super::fan_out::FanOut;
use super::member_choice::{Choice, MemberChoice, MessageLocation};
use crate::ports::{Commit, ReadDecision, ReadRequest, RemoteMembers};
use crate::publication::{Origin, Published};
use crate::queues::dropped;
use crate::router::Router;
use crate::sessions::access;
use crate::subscriptions::groups::Group;
use crate::subscriptions::subscriber::SessionTarget;

/// Result of offering a message to the members of a shared subscription on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupOutcome {
    /// Nothing is left to do: the message was queued for a member on this node, or it was dropped because no local
    /// member accepts it and no other node has members.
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
        location: MessageLocation,
        published: &mut Published,
    ) -> GroupOutcome {
        // An offline member doesn't get the message if a connected member on another node can take it. This rule
        // doesn't apply if another node has already chosen this node for the message.
        let may_wait = || is_from_node || !has_available_remote_member(router, group);
        let mut members =
            self.prepare_offer_to_members(router, group, message, is_from_node, published);
        members.location = location;
        let mut choice = members.offer_message_to_members(may_wait);
        if matches!(choice, Choice::Full) && !has_remote_member(router, group) {
            members.may_overflow = true;
            choice = members.offer_message_to_members(may_wait);
        }
        self.count_and_report_member_choice(router, group, message, choice, published)
    }

    /// Handles a message for which no member on any node had space: queues it for a local member beyond that member's
    /// limits, or else reports it as dropped. `group` contains the members on this node.
    pub fn queue_on_full_member_or_drop(
        &mut self,
        router: &Router,
        group: Option<&Group>,
        message: &Message,
    ) -> Commit {
        let mut published = Published::default();
        let mut is_accepted = false;
        if let Some(group) = group {
            let mut members =
                self.prepare_offer_to_members(router, group, message, true, &mut published);
            members.may_overflow = true;
            let choice = members.offer_message_to_members(|| false);
            is_accepted = matches!(choice, Choice::Accepted);
        }
        if is_accepted {
            let retained = RetainedChange::Untouched;
            let origin = Origin::Untracked;
            self.store_and_enqueue_deliveries(router, message, retained, origin, &mut published);
            self.reassign_unqueued_shared_messages(router);
        } else {
            self.report_unaccepted(group, message);
            if let Some(group) = group {
                self.disconnect_slow_members(router, group, message);
            }
        }
        published.commit
    }

    fn report_unaccepted(&mut self, group: Option<&Group>, message: &Message) {
        let time = &mut self.plugin_time;
        let counters = &self.outbox.counters;
        let members = group
            .map(Group::connected_and_offline_members)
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

    /// Disconnects the clean members that had no room for a message that no other member took, so that its loss isn't
    /// silent.
    #[cold]
    fn disconnect_slow_members(&mut self, router: &Router, group: &Group, message: &Message) {
        for member in group.fallback_members(false) {
            let qos = member.flags.delivery_qos(message.qos()).min(message.qos());
            let lacks_room = member.session.is_congested() || router.is_short_of_memory();
            if qos == Qos::AtMostOnce || !lacks_room {
                continue;
            }
            let request = ReadRequest {
                topic: message.topic(),
                qos,
                retain: message.retain() && member.flags.retain_as_published(),
            };
            let is_unchecked = member.flags.needs_access_check();
            let is_denied = access::needs_read_permission_check(&member.session, is_unchecked)
                && access::decide(&member.session, request, &mut self.plugin_time)
                    == ReadDecision::Denied;
            if !is_denied {
                let capacity = &router.queues.capacity;
                capacity.disconnect_slow_subscriber(&member.session, &self.outbox.counters);
            }
        }
    }

    #[inline]
    pub(super) fn prepare_offer_to_members<'a>(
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
            location: MessageLocation::Memory,
            router,
            reassigned: &mut self.reassigned,
            outbox: &mut self.outbox,
            plugin_time: &mut self.plugin_time,
            slow_consumer: &mut published.slow_consumer,
            scanned: &mut self.scanned,
            may_overflow: false,
        }
    }

    /// Handles the result of choosing a member of a shared subscription: counts the message, and reports it if it was
    /// dropped or denied. Does neither if another node should deliver the message instead.
    #[inline]
    pub(super) fn count_and_report_member_choice(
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
                dropped::report_shared_subscription_drop(
                    group.number(),
                    message.topic(),
                    is_short,
                    counters,
                );
                self.disconnect_slow_members(router, group, message);
            }
        }
        published.matched += 1;
        GroupOutcome::Done
    }

    /// Delivers a message from another node to one member of a shared subscription, and returns the result, in which
    /// the message may count as dropped. Returns `None` if this node has no members, or if none of them accepts the
    /// message but other nodes have members, so that the caller can try those nodes.
    pub fn route_to_group(
        &mut self,
        router: &Router,
        subscription: &str,
        message: &Message,
    ) -> Option<Published> {
        let is_from_node = self.is_for_peers;
        let location = MessageLocation::Memory;
        // Each repetition needs the end of another member's session.
        loop {
            debug_assert!(self.to_reassign.is_empty(), "earlier messages are placed");
            let group = router.subscriptions.groups.find(subscription)?;
            let mut published = Published::default();
            let outcome = self.queue_to_group(
                router,
                &group,
                message,
                is_from_node,
                location,
                &mut published,
            );
            if outcome != GroupOutcome::Done {
                return None;
            }
            let retained = RetainedChange::Untouched;
            let origin = Origin::Untracked;
            self.store_and_enqueue_deliveries(router, message, retained, origin, &mut published);
            // The member's session can end or move away on another thread while the store records the delivery. The
            // message then starts over, because only the caller can pass it on to another node.
            if self.to_reassign.pop().is_none() {
                return Some(published);
            }
        }
    }
}

/// Returns whether a shared subscription has members on any node.
pub(crate) fn has_members(router: &Router, group: &Group) -> bool {
    let local = router.subscriptions.groups.find(group.subscription());
    local.is_some() || has_remote_member(router, group)
}

pub(crate) fn has_remote_member(router: &Router, group: &Group) -> bool {
    router.subscriptions.remote_members(group) != RemoteMembers::None
}

pub(super) fn has_available_remote_member(router: &Router, group: &Group) -> bool {
    router.subscriptions.remote_members(group) == RemoteMembers::Available
}
