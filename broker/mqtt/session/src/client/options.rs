use std::num::{NonZeroU16, NonZeroU32};

use dunlin_codec::{EncodeError, PropertiesBuf, Property, Qos, Version};

use crate::client::requests::MAXIMUM_REQUESTS;

/// Options with which a client connects.
#[derive(Clone, Debug)]
pub struct Options {
    /// Protocol version.
    pub version: Version,
    /// Client ID. If it is empty, the server assigns one.
    pub client_id: String,
    /// Whether the server discards an existing session.
    pub clean_start: bool,
    /// Seconds that the session outlives the connection; `u32::MAX` means no expiry. MQTT 5 only: in MQTT 3, a session
    /// outlives the connection unless `clean_start` is set.
    pub session_expiry: u32,
    /// Keep Alive in seconds; 0 means none.
    pub keep_alive: u16,
    /// Message that the server publishes if the connection ends without a normal DISCONNECT.
    pub will: Option<Will>,
    /// User name.
    pub username: Option<String>,
    /// Password. MQTT 3 requires a user name with it.
    pub password: Option<Vec<u8>>,
    /// Maximum number of unacknowledged QoS 1 and 2 messages from the server. Has no effect with MQTT 3.
    pub receive_maximum: NonZeroU16,
    /// Maximum number of unacknowledged messages to the server, unless its Receive Maximum is lower. At most
    /// [`Options::MAXIMUM_INFLIGHT`].
    pub maximum_inflight: u16,
    /// Maximum bytes of a packet from the server, including its fixed header. Use it as limit of the decoder, too.
    pub maximum_packet_size: NonZeroU32,
    /// Maximum number of topic aliases that the server may set.
    pub topic_alias_maximum: u16,
    /// Additional properties of CONNECT, such as User Properties, Request Problem Information, Authentication Method
    /// and Data. Must not contain properties that have a field of their own.
    pub properties: PropertiesBuf,
}

/// Will Message in CONNECT.
#[derive(Clone, Debug, Default)]
pub struct Will {
    /// QoS of the will.
    pub qos: Qos,
    /// RETAIN flag of the will.
    pub retain: bool,
    /// Topic of the will, which must be a valid topic name.
    pub topic: String,
    /// Payload of the will, at most 65,535 bytes.
    pub payload: Vec<u8>,
    /// Will Delay Interval and other properties of the will.
    pub properties: PropertiesBuf,
}

impl Default for Options {
    /// Returns options for an MQTT 5 session that ends with its connection, with a Keep Alive of one minute and a
    /// client ID assigned by the server.
    fn default() -> Self {
        Options {
            version: Version::Mqtt5,
            client_id: String::new(),
            clean_start: true,
            session_expiry: 0,
            keep_alive: 60,
            will: None,
            username: None,
            password: None,
            receive_maximum: NonZeroU16::MAX,
            maximum_inflight: 1024,
            maximum_packet_size: NonZeroU32::MAX,
            topic_alias_maximum: 0,
            properties: PropertiesBuf::new(),
        }
    }
}

impl Options {
    /// Highest effective value of `maximum_inflight`. It leaves packet IDs for SUBSCRIBE and UNSUBSCRIBE.
    pub const MAXIMUM_INFLIGHT: u16 = u16::MAX - MAXIMUM_REQUESTS as u16;

    /// Adds the properties of CONNECT.
    pub(super) fn push_properties(
        &self,
        properties: &mut PropertiesBuf,
    ) -> Result<(), EncodeError> {
        if self.session_expiry > 0 {
            properties.push(Property::SessionExpiryInterval(self.session_expiry))?;
        }
        if self.receive_maximum != NonZeroU16::MAX {
            properties.push(Property::ReceiveMaximum(self.receive_maximum))?;
        }
        if self.maximum_packet_size != NonZeroU32::MAX {
            properties.push(Property::MaximumPacketSize(self.maximum_packet_size))?;
        }
        if self.topic_alias_maximum > 0 {
            properties.push(Property::TopicAliasMaximum(self.topic_alias_maximum))?;
        }
        for property in self.properties.as_properties().iter() {
            properties.push(property)?;
        }
        Ok(())
    }
}

impl Will {
    pub(super) fn as_packet(&self) -> dunlin_codec::Will<'_> {
        dunlin_codec::Will {
            qos: self.qos,
            retain: self.retain,
            topic: &self.topic,
            payload: &self.payload,
            properties: self.properties.as_properties(),
        }
    }
}
