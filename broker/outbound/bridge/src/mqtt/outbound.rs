//! Messages that a bridge publishes to the destination broker.

use std::time::Duration;

use dunlin_codec::{PacketId, PropertiesBuf, Property, PublishParts, Qos, ReasonCode};
use dunlin_session::{BRIDGE_PROPERTY, Message, MessageParts, SessionId};
use dunlin_time::{Monotonic, Now};

use super::features::{Feature, Features};
use crate::client::connection::Connection;
use crate::session::skipped::Skipped;
use crate::system::mapper::{MessageOrigin, TransitMessage};

/// A message for the destination broker.
pub(super) struct OutboundMessage {
    /// Position in the queue for the destination broker. Unlike the number in `origin`, it is unique.
    pub sequence: u64,
    pub origin: MessageOrigin,
    /// Topic at the source broker, if it is needed for a dead letter.
    source_topic: Option<Box<str>>,
    pub message: Message,
    /// Time when the message was last published.
    pub sent_at: Monotonic,
    pub attempts: u8,
    /// Reason code with which the destination broker has last refused the message.
    pub refusal: Option<ReasonCode>,
    /// Number of connections that have ended while the message was in flight.
    pub lost_connections: u8,
    /// Value of the counter of messages accepted by the destination broker, at the time when the broker first refused
    /// this message. If the counter has grown since, the broker works in general and refuses only this message.
    pub accepted_before: Option<u64>,
    /// Whether the message is a notification about the connection status of the bridge.
    pub is_status: bool,
    /// Whether the message was counted as dropped while it was in flight. A resumed session still has to complete it.
    pub is_discarded: bool,
    /// Whether an operator has skipped the message while it was in flight. It is discarded, and not retransmitted.
    pub is_skipped: bool,
}

impl OutboundMessage {
    /// Creates a message for the destination broker from the output of the mapper plugin.
    pub fn new(now: Now, mapped: TransitMessage, scratch: &mut Vec<u8>) -> Self {
        let lives = |seconds: u32| now.wall + Duration::from_secs(seconds.into());
        let properties = with_bridge_property_first(&mapped.properties);
        let parts = MessageParts {
            publisher: SessionId::from_u64(mapped.origin.number),
            qos: mapped.qos,
            retain: mapped.retain,
            expires: mapped.expiry.map(lives),
            topic: &mapped.topic,
            forwarded: properties.as_properties().as_bytes(),
            provenance: &[],
            payload: &mapped.payload,
        };
        OutboundMessage {
            origin: mapped.origin,
            source_topic: mapped.source_topic,
            ..OutboundMessage::unsent(Message::new(parts, scratch))
        }
    }

    /// Creates a retained QoS 1 message about the connection status of the bridge.
    pub fn status(topic: &str, payload: &[u8], scratch: &mut Vec<u8>) -> Self {
        let parts = MessageParts {
            qos: Qos::AtLeastOnce,
            retain: true,
            topic,
            payload,
            ..MessageParts::default()
        };
        OutboundMessage {
            is_status: true,
            ..OutboundMessage::unsent(Message::new(parts, scratch))
        }
    }

    fn unsent(message: Message) -> Self {
        OutboundMessage {
            sequence: 0,
            origin: MessageOrigin::default(),
            source_topic: None,
            is_discarded: false,
            is_skipped: false,
            message,
            sent_at: Monotonic::default(),
            attempts: 0,
            refusal: None,
            lost_connections: 0,
            accepted_before: None,
            is_status: false,
        }
    }

    /// Returns the approximate memory use of the message in bytes.
    pub fn bytes(&self) -> usize {
        size_of::<OutboundMessage>() + self.message.memory_bytes()
    }

    /// Whether the outcome of the message has yet to be counted in the traffic statistics and acknowledged to the
    /// source broker. `false` for status notifications, and for messages that were already counted as dropped.
    pub fn needs_outcome_recorded(&self) -> bool {
        !self.is_status && !self.is_discarded
    }

    /// Returns the QoS of the message on the connection `to`, before features that the broker has rejected are removed.
    pub fn qos(&self, to: &Connection) -> Qos {
        self.message.qos().min(to.maximum_qos)
    }

    /// Returns the optional MQTT features (RETAIN, QoS 2, loop detection properties) that the message would use on the
    /// connection `to` if none were turned off. The caller must subtract the features that the broker has rejected.
    pub fn optional_mqtt_features_on(&self, to: &Connection) -> Features {
        let first = self.message.properties().iter().next();
        let has_marks = to.version.has_properties() && first.as_ref().is_some_and(is_loop_mark);
        Features::NONE
            .with_if(Feature::Retain, self.message.retain() && to.retain)
            .with_if(Feature::Qos2, self.qos(to) == Qos::ExactlyOnce)
            .with_if(Feature::LoopMarks, has_marks)
    }

    /// Returns the message as it is sent: reduced to what the destination broker supports, and without the features in
    /// `omitted`.
    pub fn adapted(&self, to: &Connection, omitted: Features, scratch: &mut Vec<u8>) -> Message {
        let mut parts = self.message.parts();
        parts.qos = self.qos(to);
        if omitted.contains(Feature::Qos2) {
            parts.qos = parts.qos.min(Qos::AtLeastOnce);
        }
        parts.retain &= to.retain && !omitted.contains(Feature::Retain);
        let mut unmarked = PropertiesBuf::new();
        if omitted.contains(Feature::LoopMarks) {
            let all = self.message.properties().iter();
            for property in all.filter(|it| !is_loop_mark(it)) {
                // Can't fail: the property was encoded before.
                let _ = unmarked.push(property);
            }
            parts.forwarded = unmarked.as_properties().as_bytes();
        } else if (parts.qos, parts.retain) == (self.message.qos(), self.message.retain()) {
            return self.message.clone();
        }
        Message::new(parts, scratch)
    }

    /// Returns the content of the message for its dead letter.
    pub fn skipped(&self) -> Skipped<'_> {
        Skipped {
            origin: self.origin,
            topic: self.source_topic.as_deref().unwrap_or(self.message.topic()),
            qos: self.message.qos(),
            retain: self.message.retain(),
            properties: self.message.properties(),
            payload: self.message.payload(),
            metadata: None,
            is_denied: self.refusal == Some(ReasonCode::NotAuthorized),
        }
    }
}

/// Returns the size in bytes of a message's PUBLISH packet if it uses no topic alias.
pub(super) fn packet_bytes(message: &Message, to: &Connection) -> usize {
    let parts = PublishParts {
        qos: message.qos(),
        topic: message.topic_bytes(),
        packet_id: (message.qos() != Qos::AtMostOnce).then_some(PacketId::MIN),
        forwarded: message.encoded_forwarded_properties(),
        message_expiry_interval: message.expires().map(|_| 0),
        payload: message.payload(),
        ..PublishParts::default()
    };
    parts.encoded_len(to.version)
}

fn is_loop_mark(property: &Property<'_>) -> bool {
    matches!(property, Property::UserProperty(BRIDGE_PROPERTY, _))
}

/// Moves the user properties [`BRIDGE_PROPERTY`] to the front, where the local broker expects them.
fn with_bridge_property_first(properties: &PropertiesBuf) -> PropertiesBuf {
    let all = || properties.as_properties().iter();
    let mut sorted = PropertiesBuf::new();
    for property in all()
        .filter(is_loop_mark)
        .chain(all().filter(|one| !is_loop_mark(one)))
    {
        // Can't fail: the property was encoded before.
        let _ = sorted.push(property);
    }
    sorted
}
