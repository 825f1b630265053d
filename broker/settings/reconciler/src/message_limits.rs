//! Limits for messages that operators and plugins publish without an MQTT connection.

use std::num::NonZeroU16;

use dunlin_codec::{Packet, Publish, Qos, Version, encoded_len};
use dunlin_config::Config;
use dunlin_connection::{CONTROL_TOPIC_REFUSAL, PublishRefusal, is_control_topic};
use dunlin_router::admission::{ResourceShortageDecisionInputs, Shortage, Verdict, decide};
use dunlin_topic::{TopicError, TopicName, tenant};

/// Reason why a message may not be published.
#[derive(Debug, thiserror::Error)]
pub enum LimitError {
    #[error("{part} has {bytes} bytes, but limits.{key} allows {limit}")]
    Size {
        part: &'static str,
        bytes: u64,
        key: &'static str,
        limit: u64,
    },
    #[error("topic: {CONTROL_TOPIC_REFUSAL}")]
    ControlTopic,
    #[error("topic: names that start with $ are reserved for the broker")]
    SystemTopic,
    #[error("topic: exceeds limits.topic_levels")]
    TopicLevels,
    #[error("topic: {0}")]
    Topic(TopicError),
}

/// Limits that the configuration sets for the messages of clients.
#[derive(Clone, Copy, Debug)]
pub struct MessageLimits {
    topic_levels: usize,
    topic_bytes: usize,
    payload_bytes: u64,
    packet_bytes: u64,
}

impl MessageLimits {
    pub fn new(config: &Config) -> Self {
        let limits = &config.limits;
        MessageLimits {
            topic_levels: limits.topic_levels.into(),
            topic_bytes: limits.topic_length.into(),
            payload_bytes: limits.payload_size.map_or(u64::MAX, |size| size.0),
            packet_bytes: limits.packet_size.0,
        }
    }

    /// Checks a message, and returns its topic.
    ///
    /// # Errors
    /// The topic is invalid or reserved, or a client couldn't send the message. The error starts with the name of the
    /// offending part.
    pub fn check<'t>(
        &self,
        topic: &'t str,
        payload: &[u8],
        qos: Qos,
    ) -> Result<TopicName<'t>, LimitError> {
        let exceeds = |part, bytes: u64, key, limit: u64| {
            if bytes <= limit {
                return Ok(());
            }
            Err(LimitError::Size {
                part,
                bytes,
                key,
                limit,
            })
        };
        let (topic_bytes, limit) = (topic.len() as u64, self.topic_bytes as u64);
        exceeds("topic:", topic_bytes, "topic_length", limit)?;
        let name = match TopicName::new_bounded(topic, self.topic_levels) {
            Ok(_) if is_control_topic(topic) => Err(LimitError::ControlTopic),
            Ok(_) if tenant::local(topic).starts_with('$') => Err(LimitError::SystemTopic),
            Err(TopicError::TooDeep) => Err(LimitError::TopicLevels),
            other => other.map_err(LimitError::Topic),
        }?;
        let bytes = payload.len() as u64;
        exceeds("payload:", bytes, "payload_size", self.payload_bytes)?;
        let publish = Publish {
            topic,
            payload,
            qos,
            packet_id: (qos != Qos::AtMostOnce).then_some(NonZeroU16::MIN),
            ..Publish::default()
        };
        let bytes = encoded_len(&Packet::Publish(publish), Version::Mqtt311) as u64;
        exceeds(
            "payload: the packet",
            bytes,
            "packet_size",
            self.packet_bytes,
        )?;
        Ok(name)
    }
}

/// Returns why a message is refused for lack of disk space, or `None` if it isn't.
pub fn refusal_on_full_disk(is_storage_low: bool, qos: Qos, retain: bool) -> Option<&'static str> {
    let case = ResourceShortageDecisionInputs::of_client(
        Shortage::DiskSpace,
        retain || qos != Qos::AtMostOnce,
    );
    let is_refused = is_storage_low && decide(case) == Verdict::Refuse;
    PublishRefusal::StorageFull.cause().filter(|_| is_refused)
}
