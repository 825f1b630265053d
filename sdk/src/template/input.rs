//! Message from which templates take their values.

use std::cell::OnceCell;

use super::{
    error::{Reason, RenderError},
    scan,
    value::Value,
};
use crate::{Property, Qos, connector::Message};

/// Message for rendering templates. Validates a JSON payload on first use, and only once.
pub struct Input<'a> {
    pub(super) fields: Fields<'a>,
    pub(super) named: &'a [Option<&'a [u8]>],
    document: OnceCell<Option<&'a str>>,
}

/// Borrowed parts of a message, for creating an [`Input`] from other types than [`Message`].
#[derive(Clone, Copy, Default)]
pub struct Fields<'a> {
    /// Topic name.
    pub topic: &'a str,
    /// Application payload.
    pub payload: &'a [u8],
    /// QoS of the message.
    pub qos: Qos,
    /// RETAIN flag.
    pub retain: bool,
    /// Time of the message in milliseconds since 1970.
    pub timestamp_ms: Option<u64>,
    /// Content Type.
    pub content_type: Option<&'a str>,
    /// Response Topic.
    pub response_topic: Option<&'a str>,
    /// Correlation Data.
    pub correlation_data: Option<&'a [u8]>,
    /// User properties.
    pub user_properties: Option<&'a dyn Properties>,
}

/// User properties of a message.
pub trait Properties {
    /// Returns the value of the first property with a name.
    fn first_value(&self, name: &str) -> Option<&str>;
}

impl Properties for Vec<Property> {
    fn first_value(&self, name: &str) -> Option<&str> {
        let property = self.iter().find(|(other, _)| other == name);
        property.map(|(_, value)| value.as_str())
    }
}

impl<'a> Input<'a> {
    /// Creates the input for a message of a connector.
    pub fn new(message: &'a Message) -> Self {
        Input::from(Fields {
            topic: &message.topic,
            payload: &message.payload,
            qos: message.qos,
            retain: message.retain,
            timestamp_ms: Some(message.timestamp_ms),
            content_type: message.content_type.as_deref(),
            response_topic: message.response_topic.as_deref(),
            correlation_data: message.correlation_data.as_deref(),
            user_properties: Some(&message.user_properties),
        })
    }

    /// Adds the values for [`Template::parse_with_names`](super::Template::parse_with_names), in the
    /// order of the names. `None` is a missing value.
    #[must_use]
    pub fn with_named(self, named: &'a [Option<&'a [u8]>]) -> Self {
        Input { named, ..self }
    }

    /// Returns the whole payload as a JSON value.
    ///
    /// # Errors
    /// If the payload is not JSON.
    pub fn json(&self) -> Result<Value<'a>, RenderError> {
        Ok(Value::from_json(self.document()?))
    }

    /// Returns the validated JSON payload without surrounding whitespace.
    pub(super) fn document(&self) -> Result<&'a str, Reason> {
        let validate = || scan::document(str::from_utf8(self.fields.payload).ok()?);
        self.document.get_or_init(validate).ok_or(Reason::NotJson)
    }
}

impl<'a> From<Fields<'a>> for Input<'a> {
    fn from(fields: Fields<'a>) -> Self {
        Input {
            fields,
            named: &[],
            document: OnceCell::new(),
        }
    }
}
