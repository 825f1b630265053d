//! Mapping of messages between the local and a remote broker.

use crate::{Plugin, Property, Qos};

/// Plugin that passes, changes, drops and adds messages of a bridge. Must answer within 50
/// milliseconds, while the bridge waits.
///
/// ```
/// use dunlin_sdk::{Bridge, Fate, Manifest, Plugin, bridge::Message};
///
/// /// Adds the name of this site to outgoing messages.
/// #[derive(serde::Deserialize)]
/// struct Site {
///     name: String,
/// }
///
/// impl Plugin for Site {
///     fn describe() -> Manifest {
///         dunlin_sdk::manifest!().schema(r#"{"required": ["name"]}"#)
///     }
/// }
///
/// impl Bridge for Site {
///     fn egress(&mut self, _: &str, mut message: Message) -> Fate {
///         message.user_properties.push(("site".into(), self.name.clone()));
///         Fate::Replace(message)
///     }
/// }
///
/// dunlin_sdk::bridge!(Site);
/// ```
///
/// The parameter `bridge` is the bridge's name in the configuration.
pub trait Bridge: Plugin {
    /// Maps a message from the local to the remote broker.
    fn egress(&mut self, bridge: &str, message: Message) -> Fate {
        let _ = (bridge, message);
        Fate::Pass
    }

    /// Maps a message from the remote to the local broker.
    fn ingress(&mut self, bridge: &str, message: Message) -> Fate {
        let _ = (bridge, message);
        Fate::Pass
    }

    /// Maps a batch from the local to the remote broker. Returns the messages in the order in which
    /// they will be published.
    ///
    /// Implement this method instead of [`Bridge::egress`] to add messages or to process several
    /// together.
    ///
    /// # Errors
    /// An error is logged by the broker, which keeps the batch and tries again after a second.
    fn egress_all(&mut self, bridge: &str, batch: Vec<Message>) -> Result<Vec<Mapped>, String> {
        Ok(map_each(batch, |message| self.egress(bridge, message)))
    }

    /// Maps a batch from the remote to the local broker, with the same rules as
    /// [`Bridge::egress_all`].
    ///
    /// # Errors
    /// An error is logged by the broker, which keeps the batch and tries again after a second.
    fn ingress_all(&mut self, bridge: &str, batch: Vec<Message>) -> Result<Vec<Mapped>, String> {
        Ok(map_each(batch, |message| self.ingress(bridge, message)))
    }
}

/// Message that passes through a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// Topic name at the receiving broker.
    pub topic: String,
    /// Application payload.
    pub payload: Vec<u8>,
    /// QoS for publishing at the receiving broker, which may reduce it to its maximum QoS.
    pub qos: Qos,
    /// RETAIN flag.
    pub retain: bool,
    /// Remaining message expiry interval in seconds. `None` if the message doesn't expire.
    pub expires_in: Option<u32>,
    /// Payload Format Indicator (MQTT 5, 3.3.2.3.2): whether the payload is UTF-8 text.
    pub text: bool,
    /// Content Type (MQTT 5, 3.3.2.3.9).
    pub content_type: Option<String>,
    /// Response Topic (MQTT 5, 3.3.2.3.5).
    pub response_topic: Option<String>,
    /// Correlation Data (MQTT 5, 3.3.2.3.6).
    pub correlation_data: Option<Vec<u8>>,
    /// User properties. Keep those named `dunlin-bridge`, because bridges use them to detect
    /// message loops.
    pub user_properties: Vec<Property>,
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

/// Result of mapping a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Forward the message unchanged.
    Pass,
    /// Drop the message. It counts as delivered.
    Drop,
    /// Forward this message instead.
    Replace(Message),
}

/// Message returned for a batch.
///
/// The indexes in [`Pass`](Mapped::Pass) and [`Replace`](Mapped::Replace) must be in ascending
/// order without repetition. Messages whose index is missing are dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mapped {
    /// Forward the message at this index of the batch unchanged. Indexes start at 0.
    Pass(u32),
    /// Forward this message instead of the one at this index.
    Replace(u32, Message),
    /// Publish an additional message. It belongs to the nearest preceding `Pass` or `Replace` in
    /// the list: the sender of that message only gets its acknowledgement once the additional
    /// message is delivered too.
    Add(Message),
}

fn map_each(batch: Vec<Message>, mut fate: impl FnMut(Message) -> Fate) -> Vec<Mapped> {
    let fates = (0..)
        .zip(batch)
        .map(|(index, message)| match fate(message) {
            Fate::Pass => Some(Mapped::Pass(index)),
            Fate::Drop => None,
            Fate::Replace(other) => Some(Mapped::Replace(index, other)),
        });
    fates.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Manifest;

    /// Forwards only the topic `a` to the remote broker, and prefixes incoming topics with the
    /// bridge's name.
    #[derive(serde::Deserialize)]
    struct Gate {}

    impl Plugin for Gate {
        fn describe() -> Manifest {
            Manifest::new("gate", "1.0.0")
        }
    }

    impl Bridge for Gate {
        fn egress(&mut self, _: &str, message: Message) -> Fate {
            if message.topic == "a" {
                Fate::Pass
            } else {
                Fate::Drop
            }
        }

        fn ingress(&mut self, bridge: &str, message: Message) -> Fate {
            Fate::Replace(Message {
                topic: format!("{bridge}/{}", message.topic),
                ..message
            })
        }
    }

    #[test]
    fn batches_are_mapped_message_by_message() {
        let batch = || ["b", "a", "b", "a"].map(|topic| Message::new(topic, "x"));
        let out = Gate {}.egress_all("plant", batch().into());
        assert_eq!(out, Ok(vec![Mapped::Pass(1), Mapped::Pass(3)]));
        let back = Gate {}.ingress_all("plant", vec![Message::new("a", "x")]);
        let other = Message::new("plant/a", "x");
        assert_eq!(back, Ok(vec![Mapped::Replace(0, other)]));
    }
}
