//! Filtering of published messages before they are routed.

use crate::{Client, Plugin, Property, Qos};

/// Plugin that passes, changes or drops published messages. Must answer within a millisecond.
///
/// The topic filters in its manifest select the messages.
///
/// ```
/// use dunlin_sdk::{Client, Filter, Manifest, Message, Plugin, Verdict};
///
/// #[derive(serde::Deserialize)]
/// struct NoEmpty {}
///
/// impl Plugin for NoEmpty {
///     fn describe() -> Manifest {
///         dunlin_sdk::manifest!().topics(["sensors/#"])
///     }
/// }
///
/// impl Filter for NoEmpty {
///     fn on_publish(&mut self, _: &Client, message: &Message) -> Verdict {
///         if message.payload.is_empty() {
///             Verdict::Drop("an empty reading".into())
///         } else {
///             Verdict::Pass
///         }
///     }
/// }
///
/// dunlin_sdk::filter!(NoEmpty);
/// ```
pub trait Filter: Plugin {
    /// Decides what to do with a published message.
    fn on_publish(&mut self, client: &Client, message: &Message) -> Verdict;

    /// Returns the topic filters that select the messages for this configuration. Only called if the manifest has
    /// [`configures_topics`](crate::Manifest::configures_topics).
    fn configured_topics(&self) -> Vec<String> {
        Self::describe().topics
    }
}

/// Published message. The publisher is already authorized to publish it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// Topic name.
    pub topic: String,
    /// Application payload.
    pub payload: Vec<u8>,
    /// QoS level.
    pub qos: Qos,
    /// RETAIN flag.
    pub retain: bool,
    /// User properties.
    pub user_properties: Vec<Property>,
    /// Content Type (MQTT 5, 3.3.2.3.9).
    pub content_type: Option<String>,
}

impl Message {
    /// Creates a QoS 0 message.
    pub fn new(topic: impl Into<String>, payload: impl Into<Vec<u8>>) -> Self {
        Message {
            topic: topic.into(),
            payload: payload.into(),
            ..Message::default()
        }
    }
}

/// Changes to a message. `None` keeps a part unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replacement {
    /// New topic name. The publisher must be authorized to publish to it.
    pub topic: Option<String>,
    /// New payload.
    pub payload: Option<Vec<u8>>,
    /// New user properties, which replace all existing ones.
    pub user_properties: Option<Vec<Property>>,
    /// New Content Type.
    pub content_type: Option<String>,
}

/// Decision about a published message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Forward the message unchanged.
    Pass,
    /// Drop the message for this reason, which `dunlin drops` shows. The publisher receives the reason code "Not
    /// authorized", unless the plugin [checks payloads](crate::Manifest::checks_payloads).
    Drop(String),
    /// Forward the message with these changes.
    Replace(Replacement),
}

impl Verdict {
    /// Forwards the message with a new payload.
    pub fn payload(payload: impl Into<Vec<u8>>) -> Self {
        Verdict::Replace(Replacement {
            payload: Some(payload.into()),
            ..Replacement::default()
        })
    }
}
