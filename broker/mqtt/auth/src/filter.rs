//! Interface for filters that change or drop published messages before they are routed.

use dunlin_codec::{Properties, Qos};
use dunlin_topic::TopicName;

use crate::Principal;

/// Inspects messages that a client may publish, and can change or drop them.
///
/// Called for each message, so implementations must respond from memory within microseconds.
pub trait PublishFilter: Send + Sync {
    /// Returns the name of the filter for logs.
    fn name(&self) -> &str;

    /// Returns whether the filter wants to see messages for `topic`.
    fn applies_to(&self, topic: TopicName<'_>) -> bool;

    /// Returns whether the filter drops messages because of their payloads, and not because of their publishers.
    fn checks_payloads(&self) -> bool {
        false
    }

    /// Returns whether publishers may learn why the filter has dropped their messages.
    fn explains_drops(&self) -> bool {
        false
    }

    /// Returns whether the filter sees and sets topics without the publisher's mount point.
    fn uses_client_topics(&self) -> bool {
        false
    }

    /// Returns whether the filter may answer with [derived messages](Replacement::derived).
    fn derives_messages(&self) -> bool {
        false
    }

    /// Returns whether the filter also receives the broker's messages about client events on the topics to which it
    /// applies. The filter can't change or drop these messages.
    fn observes_client_events(&self) -> bool {
        false
    }

    /// Returns whether a will on `topic`, which its client can't repeat, is published although the filter is
    /// [unavailable](FilterOutcome::Unavailable).
    fn passes_will_on_failure(&self, _topic: TopicName<'_>) -> bool {
        false
    }

    /// Decides whether a message is published unchanged, changed or dropped.
    fn on_publish(&self, principal: &Principal, message: &PublishedMessage<'_>) -> FilterOutcome;
}

/// Message that its publisher is authorized to publish. Earlier filters may have changed it.
#[derive(Clone, Copy, Debug)]
pub struct PublishedMessage<'a> {
    /// Topic of the message.
    pub topic: TopicName<'a>,
    /// Topic with the publisher's mount point, even if `topic` omits the mount point for this filter.
    pub mounted_topic: &'a str,
    /// Payload of the message.
    pub payload: &'a [u8],
    /// QoS of the message.
    pub qos: Qos,
    /// Whether the message has the RETAIN flag.
    pub retain: bool,
    /// Properties of the PUBLISH.
    pub properties: Properties<'a>,
}

/// Result of a publish filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterOutcome {
    /// Publish the message unchanged.
    Pass,
    /// Drop the message. The text contains the reason.
    Drop(String),
    /// Publish the message with these changes.
    Replace(Replacement),
    /// The filter could not decide, through no fault of the client. The message is dropped.
    Unavailable,
}

/// Changes to a message. Fields that are `None` stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replacement {
    /// New topic name of the message. The publisher must be authorized to publish to it.
    pub topic: Option<String>,
    /// New payload of the message.
    pub payload: Option<Vec<u8>>,
    /// User properties that replace all user properties of the message.
    pub user_properties: Option<Vec<(String, String)>>,
    /// New content type of the message.
    pub content_type: Option<String>,
    /// Messages to publish after this one, if it is accepted. Requires [`PublishFilter::derives_messages`].
    pub derived: Vec<DerivedMessage>,
}

/// Message that a filter has created from a published one. Neither access rules nor filters apply to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DerivedMessage {
    /// Topic of the message, without the publisher's mount point.
    pub topic: String,
    /// Payload of the message.
    pub payload: Vec<u8>,
    /// QoS of the message.
    pub qos: Qos,
    /// Whether the message has the RETAIN flag.
    pub retain: bool,
}
