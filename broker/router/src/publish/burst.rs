//! Routing of a [`Burst`] as one message, with one lookup and one entry in each subscriber's queue.
//!
//! This shortcut only covers the common case: ordinary clients on this node that get the messages with QoS 0 and need no
//! permission check. A queue splits a burst as soon as it matters that there are several messages.

use dunlin_codec::{Burst, BurstLimits, Qos};
use dunlin_metrics::Counter;
use dunlin_session::{Arrival, Message};

use super::fan_out::FanOut;
use super::plan::{LocalDelivery, Plan};
use crate::publication::Published;
use crate::router::Router;
use crate::sessions::access;
use crate::sessions::session::QueueOwner;
use crate::settings::QueueLimits;
use crate::subscriptions::target::Target;

/// Limits for bursts. Larger packets gain nothing, because copying their payloads dominates.
const MAX_BURST: BurstLimits = BurstLimits {
    count: 256,
    bytes: 16 * 1024,
    packet_bytes: 2048,
};
/// Upper bound of the memory that a queued message needs in addition to its packet.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// Returns the limits for bursts. A burst takes at most a quarter of a queue, so that it still fits when the queue is half
/// full and its publisher is told to wait.
pub(super) fn limits(queue: &QueueLimits) -> BurstLimits {
    // Offline sessions store each message by itself.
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

/// Returns whether all recipients in the plan for the first message of a burst can get the burst as a whole.
pub(super) fn is_possible(router: &Router, plan: &Plan<'_>) -> bool {
    let is_ordinary = |target: &Target| match target {
        Target::Session(target) => {
            target.session.owner() == QueueOwner::Client
                && target.flags.delivery_qos(Qos::AtMostOnce) == Qos::AtMostOnce
                && !access::needs_check(&target.session, target.flags.needs_access_check())
        }
        Target::Group(_) | Target::Observer(_) => false,
    };
    !plan.is_sliced
        && plan.remote.is_none()
        && !plan.matches.is_empty()
        && !router.queues.capacity.pressure.is_over()
        && plan.matches.iter().all(is_ordinary)
}

/// Queues a burst for the recipients in the plan for its first message.
pub(super) fn queue(
    fan_out: &mut FanOut,
    router: &Router,
    plan: &Plan<'_>,
    burst: Burst<'_>,
    scratch: &mut Vec<u8>,
) -> Published {
    let (topic, outbox) = (plan.message.topic, &mut fan_out.outbox);
    let message = Message::from_burst(plan.message.publisher, topic, burst, scratch);
    message.set_arrival(Arrival {
        at_us: outbox.counters.turn_start_us(),
        from_node: false,
    });
    fan_out.scanned += plan.matches.len();
    let mut published = Published::default();
    plan.for_each_local(|local| {
        let LocalDelivery::Session(session, Some(options)) = local else {
            return;
        };
        published.matched += 1;
        let delivery = options.into_delivery(message.clone(), None);
        let slow_consumer = &mut published.slow_consumer;
        if !outbox.offer(&router.queues, session, delivery, false, slow_consumer) {
            published.full += 1;
            let capacity = &router.queues.capacity;
            capacity.report_dropped(session, topic, &outbox.counters);
            let others = burst.count as u64 - 1;
            outbox.counters.add(Counter::DroppedQueueFull, others);
        }
    });
    published
}
