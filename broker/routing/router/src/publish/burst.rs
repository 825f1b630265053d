//! Routing of a [`Burst`] with one lookup, and one lock for each subscriber's queue.
//!
//! This shortcut only covers the common case: ordinary clients on this node that need no permission check and for which
//! nothing is stored. A burst with QoS 0 is one entry in a queue, which is split when its messages must be handled
//! separately. Above QoS 0, each message has its own entry, because it is acknowledged separately.

use std::sync::Arc;

use dunlin_codec::{Burst, BurstLimits, Qos};
use dunlin_metrics::Counter;
use dunlin_session::{Message, MessageParts};

use super::fan_out::FanOut;
use super::plan::{LocalDelivery, Plan};
use crate::publication::Origin;
use crate::queues::limits::QueueLimits;
use crate::queues::outbox::note_outcome;
use crate::router::Router;
use crate::sessions::access;
use crate::sessions::session::{QueueOwner, Session};
use crate::subscriptions::target::Target;

/// Limits for bursts, which are runs of PUBLISH packets that are routed with one lookup. Larger packets gain nothing,
/// because copying their payloads dominates.
const MAX_BURST: BurstLimits = BurstLimits {
    count: 256,
    bytes: 16 * 1024,
    packet_bytes: 2048,
};
/// Maximum number of matching subscriptions for a burst above QoS 0, which is queued without yielding to other clients.
const MAX_SUBSCRIPTIONS_ABOVE_QOS_0: usize = 32;
/// Upper bound of the memory that a queued message needs in addition to its packet.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// Result of publishing a burst: consecutive PUBLISH packets of one client that have the same topic and are routed
/// together.
#[derive(Default)]
pub struct PublishedBurst {
    /// Positions of the messages above QoS 0 that no subscriber has accepted, in ascending order.
    pub refused: Vec<usize>,
    /// Subscriber whose queue is more than half full; see
    /// [`Published::slow_consumer`](crate::Published::slow_consumer).
    pub slow_consumer: Option<Arc<Session>>,
}

/// Returns the limits for bursts. A burst takes at most a quarter of a queue, so that it still fits when the queue is
/// half full and its publisher is told to wait.
pub(super) fn limits(queue: &QueueLimits) -> BurstLimits {
    // With `keep_qos_0`, there are no bursts, because offline sessions store each message separately.
    let messages = if queue.keep_qos_0 { 0 } else { queue.messages };
    let bytes = queue.bytes / 8;
    BurstLimits {
        count: MAX_BURST
            .count
            .min(messages / 4)
            .min(bytes / MESSAGE_OVERHEAD_BYTES),
        bytes: MAX_BURST.bytes.min(bytes),
        ..MAX_BURST
    }
}

/// Returns whether a burst (consecutive PUBLISH packets with the same topic) can be queued in one step for all
/// recipients in `plan`, which is the routing plan for its first message.
pub(super) fn is_possible(router: &Router, plan: &Plan<'_>) -> bool {
    let qos = plan.message.qos;
    let is_ordinary = |target: &Target| match target {
        Target::Session(target) => {
            target.session.owner() == QueueOwner::Client
                // The space for a burst is checked for one copy of each message.
                && (target.identifier.is_none() || !plan.matches.has_duplicates)
                && target.flags.delivery_qos(qos) <= qos
                && (qos == Qos::AtMostOnce || !target.session.is_stored())
                && !access::needs_read_permission_check(
                    &target.session,
                    target.flags.needs_access_check(),
                )
        }
        Target::Partition(_) | Target::Group(_) | Target::Observer(_) => false,
    };
    !plan.is_sliced
        && plan.remote.is_none()
        && !plan.matches.is_empty()
        && !router.queues.capacity.pressure.is_over()
        && !router.settings().message_expiry.is_set()
        && (qos == Qos::AtMostOnce || plan.matches.len() <= MAX_SUBSCRIPTIONS_ABOVE_QOS_0)
        && plan.matches.iter().all(is_ordinary)
}

/// Returns whether the messages of a burst can be published one after the other with the matches in `plan`, which is the
/// routing plan for its first message.
pub(super) fn may_share_lookup(router: &Router, plan: &Plan<'_>) -> bool {
    // The partition of a message depends on the serial number that is chosen for it.
    let is_partition = |target: &Target| matches!(target, Target::Partition(_));
    !plan.is_sliced
        && !plan.matches.is_empty()
        && !router.settings().message_expiry.is_set()
        && !plan.matches.iter().any(is_partition)
}

/// Queues all messages of a burst for the recipients that were planned for the burst's first message.
pub(super) fn queue(
    fan_out: &mut FanOut,
    router: &Router,
    plan: &Plan<'_>,
    origin: Origin,
    burst: Burst<'_>,
    scratch: &mut Vec<u8>,
) -> PublishedBurst {
    if burst.qos == Qos::AtMostOnce {
        let message =
            Message::from_burst(plan.message.publisher, plan.message.topic, burst, scratch);
        fan_out.record_arrival(&message, origin);
        return queue_as_one(fan_out, router, plan, &message);
    }
    let mut messages = std::mem::take(&mut fan_out.burst_messages);
    messages.extend(burst.payloads().map(|payload| {
        let message = Message::new(
            MessageParts {
                payload,
                ..*plan.message
            },
            scratch,
        );
        fan_out.record_arrival(&message, origin);
        message
    }));
    let published = queue_as_separate_entries(fan_out, router, plan, &mut messages);
    messages.clear();
    fan_out.burst_messages = messages;
    published
}

/// Queues a burst (consecutive PUBLISH packets with the same topic) with QoS 0 as a single entry in each subscriber's
/// queue. `message` is a container that holds the payloads of all these packets.
fn queue_as_one(
    fan_out: &mut FanOut,
    router: &Router,
    plan: &Plan<'_>,
    message: &Message,
) -> PublishedBurst {
    let outbox = &mut fan_out.outbox;
    fan_out.scanned += plan.matches.len();
    let mut published = PublishedBurst::default();
    plan.for_each_local(|local| {
        let LocalDelivery::Session(session, Some(options)) = local else {
            return;
        };
        let delivery = options.into_delivery(message.clone(), None);
        let slow_consumer = &mut published.slow_consumer;
        let is_accepted = outbox.offer(&router.queues, session, delivery, false, slow_consumer);
        if !is_accepted {
            let capacity = &router.queues.capacity;
            capacity.report_dropped(session, plan.message.topic, &outbox.counters);
            let others = message.count() as u64 - 1;
            outbox.counters.add(Counter::DroppedQueueFull, others);
            if capacity.pressure.is_over() {
                outbox.counters.add(Counter::DroppedMemory, others);
            }
        }
    });
    published
}

/// Queues each message of a burst above QoS 0 as a separate queue entry. If a session belongs to this thread and has
/// enough space, its queue is locked only once for all entries.
fn queue_as_separate_entries(
    fan_out: &mut FanOut,
    router: &Router,
    plan: &Plan<'_>,
    messages: &mut Vec<Message>,
) -> PublishedBurst {
    let count = messages.len();
    let is_for_one = plan.matches.len() == 1;
    let outbox = &mut fan_out.outbox;
    let capacity = &router.queues.capacity;
    fan_out.scanned += plan.matches.len() * count;
    let mut published = PublishedBurst::default();
    let mut recipients = 0;
    // Number of recipients that have refused each message. Empty until the first refusal.
    let mut refusals = Vec::new();
    plan.for_each_local(|local| {
        let LocalDelivery::Session(session, options) = local else {
            return;
        };
        recipients += 1;
        let Some(options) = options else { return };
        let delivery = |message| options.clone().into_delivery(message, None);
        if session.worker() == outbox.thread
            && options.qos != Qos::AtMostOnce
            && let Some(space) =
                session.lock_queue_if_messages_fit(messages, &options.identifiers, &capacity.limits)
        {
            // If there is only one recipient, the messages are moved instead of cloned, which saves two atomic
            // operations per message.
            let pushed = if is_for_one {
                space.fill(messages.drain(..).map(delivery))
            } else {
                space.fill(messages.iter().cloned().map(delivery))
            };
            note_outcome(session, pushed, &mut published.slow_consumer);
            return;
        }
        for (position, delivery) in messages.iter().cloned().map(delivery).enumerate() {
            let slow_consumer = &mut published.slow_consumer;
            let is_accepted = outbox.offer(&router.queues, session, delivery, false, slow_consumer);
            if !is_accepted {
                capacity.report_dropped(session, plan.message.topic, &outbox.counters);
                if options.qos != Qos::AtMostOnce {
                    capacity.disconnect_slow_subscriber(session, &outbox.counters);
                }
                refusals.resize(count, 0);
                refusals[position] += 1;
            }
        }
    });
    let positions = 0..refusals.len();
    published.refused = positions
        .filter(|position| refusals[*position] == recipients)
        .collect();
    published
}
