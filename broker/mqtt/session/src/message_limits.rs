//! Limits of a listener for the messages that its clients publish.

use dunlin_codec::ReasonCode;
use dunlin_topic::{TopicError, TopicName};

use crate::Failure;

/// Reason why a listener's [`ServerOptions`](crate::ServerOptions) don't allow a message. The server closes the
/// connection of a client that sends such a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageLimit {
    /// The QoS is above the listener's Maximum QoS.
    #[error("QoS above Maximum QoS [MQTT-3.2.2-11]")]
    Qos,
    /// The message has the RETAIN flag, but the listener doesn't support retained messages.
    #[error("retained messages are not supported [MQTT-3.2.2-14]")]
    Retain,
    /// The topic name is longer than the listener allows.
    #[error("the topic name exceeds the maximum length")]
    TopicLength,
    /// The topic name is invalid, or has more levels than the listener allows.
    #[error(transparent)]
    Topic(TopicError),
}

impl From<MessageLimit> for Failure {
    fn from(limit: MessageLimit) -> Self {
        let reason = match limit {
            MessageLimit::Qos => ReasonCode::QosNotSupported,
            MessageLimit::Retain => ReasonCode::RetainNotSupported,
            MessageLimit::TopicLength => ReasonCode::TopicNameInvalid,
            MessageLimit::Topic(error) => return Failure::topic_name(error),
        };
        Failure::new(reason, limit.to_string())
    }
}

/// Limits for topic names in messages from the peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicLimits {
    pub maximum_bytes: usize,
    pub maximum_levels: usize,
}

impl TopicLimits {
    /// Validates a topic name.
    #[inline]
    pub fn check(self, topic: &str) -> Result<TopicName<'_>, MessageLimit> {
        if topic.len() > self.maximum_bytes {
            return Err(MessageLimit::TopicLength);
        }
        TopicName::new_bounded(topic, self.maximum_levels).map_err(MessageLimit::Topic)
    }
}
