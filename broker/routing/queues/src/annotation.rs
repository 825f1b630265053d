//! User Properties that queues and streams add to messages.

use std::fmt::NumBuffer;

use bytes::Bytes;
use dunlin_codec::{PropertiesBuf, Property, Qos};
use dunlin_session::{Message, MessageParts, Provenance};

/// User Property with the number of a delivery from a queue, starting at 1.
pub const DELIVERY_COUNT_PROPERTY: &str = "delivery-count";

/// User Property with the offset of a message in its stream.
pub const OFFSET_PROPERTY: &str = "offset";

/// User Property with the index of the partition to which the offset of a message belongs.
pub const PARTITION_PROPERTY: &str = "partition";

/// User Property with the time at which a message of a stream was accepted, in microseconds since 1970. Its precision
/// is a millisecond.
pub const TIME_PROPERTY: &str = "ts";

/// User Property with the key of a stream's message, as in EMQX. For a tenant's reader, the client ID of a publisher
/// outside the tenant is empty.
const KEY_PROPERTY: &str = "key";

/// User Property with the topic to which a message was published, if its consumer gets another topic.
const ORIGINAL_TOPIC_PROPERTY: &str = "original-topic";

/// Capacity above which a buffer is freed after use.
const MAX_BUFFER_BYTES: usize = 4 << 10;

/// Payload size from which an annotated copy shares the payload with the source message instead of copying it.
const MIN_ZERO_COPY_PAYLOAD_BYTES: usize = 2 << 10;

struct Payload(Message);

impl AsRef<[u8]> for Payload {
    fn as_ref(&self) -> &[u8] {
        self.0.payload()
    }
}

/// Copies messages and adds User Properties such as `delivery-count` to the copies. If the publisher has set a User
/// Property with the same name as an added one, the added property replaces it.
#[derive(Default)]
pub struct Annotator {
    properties: Vec<u8>,
    scratch: Vec<u8>,
    empty_placeholder_message: Option<Message>,
}

impl Annotator {
    /// Returns a copy of a queue's message with the User Property `delivery-count`.
    pub fn for_consumer(&mut self, message: &Message, deliveries: u32) -> Message {
        self.copy(
            message,
            &[(DELIVERY_COUNT_PROPERTY, deliveries.into())],
            None,
            None,
        )
    }

    /// Returns a copy of a stream's message with the User Properties `offset` and `ts`, and `partition` and `key` if given.
    pub fn annotate_stream_message(
        &mut self,
        message: &Message,
        partition: Option<u16>,
        offset: u64,
        key: Option<&str>,
    ) -> Message {
        let offset = (OFFSET_PROPERTY, offset);
        let time = (TIME_PROPERTY, accepted_ms(message).saturating_mul(1000));
        let key = key.map(|key| (KEY_PROPERTY, key));
        match partition {
            Some(index) => self.copy(
                message,
                &[offset, time, (PARTITION_PROPERTY, index.into())],
                key,
                None,
            ),
            None => self.copy(message, &[offset, time], key, None),
        }
    }

    /// Returns a copy of a message with another topic, and with `original` in the User Property `original-topic`. Returns
    /// `None` if the topic is too long for MQTT.
    pub fn with_topic(
        &mut self,
        message: &Message,
        topic: &str,
        original: &str,
    ) -> Option<Message> {
        if topic.len() > usize::from(u16::MAX) {
            return None;
        }
        let original = (ORIGINAL_TOPIC_PROPERTY, original);
        Some(self.copy(message, &[], Some(original), Some(topic)))
    }

    /// Returns an empty message, which a client's session keeps in place of a sent but unacknowledged message to save
    /// memory. The empty message is created by the first call and then reused.
    pub fn empty_placeholder_message(&mut self) -> Message {
        let parts = MessageParts {
            qos: Qos::AtLeastOnce,
            ..MessageParts::default()
        };
        self.empty_placeholder_message
            .get_or_insert_with(|| Message::new(parts, &mut Vec::new()))
            .clone()
    }

    fn copy(
        &mut self,
        message: &Message,
        added: &[(&str, u64)],
        text: Option<(&str, &str)>,
        topic: Option<&str>,
    ) -> Message {
        self.properties.clear();
        if !message.encoded_forwarded_properties().is_empty() {
            let kept = properties_without(message, |name| {
                added.iter().any(|(added_name, _)| *added_name == name)
                    || text.is_some_and(|(text_name, _)| text_name == name)
            });
            self.properties
                .extend_from_slice(kept.as_properties().as_bytes());
        }
        for &(name, number) in added {
            put_number_property(&mut self.properties, name, number);
        }
        if let Some((name, value)) = text {
            // The limit only cuts a client ID that the prefix of its tenant has made too long for MQTT.
            let value = &value[..value.floor_char_boundary(u16::MAX.into())];
            put_user_property(&mut self.properties, name, value.as_bytes());
        }
        let source = message.parts();
        let parts = MessageParts {
            topic: topic.unwrap_or(source.topic),
            forwarded: &self.properties,
            ..source
        };
        let copy = if parts.payload.len() < MIN_ZERO_COPY_PAYLOAD_BYTES {
            Message::new(parts, &mut self.scratch)
        } else {
            let payload = Bytes::from_owner(Payload(message.clone()));
            Message::from_packet(parts, &payload, &mut self.scratch)
        };
        if self.scratch.capacity() > MAX_BUFFER_BYTES {
            *self = Annotator::default();
        }
        copy
    }
}

/// Returns the properties of a message without some User Properties.
pub(crate) fn properties_without(
    message: &Message,
    is_removed: impl Fn(&str) -> bool,
) -> PropertiesBuf {
    let mut kept = PropertiesBuf::new();
    for property in message.properties().iter() {
        if !matches!(property, Property::UserProperty(name, _) if is_removed(name)) {
            // This can't fail, because the property comes from a valid message.
            let _ = kept.push(property);
        }
    }
    kept
}

/// Returns when a message was accepted, in milliseconds since 1970, or 0 if that is unknown.
pub(crate) fn accepted_ms(message: &Message) -> u64 {
    Provenance::decode(message.provenance()).map_or(0, |provenance| provenance.accepted_ms)
}

/// Appends a User Property with a decimal number. Writes the bytes directly, because formatting and validating the property
/// would take most of the time of a replay.
fn put_number_property(out: &mut Vec<u8>, name: &str, number: u64) {
    let mut digits = NumBuffer::new();
    put_user_property(out, name, number.format_into(&mut digits).as_bytes());
}

/// Appends a User Property whose name and value are valid MQTT strings.
#[inline]
fn put_user_property(out: &mut Vec<u8>, name: &str, value: &[u8]) {
    const USER_PROPERTY: u8 = 0x26;
    out.push(USER_PROPERTY);
    for text in [name.as_bytes(), value] {
        out.extend_from_slice(&(text.len() as u16).to_be_bytes());
        out.extend_from_slice(text);
    }
}
