//! Decision whether a message must wait with its publisher, made before any subscriber gets it.

use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_session::Message;
use dunlin_time::Monotonic;

use super::delivery_options::DeliveryOptions;
use super::fan_out::FanOut;
use super::plan::{LocalDelivery, Plan};
use super::shared::has_remote_member;
use crate::ports::{PendingAcks, ReadDecision, ReadRequest};
use crate::publication::Origin;
use crate::queues::overflow::WaitLevel;
use crate::router::Router;
use crate::router::waiting::FullQueue;
use crate::sessions::access;
use crate::sessions::session::Session;
use crate::subscriptions::groups::Group;
use crate::subscriptions::target::Target;

/// Message that no subscriber has received yet. Pass it to [`Dispatch::retry`](crate::Dispatch::retry) when the obstacle
/// is gone.
#[derive(Debug)]
pub struct Delayed {
    pub message: Message,
    pub obstacle: Obstacle,
}

/// Reason why a message can't be published now.
#[derive(Debug)]
pub enum Obstacle {
    /// The message must be stored, and the store is busy.
    Store,
    /// The message is above QoS 0, and the queue of a subscriber is full.
    Queue(FullQueue),
    /// The message must be queued for another node, which has not confirmed earlier messages that were sent directly.
    EarlierMessages(Arc<PendingAcks>),
}

impl FanOut {
    /// Returns why the message of a plan must wait, if it must. Without a `level`, it only waits for the store.
    #[inline(always)]
    pub(super) fn find_obstacle(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        origin: Origin,
        level: Option<WaitLevel>,
    ) -> Option<Obstacle> {
        if plan.must_wait_for(&router.store, origin) {
            return Some(Obstacle::Store);
        }
        let level = level?;
        if plan.message.qos == Qos::ExactlyOnce
            && let (Some(remote), Some(forwarder)) = (&plan.remote, &mut self.forwarder)
            && let Some(acks) = forwarder.wait_for_sent_qos_2(plan.message.publisher, remote)
        {
            return Some(Obstacle::EarlierMessages(acks));
        }
        let queue = self.find_full_queue(router, plan, 1, level);
        queue.map(Obstacle::Queue)
    }

    /// Returns a queue for which `messages` messages with the same plan must wait.
    #[inline(always)]
    pub(super) fn find_full_queue(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        messages: usize,
        level: WaitLevel,
    ) -> Option<FullQueue> {
        let may_be_full = |target: &Target| match target {
            Target::Session(target) => target.session.is_congested(),
            Target::Group(group) => group.may_be_full(),
            Target::Observer(_) => false,
        };
        let is_needed = plan.message.qos != Qos::AtMostOnce
            && (plan.remote.is_some() || plan.matches.iter().any(may_be_full));
        is_needed.then(|| self.search(router, plan, messages, level))?
    }

    #[inline(never)]
    fn search(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        messages: usize,
        level: WaitLevel,
    ) -> Option<FullQueue> {
        let mut full = None;
        if let Some(remote) = &plan.remote {
            let publisher = plan.message.publisher;
            if router
                .queues
                .paused
                .wait_until(publisher, level, None)
                .is_some()
            {
                return Some(FullQueue::Remote(publisher));
            }
            // Two nodes that wait for each other's queues could not read each other's acknowledgements.
            let queued = remote.queued().filter(|_| !plan.is_from_node);
            let mut queues = queued.filter_map(|it| router.node_queue(it.store_id));
            full = queues.find(|queue| {
                self.wait_until(router, plan, queue, messages, level)
                    .is_some()
            });
        }
        plan.for_each_local(|local| match local {
            _ if full.is_some() => {}
            LocalDelivery::Session(session, Some(options)) => {
                if session.is_congested()
                    && self.may_read(plan, session, &options)
                    && self
                        .wait_until(router, plan, session, messages, level)
                        .is_some()
                {
                    full = Some(session.clone());
                }
            }
            LocalDelivery::Shared(group) => full = self.full_member(router, plan, group, level),
            LocalDelivery::Session(_, None) | LocalDelivery::Observer(_) => {}
        });
        full.map(FullQueue::Local)
    }

    /// Returns the member of a shared subscription with the most recent progress, if no member has space.
    fn full_member(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        group: &Group,
        level: WaitLevel,
    ) -> Option<Arc<Session>> {
        // A message that no local member accepts goes to another node.
        if !group.may_be_full() || has_remote_member(router, group) {
            return None;
        }
        let (capacity, mut full, mut latest) = (&router.queues.capacity, None, None);
        for member in group.fallback_members(false) {
            let session = &member.session;
            let options = DeliveryOptions::new(&member, plan.message.into());
            if !options.is_some_and(|options| self.may_read(plan, session, &options)) {
                continue;
            }
            if !session.lacks_space(1, &capacity.limits_of(session), None) {
                group.set_may_be_full(session.is_congested());
                return None;
            }
            let until = self.wait_until(router, plan, session, 1, level);
            if until > latest {
                (full, latest) = (Some(member.session), until);
            }
        }
        full
    }

    /// Returns whether a session may get the message. A client must not slow down publishers that it may not hear.
    fn may_read(&mut self, plan: &Plan<'_>, session: &Session, options: &DeliveryOptions) -> bool {
        let request = ReadRequest {
            topic: plan.message.topic,
            qos: options.qos,
            retain: options.retain,
        };
        !access::needs_check(session, options.unchecked)
            || access::decide(session, request, &mut self.plugin_time) != ReadDecision::Denied
    }

    /// Returns until when messages wait for a queue at most, or `None` if they needn't. Drops less important messages
    /// instead of waiting.
    fn wait_until(
        &self,
        router: &Router,
        plan: &Plan<'_>,
        session: &Session,
        messages: usize,
        level: WaitLevel,
    ) -> Option<Monotonic> {
        let (capacity, message) = (&router.queues.capacity, plan.message);
        let limits = capacity.limits_of(session);
        let wait_until = || {
            capacity
                .overflow
                .wait_until(session, messages, &limits, level, None)
        };
        let until = session.is_congested().then(wait_until)??;
        if capacity.make_room(
            session,
            message.qos,
            message.memory_bytes(),
            &self.outbox.counters,
        ) {
            wait_until()
        } else {
            Some(until)
        }
    }
}
