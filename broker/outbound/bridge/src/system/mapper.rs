//! Interface for plugins that modify bridged messages.

use std::time::Duration;

use dunlin_codec::{PacketId, PropertiesBuf, Qos};
use dunlin_sdk::sparkplug::LazyBirth;
use dunlin_time::Monotonic;

/// Modifies messages between the two brokers of a bridge, or before a webhook sends them.
///
/// The bridge calls the mapper on its own task, so the mapper must return within milliseconds. A batch contains the
/// messages that a bridge has received since the last call, or those of one webhook request. Messages that the mapper
/// removes are acknowledged to their source like delivered ones. Messages that it adds with [`TransitMessage::new`]
/// delay the acknowledgement of the message before them, and get their timestamp and ID afterwards.
///
/// After a failure, the mapper gets messages one at a time, and may get a copy of another message as a test, whose
/// result is discarded. A message on which it keeps failing while it accepts another one is skipped.
pub trait Mapper: Send + Sync {
    /// Processes messages from the local broker to the remote broker or web server. For a bridge, their topics are
    /// already renamed for the remote broker.
    ///
    /// # Errors
    /// The mapper failed. It must leave `batch` unchanged, because it gets the same messages again later.
    fn egress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError>;

    /// Processes messages from the remote to the local broker. Their topics are already renamed for the local broker.
    ///
    /// # Errors
    /// The mapper failed. It must leave `batch` unchanged, because it gets the same messages again later.
    fn ingress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError>;

    /// Checks a message before it becomes part of a batch.
    ///
    /// # Errors
    /// The mapper can never process the message, for example because of its size. The message is skipped at once.
    fn check(&self, _message: &TransitMessage) -> Result<(), MapperError> {
        Ok(())
    }

    /// Returns whether the mapper never changes a message. Otherwise, a copy of each is kept for its dead letter.
    fn is_identity(&self) -> bool {
        false
    }
}

/// A mapper that doesn't change any messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdentityMapper;

impl Mapper for IdentityMapper {
    fn egress(&self, _: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        Ok(())
    }

    fn ingress(&self, _: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        Ok(())
    }

    fn is_identity(&self) -> bool {
        true
    }
}

/// Error of a [`Mapper`], as text for the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MapperError(pub String);

/// A message on its way between the brokers of a bridge, or to the web server of a webhook.
#[derive(Debug, Default)]
pub struct TransitMessage {
    /// Topic at the destination broker. If it is not a valid topic name, the message is dropped.
    pub topic: String,
    /// Payload of the message.
    pub payload: Vec<u8>,
    /// QoS for the destination broker. Reduced if the broker supports only lower ones.
    pub qos: Qos,
    /// Whether the message is retained.
    pub retain: bool,
    /// MQTT 5 properties: payload format, content type, response topic, correlation data and user properties.
    pub properties: PropertiesBuf,
    /// Remaining lifetime in seconds, if the message expires.
    pub expiry: Option<u32>,
    /// Time at which the first node accepted the message, in milliseconds since 1970. It is stored with the message. 0
    /// for MQTT bridges.
    pub timestamp: u64,
    /// ID of the message, as 32 lower-case hexadecimal digits. It is unique in the cluster, and the same for every
    /// retransmission and after failovers. `None` for messages that Dunlin 0.2.0 has stored.
    pub id: Option<Box<str>>,
    /// Client ID of the publisher. `None` for the broker's own messages and those that Dunlin 0.2.0 has stored.
    pub client_id: Option<Box<str>>,
    /// User name of the publisher. `None` if the publisher is anonymous, or if `client_id` is `None`.
    pub user_name: Option<Box<str>>,
    /// Birth certificate of a Sparkplug message from the local broker. It is looked up by the original topic, because
    /// the renamed topic could belong to another tenant.
    pub birth: Option<LazyBirth>,
    pub(crate) origin: MessageOrigin,
    /// Topic at the source broker. Only kept if it was renamed, or the remote system has a dead-letter topic.
    pub(crate) source_topic: Option<Box<str>>,
}

/// Identifies a message at its source broker, so that it can be acknowledged there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MessageOrigin {
    /// Sequence number among the messages of one direction of the bridge, or 0 if the bridge itself has created the
    /// message.
    ///
    /// An extra message that a mapper plugin has produced from a QoS 1 or 2 message gets its own number, because the
    /// original is acknowledged only after the extra message is finished. Other messages from the plugin have 0.
    pub number: u64,
    /// Packet ID on the connection to the source broker, for messages with QoS 1 or 2.
    pub packet_id: Option<PacketId>,
    /// Time when the message arrived, or when its `expiry` was last updated.
    pub arrived: Monotonic,
    /// Whether the message arrived as a dead letter of any remote system.
    pub is_dead_letter: bool,
}

impl TransitMessage {
    /// Creates a message that a mapper plugin can add to a batch.
    pub fn new(topic: String, payload: Vec<u8>) -> Self {
        TransitMessage {
            topic,
            payload,
            ..TransitMessage::default()
        }
    }

    /// Returns a copy of the message that is not linked to the source broker, so that nothing is acknowledged for it.
    pub(crate) fn detached_copy(&self) -> Self {
        TransitMessage {
            qos: self.qos,
            retain: self.retain,
            properties: self.properties.clone(),
            expiry: self.expiry,
            timestamp: self.timestamp,
            id: self.id.clone(),
            client_id: self.client_id.clone(),
            user_name: self.user_name.clone(),
            birth: self.birth.clone(),
            ..TransitMessage::new(self.topic.clone(), self.payload.clone())
        }
    }

    /// Reduces `expiry` by the full seconds that have passed since its last update. Returns `false` if the message has
    /// expired.
    pub(crate) fn update_expiry(&mut self, now: Monotonic) -> bool {
        let Some(expiry) = self.expiry else {
            return true;
        };
        let seconds = (now - self.origin.arrived).as_secs();
        let passed = u32::try_from(seconds).unwrap_or(u32::MAX);
        let Some(left) = expiry.checked_sub(passed) else {
            return false;
        };
        self.expiry = Some(left);
        self.origin.arrived = self.origin.arrived + Duration::from_secs(seconds);
        true
    }

    /// Returns the approximate memory use of the message in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let metadata = [&self.id, &self.client_id, &self.user_name];
        let metadata: usize = metadata.into_iter().flatten().map(|it| it.len()).sum();
        size_of::<TransitMessage>() + self.content_bytes() + metadata
    }

    /// Returns the size in bytes of the message's topic, properties and payload.
    pub(crate) fn content_bytes(&self) -> usize {
        let properties = self.properties.as_properties().as_bytes().len();
        self.topic.len() + self.payload.len() + properties
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_reduced_by_full_seconds() {
        let mut mapped = TransitMessage::new("t".into(), Vec::new());
        assert!(mapped.update_expiry(Monotonic(u64::MAX)));
        mapped.expiry = Some(3);
        mapped.origin.arrived = Monotonic(500);
        for (now, alive, left) in [
            (1_400, true, 3),
            (1_600, true, 2),
            (2_400, true, 2),
            (3_500, true, 0),
            (4_499, true, 0),
            (4_500, false, 0),
        ] {
            assert_eq!(mapped.update_expiry(Monotonic(now)), alive, "{now}");
            assert_eq!(mapped.expiry, Some(left), "{now}");
        }
    }
}
