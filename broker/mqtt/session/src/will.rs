use std::time::Duration;

use dunlin_codec::{
    Connect, PacketType, Properties, PropertiesBuf, Property, PropertyContext, Qos, ReasonCode,
};
use dunlin_time::WallTime;

use crate::encode::push_property;
use crate::{Failure, Message, MessageLimit, MessageParts, ServerOptions, SessionId};

/// Will Message, published if the connection ends without a normal DISCONNECT (section 3.1.2.5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will {
    /// Time between the end of the connection and the publication of the will, unless the session ends earlier.
    pub delay: Duration,
    /// Message Expiry Interval in seconds, which starts when the will is published.
    pub expiry: Option<u32>,
    /// QoS of the will.
    pub qos: Qos,
    /// RETAIN flag of the will.
    pub retain: bool,
    /// Topic of the will, a valid topic name.
    pub topic: Box<str>,
    /// Encoded properties that are forwarded to subscribers unchanged.
    pub forwarded: Box<[u8]>,
    /// Payload of the will.
    pub payload: Box<[u8]>,
}

impl Will {
    /// Returns the properties that are forwarded to subscribers.
    pub fn properties(&self) -> Properties<'_> {
        Properties::parse(
            &self.forwarded,
            PropertyContext::Packet(PacketType::Publish),
        )
        .unwrap_or(Properties::EMPTY)
    }

    /// Creates the message that publishes this will on `topic`. `publisher` is the session of the client that set the
    /// will.
    pub fn to_message(&self, publisher: SessionId, topic: &str, wall: WallTime) -> Message {
        let parts = MessageParts {
            publisher,
            qos: self.qos,
            retain: self.retain,
            expires: self
                .expiry
                .map(|interval| MessageParts::expires_at(interval, wall)),
            topic,
            forwarded: &self.forwarded,
            provenance: &[],
            payload: &self.payload,
        };
        Message::new(parts, &mut Vec::new())
    }
}

/// Returns the will of a CONNECT after checking the server's options.
///
/// # Errors
/// The server's options don't allow the will's QoS, RETAIN flag, topic or size.
pub(crate) fn parse_will(
    connect: &Connect<'_>,
    options: &ServerOptions,
) -> Result<Option<Will>, Failure> {
    let Some(will) = &connect.will else {
        return Ok(None);
    };
    options
        .check_message(will.qos, will.retain, will.topic)
        .map_err(will_failure)?;
    if will.payload.len() > options.maximum_payload_bytes {
        return Err(Failure::new(
            ReasonCode::QuotaExceeded,
            "the will's payload exceeds limits.payload_size",
        ));
    }
    Ok(Some(Will {
        delay: Duration::from_secs(will.properties.will_delay_interval().unwrap_or(0).into()),
        expiry: will.properties.message_expiry_interval(),
        qos: will.qos,
        retain: will.retain,
        topic: will.topic.into(),
        forwarded: forwarded(will.properties),
        payload: will.payload.into(),
    }))
}

/// Converts a violated limit to the failure that refuses the client.
fn will_failure(limit: MessageLimit) -> Failure {
    match limit {
        MessageLimit::Qos => Failure::new(
            ReasonCode::QosNotSupported,
            "the will's QoS is above Maximum QoS [MQTT-3.2.2-12]",
        ),
        MessageLimit::Retain => Failure::new(
            ReasonCode::RetainNotSupported,
            "retained messages are not supported, but the will is retained [MQTT-3.2.2-13]",
        ),
        MessageLimit::TopicLength | MessageLimit::Topic(_) => limit.into(),
    }
}

/// Returns the encoded will properties that are forwarded to subscribers unchanged.
fn forwarded(properties: Properties<'_>) -> Box<[u8]> {
    let mut forwarded = PropertiesBuf::new();
    for property in properties.iter() {
        let is_server_property = matches!(
            property,
            Property::WillDelayInterval(_) | Property::MessageExpiryInterval(_)
        );
        if !is_server_property {
            push_property(&mut forwarded, property);
        }
    }
    forwarded.as_properties().as_bytes().into()
}
