//! Acknowledges QoS 1 and 2 messages to their source broker after they were delivered or dropped.
//!
//! After a reconnect, the source resends unacknowledged messages with the same packet IDs. The resent messages are
//! recognized and not forwarded twice.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::ops::Range;
use std::rc::Rc;

use dunlin_codec::{AckKind, PacketId, Publish, Qos, ReasonCode, encode_ack};
use dunlin_session::DeferredAck;
use dunlin_time::{Clock, Monotonic};
use foldhash::fast::RandomState;

use super::skipped::Original;
use crate::client::connection::Connection;
use crate::system::mapper::MessageOrigin;

/// Received messages with QoS 1 and 2 that are not acknowledged to their source broker yet.
#[derive(Default)]
pub(crate) struct Acknowledgements {
    /// The messages by packet ID.
    unacknowledged: HashMap<PacketId, Unacknowledged, RandomState>,
    /// Size of the topics and payloads in `unacknowledged`.
    bytes: usize,
    /// Delivered or dropped messages, which can now be acknowledged.
    finished: Vec<MessageOrigin>,
    hasher: RandomState,
}

/// A received message that is not acknowledged yet.
struct Unacknowledged {
    number: u64,
    arrived: Monotonic,
    /// Time at which the source broker accepted the message in milliseconds since 1970, if it is known.
    accepted_ms: Option<u64>,
    /// Sequence numbers of the messages that a mapper plugin has added after this one.
    added: Range<u64>,
    /// Number of messages that must still be delivered or dropped before this message is acknowledged. Counts the
    /// message itself and the extra messages that a mapper plugin has produced from it.
    unfinished: u64,
    fingerprint: u64,
    /// Copy for a dead letter, if a mapper plugin may have changed the message.
    original: Option<Rc<Original>>,
    /// Size of the topic and the payload.
    bytes: usize,
    qos: Qos,
    /// Handle for sending the acknowledgement later. `None` if the connection that delivered the message was lost.
    deferred_ack: Option<DeferredAck>,
    /// Whether the bridge finished (delivered or dropped) the message while the source broker was disconnected. The
    /// PUBACK or PUBREC couldn't be sent then, and is sent when the source broker retransmits the message.
    finished_while_disconnected: bool,
}

impl Acknowledgements {
    /// Adds a received message with this packet ID, origin and topic. Returns `false` if the message was
    /// received before. Then only its acknowledgement handle is updated.
    pub fn add(
        &mut self,
        id: PacketId,
        origin: MessageOrigin,
        accepted_ms: Option<u64>,
        topic: &str,
        publish: &Publish<'_>,
        deferred_ack: DeferredAck,
    ) -> bool {
        let fingerprint = self.hasher.hash_one((topic, publish.payload));
        let deferred_ack = Some(deferred_ack);
        if publish.dup
            && let Some(known) = self.unacknowledged.get_mut(&id)
            && known.fingerprint == fingerprint
        {
            known.deferred_ack = deferred_ack;
            if known.finished_while_disconnected {
                self.finished.push(MessageOrigin {
                    number: known.number,
                    packet_id: Some(id),
                    ..MessageOrigin::default()
                });
            }
            return false;
        }
        let unacknowledged = Unacknowledged {
            number: origin.number,
            arrived: origin.arrived,
            accepted_ms,
            added: 0..0,
            unfinished: 1,
            fingerprint,
            original: None,
            bytes: topic.len() + publish.payload.len(),
            qos: publish.qos,
            deferred_ack,
            finished_while_disconnected: false,
        };
        self.bytes += unacknowledged.bytes;
        if let Some(replaced) = self.unacknowledged.insert(id, unacknowledged) {
            self.bytes -= replaced.bytes;
        }
        true
    }

    /// Makes the acknowledgement of a message wait for the messages that the mapper plugin has added after it. `added`
    /// contains their sequence numbers.
    pub fn delay_ack_until_plugin_messages_finish(
        &mut self,
        origin: MessageOrigin,
        added: Range<u64>,
    ) {
        if let Some(message) = self.find(origin) {
            message.unfinished += added.end - added.start;
            message.added = added;
        }
    }

    /// Keeps the copy of a message that `copy` makes, until the message is acknowledged.
    pub fn keep_original(&mut self, origin: MessageOrigin, copy: impl FnOnce() -> Rc<Original>) {
        if let Some(message) = self.find(origin) {
            message.original.get_or_insert_with(copy);
        }
    }

    /// Returns the copy from [`Acknowledgements::keep_original`], also for a message that the plugin has added after it.
    pub fn original(&mut self, origin: MessageOrigin) -> Option<Rc<Original>> {
        self.find(origin)?.original.clone()
    }

    /// Marks a message as delivered or dropped, so that it can be acknowledged.
    pub fn finish(&mut self, origin: MessageOrigin) {
        self.finished.push(origin);
    }

    /// Acknowledges all delivered and dropped messages to the source broker. If it is disconnected, they are
    /// acknowledged when it sends them again. Returns whether it has acknowledged a message.
    pub fn send(&mut self, mut source: Option<&mut Connection>) -> bool {
        let before = self.unacknowledged.len();
        for MessageOrigin {
            number, packet_id, ..
        } in self.finished.drain(..)
        {
            let Some(id) = packet_id else {
                continue;
            };
            let Some(unacknowledged) = self
                .unacknowledged
                .get_mut(&id)
                .filter(|unacknowledged| unacknowledged.includes(number))
            else {
                continue;
            };
            if !unacknowledged.finish_one() {
                continue;
            }
            match (unacknowledged.deferred_ack, source.as_deref_mut()) {
                (Some(deferred_ack), Some(source)) => {
                    let output = &mut source.wire.output;
                    source
                        .client
                        .acknowledge_deferred(deferred_ack, ReasonCode::Success, output);
                    self.bytes -= unacknowledged.bytes;
                    self.unacknowledged.remove(&id);
                }
                _ => unacknowledged.finished_while_disconnected = true,
            }
        }
        self.unacknowledged.len() < before
    }

    /// Acknowledges a delivered message although earlier ones are unacknowledged, so that the next connection doesn't
    /// get it again. MQTT forbids this order [MQTT-4.6.0-2], but the local broker accepts it. The connection must be
    /// closed next.
    pub fn send_out_of_order(&mut self, origin: MessageOrigin, local: &mut Connection) {
        if !self.find(origin).is_some_and(Unacknowledged::finish_one) {
            return;
        }
        let (Some(id), Some(message)) = (origin.packet_id, self.forget_message(origin)) else {
            return;
        };
        let kind = match message.qos {
            Qos::ExactlyOnce => AckKind::Pubrec,
            _ => AckKind::Puback,
        };
        if message.deferred_ack.is_some() {
            let output = &mut local.wire.output;
            encode_ack(kind, id, ReasonCode::Success, local.version, output);
        }
    }

    /// Forgets a message of a lost connection, so that it counts as new when the source broker sends it again.
    pub fn forget(&mut self, origin: MessageOrigin) {
        self.forget_message(origin);
    }

    fn forget_message(&mut self, origin: MessageOrigin) -> Option<Unacknowledged> {
        let bytes = self.find(origin)?.bytes;
        self.bytes -= bytes;
        self.unacknowledged.remove(&origin.packet_id?)
    }

    fn find(&mut self, origin: MessageOrigin) -> Option<&mut Unacknowledged> {
        let message = self.unacknowledged.get_mut(&origin.packet_id?);
        message.filter(|message| message.includes(origin.number))
    }

    /// Discards the acknowledgement handles of a lost connection to the source broker.
    pub fn source_lost(&mut self) {
        self.unacknowledged
            .values_mut()
            .for_each(|unacknowledged| unacknowledged.deferred_ack = None);
    }

    /// Handles a new connection to the source broker. If the broker has not resumed the session, it won't resend
    /// unacknowledged messages, so they are forgotten.
    pub fn source_connected(&mut self, resumed: bool) {
        if !resumed {
            self.forget_all();
        }
    }

    /// Forgets all messages, so that they count as new if the source broker sends them again.
    pub fn forget_all(&mut self) {
        self.unacknowledged.clear();
        self.bytes = 0;
    }

    /// Returns the number of messages that are not acknowledged yet.
    pub fn unacknowledged(&self) -> usize {
        self.unacknowledged.len()
    }

    /// Returns when the oldest unacknowledged message was accepted, or else received, in milliseconds since 1970. Visits
    /// all messages.
    pub fn oldest_ms(&self, clock: Clock) -> Option<u64> {
        let oldest = self.unacknowledged.values().min_by_key(|it| it.number)?;
        let age = clock.now().monotonic - oldest.arrived;
        let arrived_ms = clock.system_ms().saturating_sub(age.as_millis() as u64);
        Some(oldest.accepted_ms.unwrap_or(arrived_ms))
    }

    /// Returns the number of unacknowledged messages, and the size of their topics and payloads.
    pub fn count_and_bytes(&self) -> (usize, usize) {
        debug_assert!(self.bytes == 0 || !self.unacknowledged.is_empty());
        (self.unacknowledged.len(), self.bytes)
    }
}

impl Unacknowledged {
    fn includes(&self, number: u64) -> bool {
        self.number == number || self.added.contains(&number)
    }

    /// Counts one message as delivered or dropped: either this received message, or an extra message that the mapper
    /// plugin has produced from it. Returns `true` if none is left, so that the received message can be acknowledged.
    fn finish_one(&mut self) -> bool {
        // Saturates, because a message is counted as finished a second time if its source broker resends it.
        self.unfinished = self.unfinished.saturating_sub(1);
        self.unfinished == 0
    }
}
