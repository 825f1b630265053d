//! Publishing of messages that are already copied out of their packets, such as wills and messages that had to wait.

use dunlin_session::{Message, MessageParts};
use dunlin_topic::TopicName;

use super::Dispatch;
use crate::ports::{Commit, OfflineDestination};
use crate::publication::{Origin, Published, Sender};
use crate::publish::delay::{NotAdmitted, Obstacle};
use crate::publish::fan_out::FanOut;
use crate::publish::plan::Plan;
use crate::queues::overflow::QueueFillLevel;
use crate::router::Router;

impl Dispatch {
    /// Queues a message on this node for sessions on another node, which is unreachable or slow, or has not
    /// acknowledged the message. Returns the position in the store's log that must be committed before the message is
    /// safe.
    pub fn queue_for_node(&mut self, message: &Message, offline: OfflineDestination) -> Commit {
        let mut published = Published::default();
        self.fan_out
            .queue_and_record_for_node(&self.router, message, offline, &mut published);
        // The message is moved from the mailbox into the queue now, because newer messages from other threads could
        // otherwise overtake it.
        self.router
            .queues
            .flush_mailboxes_from_thread(self.fan_out.outbox.thread);
        published.commit
    }

    /// Publishes a message that had to wait. `waits_at` is the fill level of a subscriber's queue from which the
    /// message waits again, or `None` if it can't wait for queues.
    ///
    /// # Errors
    /// The message must wait longer.
    pub fn retry(
        &mut self,
        message: &Message,
        origin: Origin,
        waits_at: Option<QueueFillLevel>,
    ) -> Result<Published, Obstacle> {
        let sender = Sender {
            waits_at,
            ..Sender::default()
        };
        self.publish_owned_message(message, origin, |fan_out, router, plan| {
            fan_out.check_admission(router, plan, origin, &sender)
        })
    }

    /// Returns a copy of a message with a new provenance, as if this node had accepted the message just now.
    pub(crate) fn accept(
        &mut self,
        message: MessageParts<'_>,
        client_id: &str,
        user_name: &str,
    ) -> Message {
        self.acceptor.clear_cached_time();
        let provenance = self.acceptor.encode_next_provenance(client_id, user_name);
        Message::new(
            MessageParts {
                forwarded: &message.expanded().0,
                provenance,
                ..message
            },
            &mut Vec::new(),
        )
    }

    /// Publishes an existing message, such as a will or a message of the server, even if the store is busy.
    pub fn publish_message(&mut self, message: &Message, origin: Origin) -> Published {
        let published = self.publish_owned_message(message, origin, |_, _, _| None);
        published.unwrap_or_default()
    }

    /// Publishes a message that is already copied out of its packet, unless `check_admission` returns a reason to delay
    /// or refuse it.
    fn publish_owned_message(
        &mut self,
        message: &Message,
        origin: Origin,
        check_admission: impl FnOnce(&mut FanOut, &Router, &Plan<'_>) -> Option<NotAdmitted>,
    ) -> Result<Published, Obstacle> {
        let topic = message.topic();
        self.with_number(origin, topic, |dispatch, origin| {
            let Ok(topic) = TopicName::new_bounded(topic, usize::MAX) else {
                return Ok(Published::default());
            };
            let Dispatch {
                router,
                cache,
                fan_out,
                ..
            } = dispatch;
            let parts = message.parts();
            let mut plan = Plan::new(router, cache, topic, &parts, origin, fan_out.is_for_peers);
            fan_out.plan_remote(&mut plan, origin, false);
            match check_admission(fan_out, router, &plan) {
                None => {}
                Some(NotAdmitted::Wait(obstacle)) => return Err(obstacle),
                Some(NotAdmitted::Refuse(queue)) => return Ok(fan_out.refuse(router, &plan, queue)),
            }
            fan_out.clear_retained_if_limit_reached(router, &plan);
            Ok(fan_out.execute(router, message, plan, origin))
        })
    }

    /// Delivers a message from another node to one member of the shared subscription `$share/name/filter`. Returns
    /// `None` if this node has no members, or if none of them accepts the message and other nodes have members.
    pub fn publish_to_group(&mut self, message: &Message, subscription: &str) -> Option<Published> {
        self.fan_out
            .route_to_group(&self.router, subscription, message)
    }

    /// Handles a message for the shared subscription `$share/name/filter` that no member on any node has accepted. If a
    /// member on this node makes progress, it gets the message even though this exceeds its queue limits. Otherwise the
    /// message is counted as dropped, or as denied if no member on this node may read it. Returns the position in the
    /// store's log that must be committed.
    pub fn queue_on_full_member_or_drop(
        &mut self,
        message: &Message,
        subscription: &str,
    ) -> Commit {
        let group = self.router.subscriptions.groups.find(subscription);
        self.fan_out
            .queue_on_full_member_or_drop(&self.router, group.as_deref(), message)
    }
}
