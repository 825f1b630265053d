//! Decides whether a message and its publisher must wait, or whether the message is refused, before any subscriber gets
//! it.

use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_session::Message;
use dunlin_time::Monotonic;

use super::delivery_options::DeliveryOptions;
use super::fan_out::FanOut;
use super::plan::{LocalDelivery, Plan};
use super::shared::has_remote_member;
use crate::admission::{ResourceShortageDecisionInputs, Verdict, decide};
use crate::memory::MemoryPressure;
use crate::ports::{PendingAcks, ReadDecision, ReadRequest};
use crate::publication::{Origin, Published, Sender};
use crate::queues::limits::{QueueLimits, WhenFull};
use crate::queues::overflow::QueueFillLevel;
use crate::retained::values::is_local_sys_message;
use crate::router::Router;
use crate::router::waiting::FullQueue;
use crate::sessions::access;
use crate::sessions::session::Session;
use crate::subscriptions::groups::Group;
use crate::subscriptions::target::Target;

/// Message that no subscriber has received yet. Pass it to [`Dispatch::retry`](crate::Dispatch::retry) when the
/// obstacle is gone.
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
    /// Another node has not confirmed earlier messages. They use up the window of its link, or this message could
    /// overtake them because it takes another way or they are in the queues of a failed node.
    EarlierMessages(Arc<PendingAcks>),
}

/// Reason why a message isn't published.
pub(super) enum NotAdmitted {
    Wait(Obstacle),
    /// A full queue [refuses](WhenFull::Refuse) the message. Contains its session, unless it is on another node.
    Refuse(Option<Arc<Session>>),
}

impl FanOut {
    /// Returns why a planned message must wait or is refused, or `None` if it can be published now.
    #[inline(always)]
    pub(super) fn check_admission(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        origin: Origin,
        sender: &Sender<'_>,
    ) -> Option<NotAdmitted> {
        let level = sender.waits_at;
        if plan.must_wait_for_busy_store(&router.store, origin) {
            return Some(NotAdmitted::Wait(Obstacle::Store));
        }
        if plan.message.qos == Qos::ExactlyOnce
            && level.is_some()
            && let (Some(remote), Some(forwarder)) = (&plan.remote, &mut self.forwarder)
            && let Some(acks) = forwarder.wait_for_sent_messages(plan.message, remote)
        {
            return Some(NotAdmitted::Wait(Obstacle::EarlierMessages(acks)));
        }
        let found = self.find_full_queue(router, plan, 1, level);
        if found.is_some() || plan.remote.is_none() {
            return found;
        }
        let level = match level {
            Some(level) => level,
            // Each closing connection may still have a whole socket buffer of messages.
            None if sender.is_closing && router.memory_pressure() >= MemoryPressure::High => {
                QueueFillLevel::Full
            }
            None => return None,
        };
        // Credit comes last, so that a message that waits for something else uses none.
        self.request_credit(router, plan, level)
            .map(NotAdmitted::Wait)
    }

    /// Requests credit for the other nodes that get a message. Returns the obstacle if one of them has none.
    #[inline(never)]
    fn request_credit(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        level: QueueFillLevel,
    ) -> Option<Obstacle> {
        // A message from another node doesn't wait, because two nodes could then wait for each other.
        if plan.message.qos == Qos::AtMostOnce || plan.is_from_node {
            return None;
        }
        let remote = plan.remote.as_ref()?;
        let forwarder = self.forwarder.as_mut()?;
        let is_retained = plan.retained.changes_retained_message();
        // Links come before queues in the order of `Credit::has_turn`.
        let has_turn_from = |first: usize| {
            let later = remote.destinations_to_queue_for().skip(first);
            later
                .filter_map(|destination| router.node_queue(destination.store_id))
                .any(|queue| queue.has_turn(plan.message.publisher))
        };
        if let Some(turn) = forwarder.wait_for_credit(plan.message, remote, is_retained)
            && !has_turn_from(0)
        {
            return Some(Obstacle::EarlierMessages(turn));
        }
        let mut destinations = remote.destinations_to_queue_for().enumerate();
        destinations.find_map(|(index, destination)| {
            let queue = router.node_queue(destination.store_id)?;
            let window = router.settings().windows.queue_bytes;
            let timeout = router.credit_timeout(level);
            let clock = router.queues.capacity.clock;
            let is_silent = forwarder.is_silent(destination.store_id);
            let turn = queue.request_credit(plan.message, window, is_silent, timeout, clock)?;
            (!has_turn_from(index + 1)).then_some(Obstacle::Queue(FullQueue::ForNode(queue, turn)))
        })
    }

    /// Returns the result for a message that a full queue refuses, and reports that queue if it is on this node.
    #[cold]
    pub(super) fn refuse(
        &self,
        router: &Router,
        plan: &Plan<'_>,
        queue: Option<Arc<Session>>,
    ) -> Published {
        if let Some(session) = queue {
            let capacity = &router.queues.capacity;
            capacity.report_refusing_queue(&session, plan.message.topic, &self.outbox.counters);
        }
        Published::refused()
    }

    /// Checks whether a full queue delays or refuses a number of messages that all have the recipients in `plan`.
    #[inline(always)]
    pub(super) fn find_full_queue(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        messages: usize,
        level: Option<QueueFillLevel>,
    ) -> Option<NotAdmitted> {
        let may_be_full = |target: &Target| match target {
            Target::Session(target) => target.session.is_congested(),
            Target::Partition(target) => target.subscriber.session.is_congested(),
            Target::Group(group) => group.may_be_full(),
            Target::Observer(_) => false,
        };
        let is_needed = plan.message.qos != Qos::AtMostOnce
            && (plan.remote.is_some()
                || plan.is_sliced
                || router.is_short_of_memory()
                || plan.matches.iter().any(may_be_full));
        if !is_needed {
            return None;
        }
        self.find_full_queue_slow_path(router, plan, messages, level, false)
    }

    /// Returns the refusal of a client's message, even if the message would first wait for another queue.
    pub(super) fn find_refusal(&mut self, router: &Router, plan: &Plan<'_>) -> Option<NotAdmitted> {
        if plan.message.qos == Qos::AtMostOnce {
            return None;
        }
        self.find_full_queue_slow_path(router, plan, 1, Some(QueueFillLevel::Full), true)
    }

    #[inline(never)]
    fn find_full_queue_slow_path(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        messages: usize,
        level: Option<QueueFillLevel>,
        ignores_waits: bool,
    ) -> Option<NotAdmitted> {
        let queues = &router.queues;
        let counts =
            |found: &NotAdmitted| !ignores_waits || matches!(found, NotAdmitted::Refuse(_));
        // The recipients of a large fan-out are too many to check each.
        if plan.is_sliced
            && may_refuse(plan)
            && let Some(session) = queues
                .capacity
                .find_refusing_queue(plan.topic, plan.message)
        {
            return Some(NotAdmitted::Refuse(Some(session)));
        }
        let mut found = None;
        if let Some(remote) = &plan.remote {
            let publisher = plan.message.publisher;
            if is_refused_by_other_node(router, plan) {
                return Some(NotAdmitted::Refuse(None));
            }
            if !ignores_waits
                && level.is_some_and(|level| {
                    queues
                        .paused
                        .publisher_paused_until(publisher, level, None)
                        .is_some()
                })
            {
                let queue = FullQueue::Remote(publisher);
                return Some(NotAdmitted::Wait(Obstacle::Queue(queue)));
            }
            // A message from another node doesn't wait for the queues for other nodes. If two nodes waited for each
            // other's queues, neither could read the other's acknowledgements.
            let mut queued = remote
                .destinations_to_queue_for()
                .filter(|_| !plan.is_from_node);
            found = queued.find_map(|destination| {
                let queue = router.node_queue(destination.store_id)?;
                self.check_queue(router, plan, &queue, messages, destination.qos, level)
                    .filter(counts)
            });
        }
        plan.for_each_local(|local| match local {
            _ if found.is_some() => {}
            LocalDelivery::Session(session, Some(options)) => {
                let may_lack_room = session.is_congested() || router.is_short_of_memory();
                if may_lack_room && self.may_read(plan, session, &options) {
                    found = self
                        .check_queue(router, plan, session, messages, options.qos, level)
                        .filter(counts);
                }
            }
            LocalDelivery::Shared(group) => {
                found = self
                    .check_members(router, plan, group, level)
                    .filter(counts);
            }
            LocalDelivery::Session(_, None) | LocalDelivery::Observer(_) => {}
        });
        found
    }

    /// Checks whether a session's queue has room for `messages` more messages with this QoS. Returns `Wait` or `Refuse`
    /// if the full queue delays or refuses them, and `None` if they can be published now.
    fn check_queue(
        &self,
        router: &Router,
        plan: &Plan<'_>,
        session: &Arc<Session>,
        messages: usize,
        qos: Qos,
        level: Option<QueueFillLevel>,
    ) -> Option<NotAdmitted> {
        let capacity = &router.queues.capacity;
        let refusal = || NotAdmitted::Refuse(Some(session.clone()));
        if capacity.refuses_over_memory_budget(session, qos) && may_refuse(plan) {
            return Some(refusal());
        }
        if !session.is_congested() {
            return None;
        }
        let mut limits = capacity.limits_of(session);
        capacity.lift_disk_limit_for_tenant_within_quota(session, plan.message.topic, &mut limits);
        if capacity.may_store_in_disk_backlog(session, qos) {
            limits = limits.with_backlog();
        }
        match decide_for_full_queue(router, plan, session, &limits, qos, level) {
            Verdict::Wait => {
                self.wait_until(router, plan, session, &limits, messages, level?)?;
                let queue = FullQueue::Local(session.clone());
                Some(NotAdmitted::Wait(Obstacle::Queue(queue)))
            }
            Verdict::Refuse => {
                let is_queue_full_after_making_room =
                    self.is_queue_full_after_making_room(router, plan, session, &limits, messages);
                is_queue_full_after_making_room.then(refusal)
            }
            Verdict::Accept | Verdict::DropNew | Verdict::DropOldest | Verdict::Disconnect => None,
        }
    }

    /// Returns whether a message must wait or is refused because no member of a shared subscription has space. The
    /// message waits for the member with the most recent progress.
    fn check_members(
        &mut self,
        router: &Router,
        plan: &Plan<'_>,
        group: &Group,
        level: Option<QueueFillLevel>,
    ) -> Option<NotAdmitted> {
        // A message that no local member accepts goes to another node.
        let may_lack_room = group.may_be_full() || router.is_short_of_memory();
        if !may_lack_room || has_remote_member(router, group) {
            return None;
        }
        let mut full = None;
        let mut latest = None;
        let mut refusing = None;
        let mut has_taker = false;
        let has_refusals = router.settings().queue.when_full == WhenFull::Refuse;
        for member in group.candidates(plan.message, has_refusals) {
            let session = &member.session;
            let options = DeliveryOptions::new(&member, plan.message.into());
            let Some(options) = options.filter(|options| self.may_read(plan, session, options))
            else {
                continue;
            };
            if router
                .queues
                .capacity
                .refuses_over_memory_budget(session, options.qos)
                && may_refuse(plan)
            {
                refusing = Some(session.clone());
                continue;
            }
            let limits = router.queues.capacity.limits_of(session);
            let may_defer = router
                .queues
                .capacity
                .may_store_in_disk_backlog(session, options.qos);
            let all_limits = if may_defer {
                limits.with_backlog()
            } else {
                limits
            };
            if !session.lacks_space(1, &limits, None) {
                if !session.is_connected() {
                    has_taker = true;
                    continue;
                }
                group.set_may_be_full(session.is_congested());
                return None;
            }
            let until = match level {
                Some(level) => self.wait_until(router, plan, session, &limits, 1, level),
                None => None,
            };
            let verdict =
                decide_for_full_queue(router, plan, session, &all_limits, options.qos, level);
            if verdict == Verdict::Refuse
                && self.is_queue_full_after_making_room(router, plan, session, &all_limits, 1)
            {
                refusing = Some(session.clone());
            } else if verdict != Verdict::Disconnect {
                // A stalled clean member doesn't count: it would leave the message to a full member that refuses it.
                has_taker = true;
            }
            if until > latest {
                full = Some(member.session);
                latest = until;
            }
        }
        match full {
            Some(session) => Some(NotAdmitted::Wait(Obstacle::Queue(FullQueue::Local(
                session,
            )))),
            None if refusing.is_some() && !has_taker => Some(NotAdmitted::Refuse(refusing)),
            None => None,
        }
    }

    /// Returns whether a session may get the message. A client must not slow down publishers whose messages it may not
    /// read.
    fn may_read(&mut self, plan: &Plan<'_>, session: &Session, options: &DeliveryOptions) -> bool {
        let request = ReadRequest {
            topic: plan.message.topic,
            qos: options.qos,
            retain: options.retain,
        };
        !access::needs_read_permission_check(session, options.unchecked)
            || access::decide(session, request, &mut self.plugin_time) != ReadDecision::Denied
    }

    /// Returns the latest time until which messages wait for a queue, or `None` if they needn't wait. First drops less
    /// important messages from the queue, which may make the wait unnecessary.
    fn wait_until(
        &self,
        router: &Router,
        plan: &Plan<'_>,
        session: &Session,
        limits: &QueueLimits,
        messages: usize,
        level: QueueFillLevel,
    ) -> Option<Monotonic> {
        let overflow = &router.queues.capacity.overflow;
        let wait_until =
            || overflow.deadline_if_queue_is_full(session, messages, limits, level, None);
        if !session.is_congested() {
            return None;
        }
        let until = wait_until()?;
        if self.make_room(router, plan, session, limits) {
            wait_until()
        } else {
            Some(until)
        }
    }

    /// Returns whether a queue has no space for some messages, after it has dropped less important ones.
    fn is_queue_full_after_making_room(
        &self,
        router: &Router,
        plan: &Plan<'_>,
        session: &Session,
        limits: &QueueLimits,
        messages: usize,
    ) -> bool {
        let lacks_space = || session.lacks_space(messages, limits, None);
        if !lacks_space() {
            return false;
        }
        let has_dropped = self.make_room(router, plan, session, limits);
        !has_dropped || lacks_space()
    }

    fn make_room(
        &self,
        router: &Router,
        plan: &Plan<'_>,
        session: &Session,
        limits: &QueueLimits,
    ) -> bool {
        let qos = plan.message.qos;
        let bytes = plan.message.memory_bytes();
        let capacity = &router.queues.capacity;
        capacity.make_room(session, limits, qos, bytes, &self.outbox.counters)
    }
}

/// Returns whether this node refuses a message because a queue on another node is full.
pub(super) fn is_refused_by_other_node(router: &Router, plan: &Plan<'_>) -> bool {
    plan.message.qos != Qos::AtMostOnce
        && plan.remote.is_some()
        && may_refuse(plan)
        && router.queues.refused.matches(plan.topic, plan.message)
}

/// Returns whether a planned message is accepted, delayed, refused or dropped if the queue of `session` is full.
fn decide_for_full_queue(
    router: &Router,
    plan: &Plan<'_>,
    session: &Session,
    limits: &QueueLimits,
    delivery_qos: Qos,
    level: Option<QueueFillLevel>,
) -> Verdict {
    let capacity = &router.queues.capacity;
    decide(ResourceShortageDecisionInputs {
        can_wait: level.is_some(),
        can_be_refused: may_refuse(plan),
        ..capacity.decision_inputs_for_full_queue(session, limits, plan.message.qos, delivery_qos)
    })
}

/// Returns whether a message may be refused. Messages from other nodes may not, because their publishers would not
/// learn of it. Neither may the broker's own `$SYS` messages, because they contain the alarms about full queues.
fn may_refuse(plan: &Plan<'_>) -> bool {
    !plan.is_from_node && !is_local_sys_message(plan.message)
}
