//! Properties of a packet, validated once and then read in place.

use core::fmt;
use core::num::{NonZeroU16, NonZeroU32};

use super::property::Property;
use super::raw::{PropertyContext, RawProperty, Value, id};
use crate::wire::{Reader, Sink};
use crate::{DecodeError, Qos};

/// Valid properties for a certain packet type: all of them are known, allowed in the packet, unique where required, and
/// within their value range. Always empty in MQTT 3.x.
///
/// Accessors search the encoded bytes from the start, since packets usually have few properties.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Properties<'a>(pub(super) &'a [u8]);

impl<'a> Properties<'a> {
    /// Empty list of properties.
    pub const EMPTY: Self = Self(&[]);

    /// Validates encoded properties, without their length prefix, for a packet type or will message.
    ///
    /// # Errors
    /// Unknown, misplaced or truncated properties and invalid strings are malformed. Duplicates and forbidden values
    /// are protocol errors (MQTT 5, 2.2.2.2), except for the topic alias 0, which has its own reason code.
    pub fn parse(bytes: &'a [u8], context: PropertyContext) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let mut seen = 0_u64;
        while !reader.is_empty() {
            let property = RawProperty::read(&mut reader)?;
            if !property.is_allowed_in(context) {
                return Err(DecodeError::malformed(
                    "a property is not allowed in this packet (MQTT 5, 2.2.2.2)",
                ));
            }
            let bit = 1 << property.id; // all valid identifiers are below 64
            if seen & bit != 0 && !property.may_repeat_in(context) {
                return Err(DecodeError::protocol(
                    "a property appears more than once (MQTT 5, 2.2.2.2)",
                ));
            }
            seen |= bit;
            property.check_value()?;
        }
        let data_without_method = 1_u64 << id::AUTHENTICATION_DATA;
        let both = data_without_method | 1 << id::AUTHENTICATION_METHOD;
        if seen & both == data_without_method {
            return Err(DecodeError::protocol(
                "Authentication Data without Authentication Method (MQTT 5, 3.1.2.11.10)",
            ));
        }
        Ok(Self(bytes))
    }

    /// Reads the property length and the properties, and checks that they are allowed in this packet type.
    pub(crate) fn read(
        reader: &mut Reader<'a>,
        context: PropertyContext,
    ) -> Result<Self, DecodeError> {
        let len = reader.var_int()?;
        Self::parse(reader.slice(len as usize)?, context)
    }

    /// Writes the property length and the properties.
    pub(crate) fn write(self, sink: &mut impl Sink) {
        sink.var_int(self.0.len());
        sink.bytes(self.0);
    }

    /// Returns the encoded properties without their length prefix.
    pub const fn as_bytes(&self) -> &'a [u8] {
        self.0
    }

    /// Returns whether there are no properties.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns all properties in their original order.
    pub fn iter(&self) -> impl Iterator<Item = Property<'a>> + use<'a> {
        self.raw().filter_map(Property::from_raw)
    }

    pub(super) fn raw(self) -> impl Iterator<Item = RawProperty<'a>> + use<'a> {
        let mut reader = Reader::new(self.0);
        core::iter::from_fn(move || RawProperty::read(&mut reader).ok())
    }

    fn find(self, id: u8) -> Option<Value<'a>> {
        self.raw()
            .find(|property| property.id == id)
            .map(|property| property.value)
    }

    fn flag(self, id: u8) -> Option<bool> {
        match self.find(id)? {
            Value::Byte(value) => Some(value != 0),
            _ => None,
        }
    }

    fn u16_value(self, id: u8) -> Option<u16> {
        match self.find(id)? {
            Value::U16(value) => Some(value),
            _ => None,
        }
    }

    fn u32_value(self, id: u8) -> Option<u32> {
        match self.find(id)? {
            Value::U32(value) => Some(value),
            _ => None,
        }
    }

    fn binary(self, id: u8) -> Option<&'a [u8]> {
        match self.find(id)? {
            Value::Text(bytes) | Value::Binary(bytes) => Some(bytes),
            _ => None,
        }
    }

    fn text(self, id: u8) -> Option<&'a str> {
        core::str::from_utf8(self.binary(id)?).ok()
    }
}

/// Accessors in the order of MQTT 5, table 2-4. They return `None` for a missing property, or the default of the
/// standard if their result is a plain `bool`.
impl<'a> Properties<'a> {
    /// Returns whether the payload is marked as UTF-8 text.
    pub fn payload_format_indicator(&self) -> Option<bool> {
        self.flag(id::PAYLOAD_FORMAT_INDICATOR)
    }

    /// Returns the message expiry interval in seconds.
    pub fn message_expiry_interval(&self) -> Option<u32> {
        self.u32_value(id::MESSAGE_EXPIRY_INTERVAL)
    }

    /// Returns the content type of the payload, as defined by the application.
    pub fn content_type(&self) -> Option<&'a str> {
        self.text(id::CONTENT_TYPE)
    }

    /// Returns the topic for responses. It contains no wildcards.
    pub fn response_topic(&self) -> Option<&'a str> {
        self.text(id::RESPONSE_TOPIC)
    }

    /// Returns the data with which the requester matches a response to its request.
    pub fn correlation_data(&self) -> Option<&'a [u8]> {
        self.binary(id::CORRELATION_DATA)
    }

    /// Returns the subscription identifier in a SUBSCRIBE, or the first one in a PUBLISH. Never 0.
    pub fn subscription_identifier(&self) -> Option<u32> {
        self.subscription_identifiers().next()
    }

    /// Returns the subscription identifiers of all subscriptions that match a PUBLISH.
    pub fn subscription_identifiers(&self) -> impl Iterator<Item = u32> + use<'a> {
        self.raw().filter_map(|property| match property.value {
            Value::VarInt(identifier) => Some(identifier),
            _ => None,
        })
    }

    /// Returns how many seconds the session persists after the end of the connection. `u32::MAX` means that it never
    /// expires. For a CONNECT use [`crate::Connect::session_expiry_interval`], which also supports MQTT 3.x and the
    /// default.
    pub fn session_expiry_interval(&self) -> Option<u32> {
        self.u32_value(id::SESSION_EXPIRY_INTERVAL)
    }

    /// Returns the client ID assigned by the server.
    pub fn assigned_client_identifier(&self) -> Option<&'a str> {
        self.text(id::ASSIGNED_CLIENT_IDENTIFIER)
    }

    /// Returns the keep-alive interval in seconds that the client must use instead of its own.
    pub fn server_keep_alive(&self) -> Option<u16> {
        self.u16_value(id::SERVER_KEEP_ALIVE)
    }

    /// Returns the name of the authentication method.
    pub fn authentication_method(&self) -> Option<&'a str> {
        self.text(id::AUTHENTICATION_METHOD)
    }

    /// Returns the authentication data, whose format depends on the authentication method.
    pub fn authentication_data(&self) -> Option<&'a [u8]> {
        self.binary(id::AUTHENTICATION_DATA)
    }

    /// Returns whether all packets may contain reason strings and user properties. The default is `true`.
    pub fn request_problem_information(&self) -> bool {
        self.flag(id::REQUEST_PROBLEM_INFORMATION).unwrap_or(true)
    }

    /// Returns the delay in seconds between the end of the connection and the will message.
    pub fn will_delay_interval(&self) -> Option<u32> {
        self.u32_value(id::WILL_DELAY_INTERVAL)
    }

    /// Returns information from which the client can create response topics.
    pub fn response_information(&self) -> Option<&'a str> {
        self.text(id::RESPONSE_INFORMATION)
    }

    /// Returns the address of another server for the client.
    pub fn server_reference(&self) -> Option<&'a str> {
        self.text(id::SERVER_REFERENCE)
    }

    /// Returns a human-readable reason for the response, meant for diagnostics.
    pub fn reason_string(&self) -> Option<&'a str> {
        self.text(id::REASON_STRING)
    }

    /// Returns how many unacknowledged QoS 1 and 2 messages the sender accepts. The default is 65,535.
    pub fn receive_maximum(&self) -> Option<NonZeroU16> {
        self.u16_value(id::RECEIVE_MAXIMUM)
            .and_then(NonZeroU16::new)
    }

    /// Returns how many topic aliases the sender accepts. The default is 0.
    pub fn topic_alias_maximum(&self) -> Option<u16> {
        self.u16_value(id::TOPIC_ALIAS_MAXIMUM)
    }

    /// Returns the topic alias.
    pub fn topic_alias(&self) -> Option<NonZeroU16> {
        self.u16_value(id::TOPIC_ALIAS).and_then(NonZeroU16::new)
    }

    /// Returns the highest QoS that the server supports. The default is QoS 2.
    pub fn maximum_qos(&self) -> Option<Qos> {
        match self.find(id::MAXIMUM_QOS)? {
            Value::Byte(level) => Qos::from_u8(level),
            _ => None,
        }
    }

    /// Returns whether the server supports retained messages. The default is `true`.
    pub fn retain_available(&self) -> bool {
        self.flag(id::RETAIN_AVAILABLE).unwrap_or(true)
    }

    /// Returns names and values of the user properties in their original order. Names may appear several times.
    pub fn user_properties(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        self.iter().filter_map(|property| match property {
            Property::UserProperty(name, value) => Some((name, value)),
            _ => None,
        })
    }

    /// Returns the size in bytes of the largest packet that the sender accepts. The default is no limit.
    pub fn maximum_packet_size(&self) -> Option<NonZeroU32> {
        self.u32_value(id::MAXIMUM_PACKET_SIZE)
            .and_then(NonZeroU32::new)
    }
}

impl fmt::Debug for Properties<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
