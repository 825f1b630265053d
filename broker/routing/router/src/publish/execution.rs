//! Execution of the plan for a message.

use dunlin_codec::Qos;
use dunlin_journal::RetainedChange;
use dunlin_metrics::Counter;
use dunlin_session::{Message, MessageParts, SessionId};

use super::fan_out::FanOut;
use super::member_choice::MessageLocation;
use super::plan::{LocalDelivery, Plan, RetainedPlan};
use super::shared::GroupOutcome;
use crate::ports::{RemotePlan, Urgency};
use crate::publication::{Origin, Published};
use crate::retained::limits::{RetainedLimit, report_not_retained};
use crate::router::Router;

impl FanOut {
    /// Decides which other nodes get a message. `is_preview` is set if the message won't be published.
    #[inline(always)]
    pub fn plan_remote(&mut self, plan: &mut Plan<'_>, origin: Origin, is_preview: bool) {
        if let Some(forwarder) = &mut self.forwarder {
            plan.add_remote(&mut **forwarder, origin, is_preview);
        }
    }

    /// Carries out the plan for a message: queues the message for its recipients on this node, stores it, and sends it
    /// to other nodes.
    #[inline(always)]
    pub fn execute(
        &mut self,
        router: &Router,
        message: &Message,
        mut plan: Plan<'_>,
        origin: Origin,
    ) -> Published {
        debug_assert!(
            plan.has_distinct_deliveries(),
            "each session gets a message at most once for each Subscription Identifier"
        );
        let mut published = Published::default();
        self.scanned += plan.matches.len();
        if origin.may_record_packet_id_or_will_deletion()
            && message.qos() == Qos::ExactlyOnce
            && router.store.is_durable()
        {
            message.hold_until_durable();
        }
        published.is_retained = plan.retained.changes_retained_message();
        let change = if published.is_retained {
            self.plugin_time.set_thread_holds_shared_lock(true);
            router
                .retained
                .set(plan.topic, message, origin.retained_store())
        } else {
            RetainedChange::Untouched
        };
        self.queue_locally(router, message, &mut plan, origin, &mut published);
        if plan.is_sliced {
            self.start_large_fan_out(router, message, &plan, change, origin, &mut published);
        } else {
            if let Some(remote) = &plan.remote {
                let destinations = remote.unnumbered_destinations();
                let is_from_node = plan.is_from_node;
                self.queue_for_nodes(router, message, destinations, is_from_node, &mut published);
            }
            published.ignore_full_queues_for(origin);
            if published.is_retained
                || !self.outbox.stored.is_empty()
                || origin.may_record_packet_id_or_will_deletion()
            {
                self.store_and_enqueue_deliveries(router, message, change, origin, &mut published);
            }
        }
        if plan.topic_lock.is_some() {
            // The message is recorded and queued, so the next publisher of the topic may continue.
            plan.topic_lock = None;
            self.plugin_time.set_thread_holds_shared_lock(false);
        }
        self.reassign_unqueued_shared_messages(router);
        self.send(router, &plan, Some(message), origin, &mut published);
        if plan.is_sliced && self.outbox.thread == router.settings().workers {
            self.limit_pending_fan_outs(router);
        }
        published
    }

    /// Carries out the plan for a message that this node neither delivers nor stores: sends it to other nodes straight
    /// from the received packet, without a copy. Records the packet ID of a QoS 2 message, so that a retransmission
    /// after a restart is recognized.
    #[inline]
    pub fn forward_without_local_delivery(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        origin: Origin,
    ) -> Published {
        let mut published = Published::default();
        if origin.may_record_packet_id_or_will_deletion() && router.store.is_durable() {
            let change = origin.store_change(plan.message.publisher, published.reason());
            if let Some(change) = change {
                published.commit = router.store.record(&[change], Urgency::Now);
            }
        }
        self.send(router, plan, None, origin, &mut published);
        published
    }

    /// Queues a message for the sessions and shared subscriptions on this node that get it. If no member of a shared
    /// subscription accepts the message and other nodes have members, the message goes to one of them.
    #[inline(always)]
    pub(super) fn queue_locally(
        &mut self,
        router: &Router,
        message: &Message,
        plan: &mut Plan<'_>,
        origin: Origin,
        published: &mut Published,
    ) {
        let is_from_node = plan.is_from_node;
        let is_sliced = plan.is_sliced;
        let mut refused = Vec::new();
        plan.for_each_local(|local| match local {
            LocalDelivery::Session(..) | LocalDelivery::Observer(_) if is_sliced => {}
            LocalDelivery::Session(session, options) => {
                let delivery = options.map(|options| options.into_delivery(message.clone(), None));
                self.queue(router, session, message, delivery, is_from_node, published);
            }
            LocalDelivery::Shared(group) => {
                let location = match origin {
                    Origin::Node { .. } if router.store.is_durable() => MessageLocation::OtherNode,
                    _ => MessageLocation::Memory,
                };
                match self.queue_to_group(router, group, message, is_from_node, location, published)
                {
                    GroupOutcome::Done => {}
                    // No local member may read this message, which came through another node's queue for this node. It
                    // is handed to `for_remote_members` instead of being queued for another node: those queues have no
                    // hop limit, so a message that nobody may read would circulate forever.
                    GroupOutcome::Denied if matches!(origin, Origin::Node { .. }) => {
                        published.matched += 1;
                        self.for_remote_members
                            .push((group.clone(), message.clone()));
                    }
                    GroupOutcome::Denied | GroupOutcome::Full => refused.push(group),
                }
            }
            LocalDelivery::Observer(observer) => {
                published.matched += usize::from(observer.record(message));
            }
        });
        for group in refused {
            if let Some(forwarder) = &mut self.forwarder {
                plan.add_remote_group(&mut **forwarder, group, origin);
            }
        }
    }

    /// Sends a message to the other nodes that `plan` sends it to directly, as opposed to those for which it was put
    /// into a queue on this node. The content comes from `plan`. `message` is its owned copy, or `None` if nothing on
    /// this node needed one.
    #[inline(always)]
    fn send(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        message: Option<&Message>,
        origin: Origin,
        published: &mut Published,
    ) {
        if let Origin::Node { .. } = origin {
            // This message came through another node's queue, so there is nothing to send directly. Its deliveries are
            // moved from the mailboxes between threads into the sessions' queues before it is acknowledged. Otherwise,
            // that node's next messages could arrive on another thread and overtake it.
            router
                .queues
                .flush_mailboxes_from_thread(self.outbox.thread);
        } else if let Some(remote) = &plan.remote {
            self.send_to_nodes(router, plan, remote, message, published);
        }
        if published.matched == 0 && published.is_complete() {
            self.outbox.counters.add(Counter::PublishesUnrouted, 1);
        }
    }

    #[inline(never)]
    fn send_to_nodes(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        remote: &RemotePlan,
        message: Option<&Message>,
        published: &mut Published,
    ) {
        let Some(forwarder) = &mut self.forwarder else {
            return;
        };
        let retained = message.filter(|_| plan.retained.changes_retained_message());
        let forwarded = forwarder.send(plan.message, retained.map(Message::stamp), remote);
        published.matched += forwarded.matched;
        published.full += forwarded.full;
        for (destination, number) in forwarded.offline {
            let copy = match (number, message) {
                (Some(number), _) => Message::with_number(*plan.message, number),
                (None, Some(message)) => message.clone(),
                (None, None) => Message::new(*plan.message, &mut Vec::new()),
            };
            self.queue_and_record_for_node(router, &copy, destination, published);
        }
    }

    /// If a limit prevents a message from being retained, reports this and clears the retained message of its topic on
    /// all nodes. Subscribers aren't notified.
    #[inline]
    pub fn clear_retained_if_limit_reached(&mut self, router: &Router, plan: &Plan<'_>) {
        if let RetainedPlan::Refused(limit) = plan.retained {
            self.refuse_retained(router, plan, limit);
        }
    }

    #[cold]
    fn refuse_retained(&mut self, router: &Router, plan: &Plan<'_>, limit: RetainedLimit) {
        report_not_retained(plan.message.topic, limit, &self.outbox.counters);
        router.count_refusal_for_tenant(plan.message.topic, limit);
        // Other nodes may have a message that this node lacks. They would refuse to replace it only because of the size.
        let tombstone = MessageParts {
            payload: &[],
            ..*plan.message
        };
        if router.retained_message(plan.topic).is_some()
            || limit == RetainedLimit::Bytes
                && router.retained.fetches.may_lack(plan.message.topic)
                && router.check_retained(&tombstone).is_ok()
        {
            self.clear_retained(router, plan.message.topic);
        }
    }

    #[cold]
    fn clear_retained(&mut self, router: &Router, topic: &str) {
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtMostOnce,
            retain: true,
            expires: None,
            topic,
            forwarded: &[],
            provenance: &[],
            payload: &[],
        };
        let clear = Message::new(parts, &mut Vec::new());
        router.retained.apply(&[clear.clone().into()]);
        if let Some(forwarder) = &mut self.forwarder {
            forwarder.replace_retained(&parts, clear.stamp());
        }
    }
}
