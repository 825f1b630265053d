use std::sync::Arc;

use dunlin_codec::{AckKind, Publish, Qos, Version};
use dunlin_topic::TopicName;

use crate::alias::IncomingAliases;
use crate::inbound::ReceivedPublish;
use crate::message_limits::TopicLimits;
use crate::{Acknowledgement, Failure, Inbound};

/// Valid PUBLISH from the peer, which the application must handle.
#[derive(Debug)]
pub struct IncomingPublish<'p> {
    /// Topic of the message, with the topic alias resolved.
    pub topic: ResolvedTopic<'p>,
    /// Decoded packet. Its `topic` is empty if the packet contains only a topic alias.
    pub publish: Publish<'p>,
    /// Acknowledgement to send, for QoS 1 and 2.
    pub acknowledgement: Option<Acknowledgement>,
    /// Whether the message is a retransmission to a [recovered](crate::SessionState::is_recovered) session. It must be
    /// acknowledged with success, and not be delivered again [MQTT-4.3.3-10].
    pub is_repeated: bool,
}

/// Valid topic name, from the packet or from a topic alias.
#[derive(Clone, Debug)]
pub enum ResolvedTopic<'p> {
    /// Topic in the packet itself.
    Packet(TopicName<'p>),
    /// Topic of an alias that this packet or an earlier one has set.
    Alias(Arc<str>),
}

impl ResolvedTopic<'_> {
    /// Returns the topic name.
    pub fn as_str(&self) -> &str {
        match self {
            ResolvedTopic::Packet(topic) => topic.as_str(),
            ResolvedTopic::Alias(topic) => topic,
        }
    }
}

/// Limits for PUBLISH packets from the peer, used on both the client and the server side.
#[derive(Debug)]
pub(crate) struct PublishRules {
    pub version: Version,
    pub receive_maximum: u16,
    pub topic_alias_maximum: u16,
    pub topics: TopicLimits,
}

/// Whether a received PUBLISH is a new message or a retransmission.
#[derive(Debug)]
pub(crate) enum NewOrDuplicatePublish {
    /// A new message, with the acknowledgement it needs above QoS 0.
    New(Option<Acknowledgement>),
    /// A retransmitted QoS 2 message that has already arrived. It must not be delivered again.
    Duplicate,
}

impl PublishRules {
    /// Returns the topic of a PUBLISH, and resolves its topic alias. Skips validation if the topic is `known`.
    #[inline]
    pub fn resolve<'p>(
        &self,
        publish: &Publish<'p>,
        known: Option<TopicName<'p>>,
        aliases: &mut Option<Box<IncomingAliases>>,
    ) -> Result<ResolvedTopic<'p>, Failure> {
        let alias = if publish.properties.is_empty() {
            None
        } else {
            publish.properties.topic_alias()
        };
        let Some(alias) = alias else {
            if publish.topic.is_empty() && self.version.has_properties() {
                return Err(Failure::protocol(
                    "PUBLISH without topic and topic alias (3.3.2.1)",
                ));
            }
            let known = known.filter(|known| std::ptr::eq(known.as_str(), publish.topic));
            let topic = known.map_or_else(|| self.topics.check(publish.topic), Ok);
            return Ok(ResolvedTopic::Packet(topic?));
        };
        if !publish.topic.is_empty() {
            self.topics.check(publish.topic)?;
        }
        aliases
            .get_or_insert_default()
            .resolve(alias, publish.topic, self.topic_alias_maximum)
            .map(ResolvedTopic::Alias)
    }

    /// Records the packet ID of a received PUBLISH, and detects retransmitted QoS 2 messages.
    #[inline]
    pub fn register_incoming_packet_id(
        &self,
        publish: &Publish<'_>,
        inbound: &mut Inbound,
        out: &mut Vec<u8>,
    ) -> Result<NewOrDuplicatePublish, Failure> {
        let kind = match publish.qos {
            Qos::AtMostOnce => return Ok(NewOrDuplicatePublish::New(None)),
            Qos::AtLeastOnce => AckKind::Puback,
            Qos::ExactlyOnce => AckKind::Pubrec,
        };
        // The decoder ensures that PUBLISH packets above QoS 0 have a packet ID [MQTT-2.2.1-3].
        let Some(packet_id) = publish.packet_id else {
            return Ok(NewOrDuplicatePublish::New(None));
        };
        let received = inbound.publish(kind, packet_id, self.receive_maximum, self.version, out)?;
        Ok(match received {
            ReceivedPublish::New(acknowledgement) => {
                NewOrDuplicatePublish::New(Some(acknowledgement))
            }
            ReceivedPublish::Duplicate => NewOrDuplicatePublish::Duplicate,
        })
    }
}
