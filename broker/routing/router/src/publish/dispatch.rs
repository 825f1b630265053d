//! Publishing of messages. Each thread has its own [`Dispatch`] for this.

mod flush;
mod numbered;
mod owned;
mod preview;

use std::num::NonZeroU64;
use std::sync::Arc;

use dunlin_codec::{Burst, BurstLimits, ReasonCode};
use dunlin_journal::Change;
use dunlin_metrics::WorkerCounters;
use dunlin_session::{Delivery, Message, MessageParts};
use dunlin_time::WallTime;
use dunlin_topic::{CacheLimits, ListLimit, MatchCache};

use super::burst::{self, PublishedBurst};
use super::delay::{Delayed, NotAdmitted, Obstacle};
use super::fan_out::FanOut;
use super::plan::Plan;
use super::slices::SliceOutcome;
use crate::acceptance::ProvenanceGenerator;
use crate::publication::{Origin, Publication, Published, Sender};
use crate::publish::keyless::prefer_local_partition;
use crate::queues::overflow::QueueFillLevel;
use crate::received::Sequence;
use crate::retained::scan::{ScanOutcome, ScanTurn};
use crate::retained::values::is_local_sys_message;
use crate::router::Router;
use crate::sessions::session::Session;
use crate::subscriptions::groups::{FIRST_GROUP_KEY, Group};
use crate::subscriptions::target::Target;

/// A thread's handle for publishing. Contains its cache of topic lookups, its counters and its unsent deliveries.
pub struct Dispatch {
    router: Arc<Router>,
    cache: MatchCache<Target>,
    scratch: Vec<u8>,
    fan_out: FanOut,
    acceptor: ProvenanceGenerator,
    /// Sequence of the last numbered message from another node.
    last_sequence: Option<Arc<Sequence>>,
}

/// Capacity above which the buffer for encoding messages is freed after use.
const MAX_SCRATCH_BYTES: usize = 64 * 1024;
/// Number of subscriptions and retained topics that a connection may scan before it yields to other connections. This
/// takes a few milliseconds; the runtime polls sockets only after it has run dozens of tasks.
const MAX_SCANNED_PER_TURN: usize = 10_000;

impl Router {
    /// Creates the [`Dispatch`] with which one thread publishes. `worker` is the thread's number, below
    /// [`Settings::workers`](crate::Settings::workers), or `None` if the thread owns no connections.
    pub fn dispatch(
        self: &Arc<Self>,
        worker: Option<u16>,
        counters: Arc<WorkerCounters>,
    ) -> Dispatch {
        let thread = worker.unwrap_or(self.settings().workers);
        let forwarder = self.cluster().map(|cluster| cluster.forwarder(worker));
        let plugin_time = self.queues.capacity.plugin_time();
        Dispatch::new(self, FanOut::new(thread, counters, forwarder, plugin_time))
    }

    /// Creates a [`Dispatch`] that delivers messages from other nodes, to local sessions only.
    pub fn dispatch_for_peers(self: &Arc<Self>, counters: Arc<WorkerCounters>) -> Dispatch {
        let plugin_time = self.queues.capacity.plugin_time();
        let mut fan_out = FanOut::new(self.settings().workers, counters, None, plugin_time);
        fan_out.is_for_peers = true;
        Dispatch::new(self, fan_out)
    }
}

impl Dispatch {
    fn new(router: &Arc<Router>, fan_out: FanOut) -> Self {
        let list_limit = ListLimit {
            targets: router.settings().large_fan_out,
            listed_from: FIRST_GROUP_KEY,
        };
        Dispatch {
            fan_out,
            acceptor: ProvenanceGenerator::new(&router.serials, router.queues.capacity.clock),
            router: router.clone(),
            cache: MatchCache::with_list_limit(CacheLimits::default(), list_limit),
            scratch: Vec::new(),
            last_sequence: None,
        }
    }

    /// Returns the router that this handle publishes to.
    pub fn router(&self) -> &Arc<Router> {
        &self.router
    }

    /// Sets the node from which the next messages come.
    pub fn set_source(&mut self, node: NonZeroU64) {
        self.fan_out.pace.source = node.get();
    }

    /// Returns this thread's metrics.
    pub fn counters(&self) -> &WorkerCounters {
        &self.fan_out.outbox.counters
    }

    /// Queues a message for all matching subscriptions on this node, and forwards it to other nodes. Usually doesn't
    /// copy a message out of its packet if this node neither delivers nor retains it.
    ///
    /// # Errors
    /// Returns the message if it must be stored and the store is busy. No subscriber has received it yet. Pass it to
    /// [`Dispatch::retry`] later.
    pub fn publish(&mut self, publication: Publication<'_>) -> Result<Published, Message> {
        // The cached time may be old, because callers that aren't connections may not flush for a long time.
        self.acceptor.clear_cached_time();
        let published = self.publish_from_sender(&publication, &Sender::default());
        published.map_err(|delayed| delayed.message)
    }

    /// Publishes a client's message like [`Dispatch::publish`].
    ///
    /// # Errors
    /// Returns the message with the [`Obstacle`] if it must wait, for example for a busy store or a full queue.
    #[inline]
    pub fn publish_from_sender(
        &mut self,
        publication: &Publication<'_>,
        sender: &Sender<'_>,
    ) -> Result<Published, Delayed> {
        let topic = publication.topic.as_str();
        self.with_number(publication.origin, topic, |dispatch, origin| {
            dispatch.publish_from_packet(publication, origin, sender)
        })
    }

    /// Publishes a message that is borrowed from its packet. `origin` replaces the one in `publication`.
    fn publish_from_packet(
        &mut self,
        publication: &Publication<'_>,
        origin: Origin,
        sender: &Sender<'_>,
    ) -> Result<Published, Delayed> {
        let Dispatch {
            router,
            cache,
            scratch,
            fan_out,
            acceptor,
            ..
        } = self;
        let mut parts = publication.parts();
        if !origin.is_from_other_node() {
            let expiry = &router.settings().message_expiry;
            if expiry.is_set() && !is_local_sys_message(&parts) {
                parts.expires = expiry.expiry_time_for(&parts, acceptor.cached_wall_time());
            }
            if router.subscriptions.partitions.may_have_keyless() {
                let matches = router.subscriptions.index.lookup(publication.topic, cache);
                prefer_local_partition(router, matches, acceptor);
            }
            parts.provenance = acceptor.encode_next_provenance(sender.client_id, sender.user_name);
        }
        let mut plan = Plan::new(
            router,
            cache,
            publication.topic,
            &parts,
            origin,
            fan_out.is_for_peers,
        );
        fan_out.plan_remote(&mut plan, origin, false);
        let admission = fan_out.check_admission(router, &plan, origin, sender);
        let obstacle = match admission {
            None => None,
            Some(NotAdmitted::Wait(obstacle)) => Some(obstacle),
            Some(NotAdmitted::Refuse(queue)) => return Ok(fan_out.refuse(router, &plan, queue)),
        };
        if !plan.needs_owned_message() && matches!(obstacle, None | Some(Obstacle::Store)) {
            fan_out.clear_retained_if_limit_reached(router, &plan);
            return Ok(fan_out.forward_without_local_delivery(router, &plan, origin));
        }
        let message = match sender.large_packet {
            None => Message::new(*plan.message, scratch),
            Some(packet) => Message::from_packet(*plan.message, packet, scratch),
        };
        fan_out.record_arrival(&message, origin);
        if scratch.capacity() > MAX_SCRATCH_BYTES {
            *scratch = Vec::new();
        }
        if let Some(obstacle) = obstacle {
            return Err(Delayed { message, obstacle });
        }
        fan_out.clear_retained_if_limit_reached(router, &plan);
        Ok(fan_out.execute(router, &message, plan, origin))
    }

    /// Returns the limits for [`Dispatch::publish_burst`].
    pub fn burst_limits(&self) -> BurstLimits {
        burst::limits(&self.router.settings().queue)
    }

    /// Queues all messages of a burst. `first` describes the first of them. Returns `None`, and has no effect, if they
    /// must be published one by one.
    pub fn publish_burst(
        &mut self,
        first: Publication<'_>,
        burst: Burst<'_>,
    ) -> Option<PublishedBurst> {
        let Dispatch {
            router,
            cache,
            scratch,
            fan_out,
            ..
        } = self;
        // No provenance (acceptance time, serial number and publisher) is created for these packets. They are only
        // routed together if all recipients are plain MQTT clients on this node and no delivery is stored, and such
        // deliveries don't use it.
        let parts = first.parts();
        let mut plan = Plan::new(router, cache, first.topic, &parts, first.origin, false);
        fan_out.plan_remote(&mut plan, first.origin, true);
        if !burst::is_possible(router, &plan) {
            return None;
        }
        let level = Some(QueueFillLevel::Full);
        let full_queue = fan_out.find_full_queue(router, &plan, burst.count, level);
        if full_queue.is_some() {
            // Only single messages can wait or be refused.
            return None;
        }
        Some(burst::queue(
            fan_out,
            router,
            &plan,
            first.origin,
            burst,
            scratch,
        ))
    }

    /// Publishes the messages of a burst like [`Dispatch::publish_from_sender`], but with one lookup. `first` describes
    /// the first of them. Stops before a message that must wait, and after one that the caller must react to.
    ///
    /// Returns the number of published messages and the result of the last one, whose commit covers all of them. The
    /// others were accepted. Returns `None` if no message was published.
    pub fn publish_each(
        &mut self,
        first: Publication<'_>,
        burst: Burst<'_>,
        sender: &Sender<'_>,
    ) -> Option<(usize, Published)> {
        let Dispatch {
            router,
            cache,
            scratch,
            fan_out,
            acceptor,
            ..
        } = self;
        let Publication { topic, origin, .. } = first;
        let first = first.parts();
        let first_plan = Plan::new(router, cache, topic, &first, origin, false);
        if !burst::may_share_lookup(router, &first_plan) {
            return None;
        }
        let matches = first_plan.matches;
        let mut count = 0;
        let mut last = Published::default();
        for payload in burst.payloads() {
            let parts = MessageParts {
                provenance: acceptor.encode_next_provenance(sender.client_id, sender.user_name),
                payload,
                ..first
            };
            let mut plan =
                Plan::for_subscription_batch(router, topic, &parts, matches, origin, false);
            fan_out.plan_remote(&mut plan, origin, false);
            let admission = fan_out.check_admission(router, &plan, origin, sender);
            if admission.is_some() {
                break;
            }
            let message = Message::new(parts, scratch);
            fan_out.record_arrival(&message, origin);
            let earlier_commit = last.commit;
            last = fan_out.execute(router, &message, plan, origin);
            last.commit = last.commit.max(earlier_commit);
            count += 1;
            if last.reason() != ReasonCode::Success
                || last.slow_consumer.is_some()
                || has_done_much(fan_out)
            {
                break;
            }
        }
        (count > 0).then_some((count, last))
    }

    /// Continues the oldest unfinished message with very many recipients: queues it for the next slice (batch) of them.
    pub fn run_large_fan_out_step(&mut self) -> SliceOutcome {
        let outcome = self.fan_out.run_large_fan_out_step(&self.router);
        self.flush();
        outcome
    }

    /// Queues a message with very many recipients for all remaining ones on the calling thread, and completes
    /// `published`. For callers that can't wait asynchronously.
    pub fn finish_fan_out_blocking(&mut self, published: &mut Published) {
        let is_incomplete = || !published.try_complete();
        self.fan_out
            .run_large_fan_outs_while(&self.router, is_incomplete);
    }

    /// Finishes the oldest large fan-out if too many are waiting. Must be called after a message with very many
    /// recipients, if its publisher doesn't wait for the result.
    pub(crate) fn limit_pending_fan_outs(&mut self) {
        self.fan_out.limit_pending_fan_outs(&self.router);
    }

    /// Queues retained messages for a session's new subscriptions, as many as fit. Only the session's own connection
    /// may call this.
    pub fn queue_retained(&mut self, session: &Session, wall: WallTime) -> ScanOutcome {
        let retained = &self.router.retained;
        let limits = &self.router.queue_limits(session);
        let fan_out = &mut self.fan_out;
        let mut turn = ScanTurn {
            wall,
            scanned: &mut fan_out.scanned,
            plugin_time: &mut fan_out.plugin_time,
            counters: &fan_out.outbox.counters,
        };
        retained.queue_for_new_subscriptions(session, limits, &mut turn)
    }

    /// Returns the state with which this thread queues messages.
    pub(crate) fn fan_out(&mut self) -> &mut FanOut {
        &mut self.fan_out
    }

    /// Returns this thread's time budget for plugin calls, and the counters for the plugins' access decisions.
    pub(crate) fn plugin_budget_and_counters(
        &mut self,
    ) -> (&mut crate::ports::PluginTime, &WorkerCounters) {
        (&mut self.fan_out.plugin_time, &self.fan_out.outbox.counters)
    }

    /// Passes a delivery of a shared subscription to another member, because the client of `session` may not read it.
    /// Only the session's own connection may call this, after it has taken the delivery from the queue.
    pub fn reassign_denied_shared_delivery(&mut self, session: &Session, delivery: &Delivery) {
        self.fan_out
            .reassign_denied_shared_delivery(&self.router, session, delivery);
    }

    /// Returns whether this thread has done so much work since the last [flush](Dispatch::flush) that it should yield
    /// to other connections.
    pub fn should_yield(&self) -> bool {
        has_done_much(&self.fan_out)
    }

    /// Passes the queued shared subscription messages of an ended session to other members, and drops its other
    /// messages. See [`FanOut::redistribute`].
    pub(crate) fn redistribute(
        &mut self,
        deliveries: impl IntoIterator<Item = Delivery>,
        left_groups: &[Arc<Group>],
        removal: Vec<Change<'static>>,
    ) {
        let router = &self.router;
        self.fan_out
            .redistribute(router, deliveries, left_groups, removal);
    }

    /// Redistributes a part of the backlog of a session that continues on another node; see
    /// [`FanOut::redistribute_copy`].
    pub(crate) fn redistribute_copy(
        &mut self,
        deliveries: Vec<Delivery>,
        left_groups: &[Arc<Group>],
        removal: Vec<Change<'static>>,
    ) {
        let router = &self.router;
        self.fan_out
            .redistribute_copy(router, deliveries, left_groups, removal);
    }

    /// Removes some outdated entries from the cache of topic lookups. Call it periodically.
    pub fn sweep(&mut self) {
        const MAX_SWEPT_ENTRIES: usize = 256;
        self.router
            .subscriptions
            .index
            .sweep(&mut self.cache, MAX_SWEPT_ENTRIES);
    }
}

#[inline]
fn has_done_much(fan_out: &FanOut) -> bool {
    fan_out.scanned > MAX_SCANNED_PER_TURN || fan_out.plugin_time.should_yield()
}
