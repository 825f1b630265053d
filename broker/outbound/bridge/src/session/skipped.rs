//! Messages that are skipped, and the form in which they are stored as dead letters.

use std::cell::Cell;
use std::rc::Rc;

use dunlin_codec::{Properties, PropertiesBuf, Property, Qos};
use dunlin_session::{BRIDGE_PROPERTY, Message, MessageParts, Provenance};
use dunlin_topic::{LEVELS_CEILING, TopicName};

use crate::system::mapper::{MessageOrigin, TransitMessage};

/// Topic of a stored dead letter whose message has no valid one.
const INVALID_TOPIC: &str = "$invalid";

/// A message that is skipped.
#[derive(Clone, Copy, Default)]
pub(crate) struct Skipped<'m> {
    pub origin: MessageOrigin,
    pub topic: &'m str,
    pub qos: Qos,
    pub retain: bool,
    pub properties: Properties<'m>,
    pub payload: &'m [u8],
    /// Skipped message from which the dead letter copies the ID, the timestamp and the publisher. `None` for MQTT
    /// bridges, which don't keep them.
    pub metadata: Option<&'m TransitMessage>,
    /// Whether the access rules of the destination broker deny the message.
    pub is_denied: bool,
}

/// A message as its source has sent it. The messages that a mapper plugin has made from it share it.
pub(crate) struct Original {
    pub message: Message,
    pub is_stored: Cell<bool>,
}

impl<'m> From<&'m TransitMessage> for Skipped<'m> {
    fn from(message: &'m TransitMessage) -> Self {
        Skipped {
            origin: message.origin,
            topic: message.source_topic.as_deref().unwrap_or(&message.topic),
            qos: message.qos,
            retain: message.retain,
            properties: message.properties.as_properties(),
            payload: &message.payload,
            metadata: Some(message),
            is_denied: false,
        }
    }
}

impl Skipped<'_> {
    /// Returns the properties of a dead letter. It starts a new route, so it doesn't name the bridges that the message has
    /// crossed.
    pub fn dead_letter_properties(&self) -> PropertiesBuf {
        let mut properties = PropertiesBuf::new();
        for property in self.properties.iter() {
            if !matches!(property, Property::UserProperty(BRIDGE_PROPERTY, _)) {
                // Can't fail: the property was encoded before.
                let _ = properties.push(property);
            }
        }
        properties
    }

    /// Copies the message, which the mapper plugin must not have changed.
    pub fn to_original(self) -> Rc<Original> {
        let mut provenance = Vec::new();
        if let Some(known) = self.metadata.and_then(provenance_of) {
            known.encode(&mut provenance);
        }
        let topic = TopicName::new_bounded(self.topic, LEVELS_CEILING);
        let properties = self.dead_letter_properties();
        let parts = MessageParts {
            // Shortages keep QoS 0 out of the store, for example a tenant's full quota.
            qos: self.qos.max(Qos::AtLeastOnce),
            retain: self.retain,
            topic: topic.map_or(INVALID_TOPIC, TopicName::as_str),
            forwarded: properties.as_properties().as_bytes(),
            provenance: &provenance,
            payload: self.payload,
            ..MessageParts::default()
        };
        Rc::new(Original {
            message: Message::new(parts, &mut Vec::new()),
            is_stored: Cell::new(false),
        })
    }
}

fn provenance_of(message: &TransitMessage) -> Option<Provenance<'_>> {
    let id = u128::from_str_radix(message.id.as_deref()?, 16).ok()?;
    Some(Provenance {
        accepted_ms: (id >> 64) as u64,
        serial: id as u64,
        client_id: message.client_id.as_deref().unwrap_or_default(),
        user_name: message.user_name.as_deref().unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_with_qos_0_is_stored_with_qos_1() {
        let message = TransitMessage::new("t".into(), Vec::new());
        assert_eq!(message.qos, Qos::AtMostOnce);
        let original = Skipped::from(&message).to_original();
        assert_eq!(original.message.qos(), Qos::AtLeastOnce);
    }
}
