//! Decides whether and how a received message is forwarded.

use dunlin_codec::{PropertiesBuf, Property, Publish};
use dunlin_session::BRIDGE_PROPERTY;
use dunlin_time::Monotonic;

use crate::topics::Topics;

/// Maximum number of bridges that a message may cross.
const MAX_HOPS: usize = 16;

/// Settings that decide whether and how a received message is forwarded.
pub(crate) struct IntakePolicy<'g> {
    pub now: Monotonic,
    pub topics: &'g Topics,
    /// Name that identifies this bridge in the user property [`BRIDGE_PROPERTY`].
    pub identity: &'g str,
    /// Whether to detect loops with the user property [`BRIDGE_PROPERTY`], which names the bridges that a message has
    /// crossed.
    pub loop_detection: bool,
    pub keep_retain: bool,
    /// Whether to queue messages for the destination. Otherwise they are dropped.
    pub queue_messages: bool,
    /// Whether to queue QoS 0 messages. Otherwise they are dropped, for example because the destination can't be
    /// reached.
    pub queue_qos_0: bool,
    pub pending_bytes: usize,
}

impl IntakePolicy<'_> {
    /// Whether the message has already crossed this bridge, or too many bridges.
    pub fn is_forwarding_loop(&self, publish: &Publish<'_>) -> bool {
        if !self.loop_detection || publish.properties.is_empty() {
            return false;
        }
        let mut hops = 0;
        for (key, bridge) in publish.properties.user_properties() {
            if key == BRIDGE_PROPERTY {
                hops += 1;
                if bridge == self.identity || hops >= MAX_HOPS {
                    return true;
                }
            }
        }
        false
    }

    /// Returns the properties with which the message is forwarded. `response_topic` replaces that of the message.
    pub fn properties_to_forward(
        &self,
        publish: &Publish<'_>,
        response_topic: Option<&str>,
    ) -> PropertiesBuf {
        let mut properties = PropertiesBuf::new();
        let own = self
            .loop_detection
            .then_some(Property::UserProperty(BRIDGE_PROPERTY, self.identity));
        for property in publish.properties.iter().chain(own) {
            let one_hop = matches!(
                property,
                Property::TopicAlias(_)
                    | Property::SubscriptionIdentifier(_)
                    | Property::MessageExpiryInterval(_)
            );
            let property = match (property, response_topic) {
                (Property::ResponseTopic(_), Some(topic)) => Property::ResponseTopic(topic),
                _ => property,
            };
            if !one_hop {
                // Can't fail: the properties were decoded or validated before, and the name of the bridge is short.
                let _ = properties.push(property);
            }
        }
        properties
    }
}
