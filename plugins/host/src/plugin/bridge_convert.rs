//! Conversions between bridge messages and the types of `sdk/wit`.

use dunlin_codec::{Properties, PropertiesBuf, Property, Qos};
use dunlin_sdk::sparkplug::LazyBirth;
use dunlin_topic::TopicName;

use crate::{
    bindings::exports::dunlin::plugin::bridge::{Mapped, MessageParam, MessageResult},
    qos::{codec_qos, contract_qos},
};

/// Message that passes through a bridge.
#[derive(Clone, Copy, Debug)]
pub struct BridgeMessage<'a> {
    /// Topic name at the receiving broker.
    pub topic: &'a str,
    /// Application payload.
    pub payload: &'a [u8],
    /// QoS for publishing at the receiving broker. The bridge reduces it if that broker supports
    /// only a lower one.
    pub qos: Qos,
    /// RETAIN flag.
    pub retain: bool,
    /// Properties that a broker forwards unaltered. Plugins don't see other properties.
    pub properties: Properties<'a>,
    /// Remaining message expiry interval in seconds.
    pub expiry: Option<u32>,
    /// Birth certificate, if the message has a topic of Sparkplug B at the local broker.
    pub birth: Option<&'a LazyBirth>,
}

impl<'a> BridgeMessage<'a> {
    /// Creates a QoS 0 message without properties.
    pub fn new(topic: &'a str, payload: &'a [u8]) -> Self {
        BridgeMessage {
            topic,
            payload,
            qos: Qos::AtMostOnce,
            retain: false,
            properties: Properties::EMPTY,
            expiry: None,
            birth: None,
        }
    }
}

/// Message created by a plugin, with the fields of a [`BridgeMessage`]. Its topic and properties
/// are valid in an MQTT packet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "see BridgeMessage")]
pub struct MappedMessage {
    pub topic: String,
    pub payload: Vec<u8>,
    pub qos: Qos,
    pub retain: bool,
    pub properties: PropertiesBuf,
    pub expiry: Option<u32>,
}

impl MappedMessage {
    /// Borrows the message as a [`BridgeMessage`].
    pub fn as_message(&self) -> BridgeMessage<'_> {
        BridgeMessage {
            topic: &self.topic,
            payload: &self.payload,
            qos: self.qos,
            retain: self.retain,
            properties: self.properties.as_properties(),
            expiry: self.expiry,
            birth: None,
        }
    }
}

/// Message that a bridge plugin returns. Indexes refer to the batch of messages that was passed to
/// the plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BridgeOutput {
    /// The input message at this index, unchanged.
    Pass(usize),
    /// A new message that replaces the input message at this index.
    Replace(usize, MappedMessage),
    /// An additional message. The bridge acknowledges the preceding input message only after this message has been
    /// delivered.
    Add(MappedMessage),
}

impl BridgeOutput {
    /// Converts an index within one plugin call to an index within the whole batch. `before` is the
    /// number of messages in earlier calls.
    pub(crate) fn shift_message_index_by(self, before: usize) -> Self {
        match self {
            Self::Pass(index) => Self::Pass(before + index),
            Self::Replace(index, message) => Self::Replace(before + index, message),
            Self::Add(message) => Self::Add(message),
        }
    }
}

/// Estimates how much memory a plugin instance needs for a message.
pub(crate) fn guest_bytes(message: &BridgeMessage<'_>) -> usize {
    const MESSAGE_OVERHEAD_BYTES: usize = 128;
    // The shortest property, a user property with two empty strings, takes 5 bytes in a packet but 48 bytes in the
    // plugin's answer. An answer may be twice as large as this estimate, so the factor 6 allows it 2 * 6 * 5 = 60
    // bytes.
    let properties = 6 * message.properties.as_bytes().len();
    MESSAGE_OVERHEAD_BYTES + message.topic.len() + message.payload.len() + properties
}

/// Message in the plugin API's types. Owns the user property list that the WIT type borrows.
pub(crate) struct MessageView<'a> {
    message: &'a BridgeMessage<'a>,
    user_properties: Vec<(&'a str, &'a str)>,
}

impl<'a> MessageView<'a> {
    pub(crate) fn new(message: &'a BridgeMessage<'a>) -> Self {
        MessageView {
            message,
            user_properties: message.properties.user_properties().collect(),
        }
    }

    pub(crate) fn message(&self) -> MessageParam<'_> {
        let properties = self.message.properties;
        MessageParam {
            topic: self.message.topic,
            payload: self.message.payload,
            qos: contract_qos(self.message.qos),
            retain: self.message.retain,
            expires_in: self.message.expiry,
            text: properties.payload_format_indicator() == Some(true),
            content_type: properties.content_type(),
            response_topic: properties.response_topic(),
            correlation_data: properties.correlation_data(),
            user_properties: &self.user_properties,
        }
    }
}

/// Validates and converts the answer of a bridge plugin, which received `batch` messages. Each
/// returned message that cannot be published becomes an inner error.
///
/// # Errors
/// If a message index is out of range, repeated or not in ascending order.
pub(crate) fn convert_output(
    answer: Vec<Mapped>,
    batch: usize,
) -> Result<Vec<Result<BridgeOutput, String>>, String> {
    let mut next = 0;
    let mut index = |origin: u32| match origin as usize {
        index if index >= batch => Err(format!(
            "index {index} out of range, the batch has {batch} messages"
        )),
        index if index < next => Err(format!(
            "index {index} is repeated or not in ascending order"
        )),
        index => {
            next = index + 1;
            Ok(index)
        }
    };
    let one = |mapped| {
        Ok(match mapped {
            Mapped::Pass(origin) => Ok(BridgeOutput::Pass(index(origin)?)),
            Mapped::Replace(other) => {
                let index = index(other.origin)?;
                message(other.message).map(|message| BridgeOutput::Replace(index, message))
            }
            Mapped::Add(added) => message(added).map(BridgeOutput::Add),
        })
    };
    answer.into_iter().map(one).collect()
}

/// Maximum length of strings in MQTT packets (MQTT 5, 1.5.4).
pub(crate) const MAX_STRING_BYTES: usize = 65_535;

fn message(message: MessageResult) -> Result<MappedMessage, String> {
    let properties = check_message(&message)?;
    Ok(mapped_message(message, properties))
}

/// Checks that an MQTT packet can hold a plugin's message, and returns its encoded properties.
pub(crate) fn check_message(message: &MessageResult) -> Result<PropertiesBuf, String> {
    for topic in [Some(&message.topic), message.response_topic.as_ref()] {
        topic
            .map_or(Ok(()), |topic| TopicName::new(topic).map(drop))
            .map_err(|error| format!("invalid topic in a message: {error}"))?;
    }
    check_texts(&message.user_properties, message.content_type.as_ref())?;
    encode_mqtt_properties(message)
        .map_err(|error| format!("invalid property in a message: {error}"))
}

/// Checks that an MQTT packet can hold the user properties and the content type from a plugin.
pub(crate) fn check_texts(
    user_properties: &[(String, String)],
    content_type: Option<&String>,
) -> Result<(), String> {
    let mut texts = user_properties
        .iter()
        .flat_map(|(name, value)| [name, value])
        .chain(content_type);
    if texts.any(|text| text.len() > MAX_STRING_BYTES || text.contains('\0')) {
        return Err("a user property or the content type is too long or contains U+0000".into());
    }
    Ok(())
}

/// Converts a plugin's message. `properties` is the result of [`check_message`].
pub(crate) fn mapped_message(message: MessageResult, properties: PropertiesBuf) -> MappedMessage {
    MappedMessage {
        topic: message.topic,
        payload: message.payload,
        qos: codec_qos(message.qos),
        retain: message.retain,
        properties,
        expiry: message.expires_in,
    }
}

fn encode_mqtt_properties(
    message: &MessageResult,
) -> Result<PropertiesBuf, dunlin_codec::EncodeError> {
    let mut properties = PropertiesBuf::new();
    if message.text {
        properties.push(Property::PayloadFormatIndicator(true))?;
    }
    if let Some(content_type) = &message.content_type {
        properties.push(Property::ContentType(content_type))?;
    }
    if let Some(topic) = &message.response_topic {
        properties.push(Property::ResponseTopic(topic))?;
    }
    if let Some(data) = &message.correlation_data {
        properties.push(Property::CorrelationData(data))?;
    }
    for (name, value) in &message.user_properties {
        properties.push(Property::UserProperty(name, value))?;
    }
    Ok(properties)
}
