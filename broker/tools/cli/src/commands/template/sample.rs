//! Sample message of `dunlin template test`.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::time::SystemTime;

use dunlin_bridge::TransitMessage;
use dunlin_codec::{MAX_PACKET_SIZE, Property, Qos};
use dunlin_os::file::{read_open, standard_input};
use dunlin_sdk::template::{Fields, Input};
use dunlin_text::timestamps::unix_millis;
use dunlin_topic::{TopicFilter, TopicName};

use crate::arguments::SampleOptions;
use crate::error::{Context, Result};

const MESSAGE_ID: &str = "0123456789abcdef0123456789abcdef";

/// Sample message for `dunlin template test`, built from the command line options.
pub struct Sample<'a> {
    options: &'a SampleOptions,
    topic: TopicName<'a>,
    payload: Vec<u8>,
    timestamp_ms: u64,
}

impl<'a> Sample<'a> {
    /// Checks the topic, and reads the payload.
    pub fn new(options: &'a SampleOptions) -> Result<Self> {
        let topic = TopicName::new_bounded(&options.topic, usize::MAX);
        let topic = topic.context("--topic")?;
        let payload = if let Some(path) = &options.file {
            File::open(path)
                .and_then(read_payload)
                .context(path.display())?
        } else if options.stdin_file {
            standard_input()
                .and_then(read_payload)
                .context("standard input")?
        } else {
            options.message.clone().unwrap_or_default().into_bytes()
        };
        let timestamp_ms = options.timestamp.unwrap_or(unix_millis(SystemTime::now()));
        Ok(Sample {
            options,
            topic,
            payload,
            timestamp_ms,
        })
    }

    /// Returns whether the topic matches a filter.
    pub fn matches(&self, filter: &str) -> Result<bool> {
        let parsed = TopicFilter::new_bounded(filter, usize::MAX);
        let parsed = parsed.context(filter)?;
        Ok(parsed.matches(self.topic))
    }

    /// Returns the sample message as the input of a template.
    pub fn input(&self) -> Input<'_> {
        let options = self.options;
        let input = Input::from(Fields {
            topic: &options.topic,
            payload: &self.payload,
            qos: match options.qos {
                0 => dunlin_sdk::Qos::AtMostOnce,
                1 => dunlin_sdk::Qos::AtLeastOnce,
                _ => dunlin_sdk::Qos::ExactlyOnce,
            },
            retain: options.retain,
            timestamp_ms: Some(self.timestamp_ms),
            content_type: options.content_type.as_deref(),
            response_topic: options.response_topic.as_deref(),
            correlation_data: options.correlation_data.as_deref().map(str::as_bytes),
            user_properties: Some(&options.property),
        });
        let username = options.username.as_deref();
        input.with_metadata(Some(MESSAGE_ID), Some(&options.client_id), username)
    }

    /// Returns the sample message as it is delivered to a webhook that subscribes with the QoS `max_qos`.
    pub fn to_webhook_message(&self, max_qos: u8) -> Result<TransitMessage> {
        let options = self.options;
        let mut message = TransitMessage::new(options.topic.clone(), self.payload.clone());
        message.qos = Qos::from_u8(options.qos.min(max_qos)).unwrap_or(Qos::ExactlyOnce);
        message.retain = options.retain;
        message.timestamp = self.timestamp_ms;
        message.id = Some(MESSAGE_ID.into());
        message.client_id = Some(options.client_id.as_str().into());
        message.user_name = options.username.as_deref().map(Into::into);
        let correlation_data = options.correlation_data.as_deref().map(str::as_bytes);
        let standard = [
            options.content_type.as_deref().map(Property::ContentType),
            options
                .response_topic
                .as_deref()
                .map(Property::ResponseTopic),
            correlation_data.map(Property::CorrelationData),
        ];
        let user = options.property.iter();
        let user = user.map(|(name, value)| Property::UserProperty(name, value));
        for property in standard.into_iter().flatten().chain(user) {
            let added = message.properties.push(property);
            added.context("invalid property")?;
        }
        Ok(message)
    }
}

fn read_payload(source: File) -> io::Result<Vec<u8>> {
    read_open(source, MAX_PACKET_SIZE as u64 - 1).map_err(|error| match error.kind() {
        ErrorKind::FileTooLarge => io::Error::other("too large for an MQTT message"),
        _ => error,
    })
}
