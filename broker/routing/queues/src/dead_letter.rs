//! Form in which a dead letter is stored: its message, with the circumstances in User Properties.

use dunlin_codec::{Properties, PropertiesBuf, Property, Qos};
use dunlin_session::{Message, MessageParts, Provenance};

use crate::annotation::properties_without;
use crate::link::Item;
use crate::management::DeadLetter;

const PREFIX: &str = "dunlin-dead-letter-";
const REASON: &str = "dunlin-dead-letter-reason";
const CONSUMER: &str = "dunlin-dead-letter-worker";
const DELIVERIES: &str = "dunlin-dead-letter-deliveries";
const TIME: &str = "dunlin-dead-letter-ms";
/// Only present if the message has come from a remote system.
const INCOMING: &str = "dunlin-dead-letter-incoming";

/// Returns the dead letter for a message.
pub(crate) fn wrap(
    message: &Message,
    reason: &str,
    consumer: &str,
    deliveries: u32,
    now_ms: u64,
) -> Message {
    let mut properties = original_properties(message);
    let deliveries = deliveries.to_string();
    let time = now_ms.to_string();
    for (name, value) in [
        (REASON, reason),
        (CONSUMER, consumer),
        (DELIVERIES, &deliveries),
        (TIME, &time),
    ] {
        // This can't fail, because a client ID is a valid text in MQTT.
        let _ = properties.push(Property::UserProperty(name, value));
    }
    copy(message, properties.as_properties(), message.provenance())
}

/// Marks a dead letter from [`wrap`] as one that a bridge or connector has received.
pub(crate) fn mark_incoming(letter: &Message) -> Message {
    let mut properties = properties_without(letter, |_| false);
    // This can't fail, because the property is short.
    let _ = properties.push(Property::UserProperty(INCOMING, "true"));
    copy(letter, properties.as_properties(), letter.provenance())
}

pub(crate) fn is_incoming(letter: &Message) -> bool {
    let mut properties = letter.properties().user_properties();
    properties.any(|(name, _)| name == INCOMING)
}

/// Returns the message of a dead letter, with its ID and time.
pub(crate) fn original(letter: &Message) -> Message {
    let properties = original_properties(letter);
    copy(letter, properties.as_properties(), letter.provenance())
}

/// Returns the message of a dead letter as if it was accepted now, so that `max_age` starts again.
pub(crate) fn for_retry(letter: &Message, now_ms: u64) -> Message {
    let mut provenance = Vec::new();
    if let Some(before) = Provenance::decode(letter.provenance()) {
        Provenance {
            accepted_ms: now_ms,
            ..before
        }
        .encode(&mut provenance);
    }
    copy(
        letter,
        original_properties(letter).as_properties(),
        &provenance,
    )
}

/// Returns the [ID](DeadLetter::id) by which operators select a dead letter.
pub(crate) fn id(letter: &Message) -> String {
    Provenance::decode(letter.provenance()).map_or_else(String::new, |provenance| provenance.id())
}

/// Reads a stored dead letter.
pub(crate) fn describe(item: &Item) -> DeadLetter {
    let letter = &item.message;
    let value = |wanted| {
        let mut properties = letter.properties().user_properties();
        properties
            .find(|(name, _)| *name == wanted)
            .map_or("", |(_, value)| value)
    };
    DeadLetter {
        id: id(letter),
        position: item.number,
        partition: None,
        message: original(letter),
        reason: value(REASON).into(),
        consumer: value(CONSUMER).into(),
        deliveries: value(DELIVERIES).parse().unwrap_or_default(),
        failed_ms: value(TIME).parse().unwrap_or_default(),
        is_incoming: is_incoming(letter),
    }
}

fn original_properties(message: &Message) -> PropertiesBuf {
    properties_without(message, |name| name.starts_with(PREFIX))
}

fn copy(message: &Message, properties: Properties<'_>, provenance: &[u8]) -> Message {
    // The old provenance may stand for the source properties, which the copy must keep.
    let changed = MessageParts {
        forwarded: properties.as_bytes(),
        ..message.parts()
    };
    let (forwarded, _) = changed.expanded();
    let parts = MessageParts {
        // Use at least QoS 1, because a full store drops messages with QoS 0.
        qos: message.qos().max(Qos::AtLeastOnce),
        expires: None,
        forwarded: &forwarded,
        provenance,
        ..changed
    };
    Message::new(parts, &mut Vec::new())
}

#[cfg(test)]
mod tests {
    use dunlin_session::SessionId;

    use super::*;

    #[test]
    fn a_dead_letter_keeps_its_source() {
        let source = Message::encode_source("pump", Some("ann"), false);
        let provenance = [&[0; 17][..], &b"\x04pumpann"[..]].concat();
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: true,
            expires: None,
            topic: "t",
            forwarded: &source,
            provenance: &provenance,
            payload: b"on",
        };
        let letter = wrap(&Message::new(parts, &mut Vec::new()), "rejected", "c", 1, 2);
        assert!(letter.expanded_properties().starts_with(&source));
        assert_eq!(for_retry(&letter, 3).expanded_properties()[..], source[..]);

        let incoming = mark_incoming(&letter);
        assert!(is_incoming(&incoming) && !is_incoming(&letter));
        assert_eq!(id(&original(&incoming)), id(&letter));
        // A publisher can't set the mark.
        assert!(!is_incoming(&wrap(&incoming, "rejected", "c", 1, 2)));
    }
}
