//! Requests and answers of connectors, and their conversion to and from the types of `sdk/wit`.

pub use dunlin_sdk::connector::{Outcome, PollLimits};
use wasmtime::Store;

use crate::{
    BridgeMessage, FaultKind, MappedMessage,
    bindings::exports::dunlin::plugin::{bridge, connector as contract},
    fault::shorten,
    instance::sparkplug_payloads::SparkplugPayloads,
    instance::{
        batch_metadata::{BatchMetadata, MessageMetadata},
        state::InstanceState,
    },
    plugin::{
        bridge_convert::{check_message, mapped_message},
        plugin_core::GuestError,
    },
    qos::contract_qos,
};

/// Maximum length of a reason or an error from a connector. Longer texts are truncated.
const MAX_REASON_BYTES: usize = 1_024;

/// Direction in which a connector instance transfers messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectorDirection {
    /// Send messages to the remote system.
    Send,
    /// Receive messages from the remote system.
    Receive,
}

/// Message for the remote system.
#[derive(Clone, Copy, Debug)]
pub struct ConnectorMessage<'a> {
    /// Topic, payload and properties.
    pub message: BridgeMessage<'a>,
    /// Time at which the broker accepted the message, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// Message ID, and the client ID and user name of the publisher.
    pub metadata: MessageMetadata<'a>,
}

/// Messages to send in one call.
#[derive(Clone, Copy, Debug)]
pub struct ConnectorBatch<'a> {
    /// Number that identifies the batch in all attempts to deliver it.
    pub id: u64,
    /// Number of earlier attempts.
    pub attempt: u32,
    /// At least one message, in the order of the queue.
    pub messages: &'a [ConnectorMessage<'a>],
    /// Ascending indexes of the messages that earlier attempts have delivered or rejected.
    pub settled: &'a [u32],
}

/// Message from the remote system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Polled {
    /// Message that can be published.
    Message(MappedMessage),
    /// Message that no MQTT packet can hold.
    Invalid {
        /// Topic from the plugin, truncated to 1 KiB and without control characters.
        topic: String,
        /// Application payload.
        payload: Vec<u8>,
        /// Reason for the dead letter.
        reason: String,
    },
}

/// Reason why a call to a connector instance has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectorError {
    /// The plugin returned this error. The instance can be called again.
    #[error("{0}")]
    Answer(String),
    /// The plugin failed, and the instance is gone. The fault is already counted and logged.
    #[error("{kind}: {message}")]
    Fault {
        /// Kind of the failure.
        kind: FaultKind,
        /// Description for the log.
        message: String,
    },
    /// The caller cancelled the instance, which is gone. Not counted as a fault.
    #[error("the connector is stopping")]
    Cancelled,
}

impl ConnectorDirection {
    pub(crate) fn to_contract(self) -> contract::Direction {
        match self {
            Self::Send => contract::Direction::Send,
            Self::Receive => contract::Direction::Receive,
        }
    }
}

/// Result or error text that a connector returned, or its failure.
pub(crate) type GuestAnswer<T> = Result<Result<T, String>, GuestError>;

/// Passes a batch to an instance. Topics, payloads and properties are copied only once, into the
/// instance's memory.
pub(crate) fn call_deliver(
    store: &mut Store<InstanceState>,
    guest: &contract::Guest,
    batch: &ConnectorBatch<'_>,
) -> GuestAnswer<Vec<Outcome>> {
    let messages = batch.messages.iter();
    // Collects one `Vec` of user properties per message. An empty `Vec` doesn't allocate, so this
    // is cheap for messages without user properties.
    let user_properties: Vec<Vec<_>> = messages
        .clone()
        .map(|queued| queued.message.properties.user_properties().collect())
        .collect();
    let messages: Vec<_> = messages
        .zip(&user_properties)
        .map(|(queued, user_properties)| contract_message(queued, user_properties))
        .collect();
    let request = contract::Batch {
        id: batch.id,
        attempt: batch.attempt,
        messages: &messages,
        settled: batch.settled,
    };
    let metadata = batch.messages.iter().map(|queued| queued.metadata);
    store.data_mut().batch_metadata = BatchMetadata::new(metadata);
    let payloads = batch
        .messages
        .iter()
        .map(|it| (it.message.payload, it.message.birth));
    store.data_mut().sparkplug = SparkplugPayloads::new(payloads);
    let answer = guest.call_deliver(&mut *store, request);
    store.data_mut().sparkplug = SparkplugPayloads::default();
    store.data_mut().batch_metadata = BatchMetadata::default();
    match answer? {
        Ok(outcomes) if outcomes.len() != messages.len() => {
            Err(GuestError::InvalidAnswer(format!(
                "`deliver` returned {} outcomes for {} messages",
                outcomes.len(),
                messages.len()
            )))
        }
        answer => Ok(answer.map(|outcomes| outcomes.into_iter().map(outcome).collect())),
    }
}

/// Asks an instance for messages from the remote system.
pub(crate) fn call_poll(
    store: &mut Store<InstanceState>,
    guest: &contract::Guest,
    limits: PollLimits,
) -> GuestAnswer<Vec<Polled>> {
    let max_messages = u32::try_from(limits.max_messages).unwrap_or(u32::MAX);
    let max_bytes = u32::try_from(limits.max_bytes).unwrap_or(u32::MAX);
    let wait_ms = u32::try_from(limits.wait.as_millis()).unwrap_or(u32::MAX);
    match guest.call_poll(store, max_messages, max_bytes, wait_ms)? {
        Ok(messages) if messages.len() > limits.max_messages => {
            Err(GuestError::InvalidAnswer(format!(
                "`poll` returned {} messages, but at most {max_messages} are allowed",
                messages.len()
            )))
        }
        answer => {
            Ok(answer.map(|messages| messages.into_iter().map(convert_polled_message).collect()))
        }
    }
}

/// Makes a text from a plugin safe for logs and MQTT strings.
pub(crate) fn clean_reason(mut text: String) -> String {
    shorten(&mut text, MAX_REASON_BYTES);
    text.replace(char::is_control, " ")
}

fn contract_message<'a>(
    queued: &ConnectorMessage<'a>,
    user_properties: &'a [(&'a str, &'a str)],
) -> contract::MessageParam<'a> {
    let (message, properties) = (&queued.message, queued.message.properties);
    contract::MessageParam {
        topic: message.topic,
        payload: message.payload,
        qos: contract_qos(message.qos),
        retain: message.retain,
        timestamp_ms: queued.timestamp_ms,
        expires_in: message.expiry,
        text: properties.payload_format_indicator() == Some(true),
        content_type: properties.content_type(),
        response_topic: properties.response_topic(),
        correlation_data: properties.correlation_data(),
        user_properties,
    }
}

/// Converts the result of sending a message. Reasons get at most 1 KiB and no control characters.
fn outcome(outcome: contract::Outcome) -> Outcome {
    match outcome {
        contract::Outcome::Done => Outcome::Done,
        contract::Outcome::Retry(reason) => Outcome::Retry(clean_reason(reason)),
        contract::Outcome::Rejected(reason) => Outcome::Rejected(clean_reason(reason)),
    }
}

fn convert_polled_message(message: contract::MessageResult) -> Polled {
    let message = bridge::MessageResult {
        // MQTT requires that a payload with this flag is UTF-8 (MQTT 5, 3.3.2.3.2).
        text: message.text && str::from_utf8(&message.payload).is_ok(),
        topic: message.topic,
        payload: message.payload,
        qos: message.qos,
        retain: message.retain,
        expires_in: message.expires_in,
        content_type: message.content_type,
        response_topic: message.response_topic,
        correlation_data: message.correlation_data,
        user_properties: message.user_properties,
    };
    match check_message(&message) {
        Ok(properties) => Polled::Message(mapped_message(message, properties)),
        Err(reason) => Polled::Invalid {
            topic: clean_reason(message.topic),
            payload: message.payload,
            reason,
        },
    }
}
