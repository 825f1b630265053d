//! Options that the server side of a connection negotiates with and enforces.

use dunlin_codec::{Qos, Version};
use dunlin_topic::{MAX_TOPIC_BYTES, MountPoint, TopicName};

use crate::MessageLimit;
use crate::message_limits::TopicLimits;

/// MQTT options and limits of a listener. Some of them are announced in CONNACK.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerOptions {
    /// Accepted protocol versions.
    pub versions: Box<[Version]>,
    /// Maximum number of unacknowledged QoS 1 and 2 messages from a client. Not enforced for MQTT 3, in which the
    /// server can't announce this limit.
    pub receive_maximum: u16,
    /// Maximum number of unacknowledged messages to a client, unless the client's Receive Maximum is lower.
    pub maximum_inflight: u16,
    /// Total bytes of unacknowledged messages to a client above which no more messages are sent to it.
    pub maximum_inflight_bytes: u32,
    /// Maximum bytes of an accepted packet, including its fixed header.
    pub maximum_packet_size: u32,
    /// Maximum number of topic aliases that a client may set.
    pub topic_alias_maximum: u16,
    /// Maximum number of topic aliases that the server sets for messages to a client. If `None`, the value of
    /// `topic_alias_maximum` applies.
    pub outgoing_alias_maximum: Option<u16>,
    /// Maximum QoS of publications and subscriptions.
    pub maximum_qos: Qos,
    /// Whether clients may publish retained messages.
    pub retain_available: bool,
    /// Whether clients may use shared subscriptions.
    pub shared_subscriptions: bool,
    /// Maximum Keep Alive in seconds, at least 1. An MQTT 5 client that requests a longer one or none gets this value.
    /// `None` also allows clients without a Keep Alive, which `u16::MAX` does not.
    pub maximum_keep_alive: Option<u16>,
    /// Whether to refuse MQTT 3 clients whose Keep Alive exceeds the maximum or is 0. Otherwise, the Keep Alive that
    /// they request applies, because the server can't change it in MQTT 3.
    pub enforce_keep_alive: bool,
    /// Maximum Session Expiry Interval in seconds; `u32::MAX` allows sessions without expiry.
    pub maximum_session_expiry: u32,
    /// Maximum number of levels in topic names and filters.
    pub maximum_topic_levels: usize,
    /// Maximum bytes of topic names and filters.
    pub maximum_topic_bytes: usize,
    /// Maximum bytes of a payload. `dunlin-connection` refuses a larger message with 0x97, and the connection stays
    /// open.
    pub maximum_payload_bytes: usize,
    /// Whether PUBLISH packets from clients may contain a Subscription Identifier. Only other cluster nodes use this.
    pub allow_subscription_identifiers: bool,
    /// Whether clients may ask for the [provenance](crate::PROVENANCE_PROPERTY) of messages. Only other cluster nodes
    /// and this broker's bridges, webhooks and connectors may, because the provenance names other clients.
    pub allow_provenance: bool,
    /// Whether clients without a client ID get one from the server.
    pub assign_client_ids: bool,
    /// Prefix that is added to all topics from clients and removed from topics sent to them.
    pub mount_point: MountPoint,
    /// Server Reference for clients that must use another server (MQTT 5, section 4.11).
    pub server_reference: Option<Box<str>>,
}

/// Default of [`ServerOptions::maximum_inflight_bytes`], 4 MiB.
pub(crate) const MAXIMUM_INFLIGHT_BYTES: u32 = 4 << 20;

impl Default for ServerOptions {
    fn default() -> Self {
        ServerOptions {
            versions: [Version::Mqtt31, Version::Mqtt311, Version::Mqtt5].into(),
            receive_maximum: 1024,
            maximum_inflight: 1024,
            maximum_inflight_bytes: MAXIMUM_INFLIGHT_BYTES,
            maximum_packet_size: 1024 * 1024,
            topic_alias_maximum: 32,
            outgoing_alias_maximum: None,
            maximum_qos: Qos::ExactlyOnce,
            retain_available: true,
            shared_subscriptions: true,
            maximum_keep_alive: None,
            enforce_keep_alive: false,
            maximum_session_expiry: u32::MAX,
            maximum_topic_levels: 128,
            maximum_topic_bytes: MAX_TOPIC_BYTES,
            maximum_payload_bytes: usize::MAX,
            allow_subscription_identifiers: false,
            allow_provenance: false,
            assign_client_ids: true,
            mount_point: MountPoint::default(),
            server_reference: None,
        }
    }
}

impl ServerOptions {
    /// Checks whether a listener with these options accepts a message with this QoS, RETAIN flag and topic.
    /// [`Server::receive`](crate::Server::receive) and [`Handshake::connect`](crate::Handshake::connect) make the same
    /// checks for messages and wills from clients. `topic` must not contain the listener's mount point.
    ///
    /// # Errors
    /// Returns the first limit that the message violates.
    pub fn check_message<'t>(
        &self,
        qos: Qos,
        retain: bool,
        topic: &'t str,
    ) -> Result<TopicName<'t>, MessageLimit> {
        self.check_flags(qos, retain)?;
        self.topic_limits().check(topic)
    }

    /// Checks the QoS and the RETAIN flag of a message.
    #[inline]
    pub(crate) fn check_flags(&self, qos: Qos, retain: bool) -> Result<(), MessageLimit> {
        if qos > self.maximum_qos {
            Err(MessageLimit::Qos)
        } else if retain && !self.retain_available {
            Err(MessageLimit::Retain)
        } else {
            Ok(())
        }
    }

    /// Returns the limits for topic names of messages.
    pub(crate) fn topic_limits(&self) -> TopicLimits {
        TopicLimits {
            maximum_bytes: self.maximum_topic_bytes,
            maximum_levels: self.maximum_topic_levels,
        }
    }
}
