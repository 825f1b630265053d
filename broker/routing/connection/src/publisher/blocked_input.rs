//! Received packets that wait, and the reason for the delay.

use std::sync::Arc;

use dunlin_codec::{Packet, Publish, Qos};
use dunlin_router::Session;
use dunlin_time::Monotonic;

use crate::client::filter_changes::FilterChanges;
use crate::publisher::delayed::DelayedPublish;
use crate::publisher::derived_publish::DerivedPublish;
use crate::publisher::large_fan_out::UnfinishedPublish;
use crate::publisher::obstacle_wait::StoreOrQueueWait;

/// Number of bytes of received packets waiting to be handled above which the client's socket is no longer read.
const MAX_WAITING_BYTES: usize = 64 * 1024;

pub(super) struct BlockedInput {
    pub reason: WaitReason,
    pub packets: Vec<u8>,
    /// Whether the waiting packets include a QoS 0 message. New QoS 0 messages must then wait, too, to keep their order
    /// [MQTT-4.6.0-6].
    pub has_qos_0: bool,
}

pub(super) enum WaitReason {
    /// The queue of a subscriber is more than half full.
    SlowConsumer {
        session: Arc<Session>,
        until: Monotonic,
    },
    /// The store is still writing earlier changes, or the queue of a subscriber is full.
    Delayed(Box<DelayedPublish>),
    /// The client's last message has very many recipients, and is not in all their queues yet.
    FanOut(Box<UnfinishedPublish>),
    /// Messages that filter plugins have derived from the client's last one are not in all their queues yet.
    Derived(Box<DerivedPublish>),
    /// Other connections are polled first, because this one has done much work, for example for messages with many
    /// recipients, or is closing.
    Yield {
        /// Whether the next poll of this connection is already scheduled.
        requested: bool,
    },
    /// The next packet needs the worker's [budget](crate::worker::budget) for expensive work.
    Budget,
    /// A SUBSCRIBE or UNSUBSCRIBE isn't complete, because the worker's budget is spent.
    Filters(Box<FilterChanges>),
    /// The next packet exceeds a rate limit of the client.
    RateLimit,
    /// The client waits for its next slice of time for plugins.
    PluginTime,
}

/// Placeholder for the wait reason after a wait has ended: a yield that was already made, so the waiting packets are
/// handled on the next check.
pub(super) const WAIT_ENDED: WaitReason = WaitReason::Yield { requested: true };

impl BlockedInput {
    pub fn obstacle(&self) -> Option<&StoreOrQueueWait> {
        match &self.reason {
            WaitReason::Delayed(delayed) => Some(&delayed.wait),
            WaitReason::Derived(messages) => messages.store_or_queue_wait(),
            _ => None,
        }
    }

    /// Returns whether a new packet may be handled before the packets that are already waiting.
    pub fn may_overtake_waiting_packets(&self, packet: &Packet<'_>) -> bool {
        match packet {
            Packet::Puback(_)
            | Packet::Pubrec(_)
            | Packet::Pubrel(_)
            | Packet::Pubcomp(_)
            | Packet::Pingreq => true,
            // QoS 0 messages that aren't retained don't need the store. A message with a topic alias must wait, because
            // a waiting packet may define this alias.
            Packet::Publish(publish) => {
                matches!(&self.reason, WaitReason::Delayed(it) if it.waits_for_store())
                    && publish.qos == Qos::AtMostOnce
                    && !publish.retain
                    && !self.has_qos_0
                    && publish.properties.topic_alias().is_none()
            }
            _ => false,
        }
    }

    pub fn push(&mut self, packet: &Packet<'_>, raw: &[u8]) {
        let is_qos_0 = |publish: &Publish<'_>| publish.qos == Qos::AtMostOnce;
        self.has_qos_0 |= matches!(packet, Packet::Publish(publish) if is_qos_0(publish));
        self.packets.extend_from_slice(raw);
    }

    pub fn is_full(&self) -> bool {
        self.packets.len() > MAX_WAITING_BYTES
    }
}
