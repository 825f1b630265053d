//! Settings of a bridge, and their counterparts in `mosquitto.conf`.
//!
//! Fields with a counterpart in Mosquitto 2.0 name its directive. These directives have no counterpart here:
//!
//! - `bridge_psk` and `bridge_identity`: rustls doesn't support external pre-shared keys.
//! - `bridge_require_ocsp`: rustls doesn't check stapled OCSP responses.
//! - `bridge_tls_version tlsv1.1`: withdrawn by RFC 8996.
//! - `message_size_limit`: a limit of the broker, not of the bridge.

mod check;
mod clients;

use std::net::IpAddr;
use std::time::Duration;

use dunlin_codec::Version;
use dunlin_net::client::{OutboundProxy, TlsSettings};

use crate::backoff::RestartDelay;
use crate::topics::TopicRule;

/// Settings of a bridge.
///
/// Settings with a counterpart in Mosquitto have the same default, except for the protocol version.
#[derive(Clone, Debug, PartialEq)]
pub struct BridgeSettings {
    /// Name of the bridge in logs and default client IDs. Mosquitto: `connection`.
    pub name: String,
    /// Addresses of the remote broker in the order of preference, as `host`, `host:port` or `[v6]:port`. The default
    /// port is 1883, or 8883 with TLS. At least one address is required. Mosquitto: `address`.
    pub addresses: Vec<String>,
    /// Whether the bridge keeps using the next address after a failure. Otherwise it checks every 30 s whether the
    /// first address accepts connections, and returns to it. Mosquitto: `round_robin`.
    pub round_robin: bool,
    /// Local IP address of connections to the remote broker. Mosquitto: `bridge_bind_address`.
    pub bind_address: Option<IpAddr>,
    /// Proxy for the connections to the remote broker.
    pub proxy: Option<OutboundProxy>,
    /// Timeout of one attempt to connect to the remote broker, from name resolution to the CONNACK. Default 30 s.
    pub connect_timeout: Duration,
    /// When the bridge connects to the remote broker. Mosquitto: `start_type`, `threshold` and `idle_timeout`.
    pub start: StartMode,
    /// Delay before the bridge tries again after all addresses of the remote broker have failed. Mosquitto:
    /// `restart_timeout`.
    pub restart: RestartDelay,
    /// Topics to forward. At least one rule is required. Mosquitto: `topic`.
    pub topics: Vec<TopicRule>,

    /// MQTT version for the remote broker. Default 5. Mosquitto: `bridge_protocol_version`, with the default 3.1.1.
    pub version: Version,
    /// Whether the client identifies itself as a bridge over MQTT 3.1 and 3.1.1. The remote broker then doesn't return
    /// messages of the bridge and keeps the retain flag. If the broker refuses that, the bridge connects as a normal
    /// client. MQTT 5 has subscription options for both. Mosquitto: `try_private`.
    pub try_private: bool,
    /// Client ID on the remote broker. Default: [`LocalBroker::remote_client_id`](crate::LocalBroker::remote_client_id),
    /// or else the name of the bridge, a dot, and the host name. Mosquitto: `remote_clientid`.
    pub remote_client_id: Option<String>,
    /// Name of the bridge in a `mosquitto.conf`. The default client ID is then the host name, a dot, and this name.
    pub mosquitto_name: Option<String>,
    /// User name on the remote broker. Mosquitto: `remote_username`.
    pub remote_username: Option<String>,
    /// Password on the remote broker. Mosquitto: `remote_password`.
    pub remote_password: Option<Vec<u8>>,
    /// Whether to use a clean session on the remote broker. Mosquitto: `cleansession`.
    pub clean_session: bool,
    /// Client ID on the local broker. Default: `local.` and the remote client ID. Mosquitto: `local_clientid`.
    pub local_client_id: Option<String>,
    /// User name on the local broker. Mosquitto: `local_username`.
    pub local_username: Option<String>,
    /// Password on the local broker. Mosquitto: `local_password`.
    pub local_password: Option<Vec<u8>>,
    /// Whether to use a clean session on the local broker. Messages to the remote broker are then dropped while it is
    /// unreachable, and undelivered ones are lost when the bridge stops. Default: the value of `clean_session`.
    /// Mosquitto: `local_cleansession`.
    pub local_clean_session: Option<bool>,
    /// Expiry in seconds of the bridge's sessions on both brokers, unless they are clean. `u32::MAX` means no expiry.
    /// The remote broker gets this value only with MQTT 5.
    pub session_expiry: u32,
    /// Keep Alive of the connections to both brokers in seconds, at least 5. Mosquitto: `keepalive_interval`.
    pub keep_alive: u16,

    /// Whether to publish the connection status, 1 or 0, as a retained message. Mosquitto: `notifications`.
    pub notifications: bool,
    /// Whether to publish the connection status on the local broker only. Mosquitto: `notifications_local_only`.
    pub notifications_local_only: bool,
    /// Topic of the connection status. Default: `$SYS/broker/connection/<remote client id>/state`. Mosquitto:
    /// `notification_topic`.
    pub notification_topic: Option<String>,

    /// Whether messages to the remote broker keep their retain flag. Mosquitto: `bridge_outgoing_retain`.
    pub outgoing_retain: bool,
    /// Whether to unsubscribe on the remote broker from topics that are forwarded only to it. An earlier configuration
    /// may have subscribed to them. Mosquitto: `bridge_attempt_unsubscribe`.
    pub attempt_unsubscribe: bool,
    /// Maximum size in bytes of packets to the remote broker, in addition to the broker's own limit. Larger messages
    /// are skipped. `None` and 0 mean no additional limit. Mosquitto: `bridge_max_packet_size`.
    pub max_outgoing_packet_bytes: Option<u32>,
    /// Maximum size in bytes of packets from the remote broker. With MQTT 5, the remote broker knows this limit and
    /// doesn't send larger messages. With MQTT 3, the bridge skips them.
    /// Default 16 MiB.
    pub max_incoming_packet_bytes: u32,
    /// Maximum number of unacknowledged QoS 1 and 2 messages from each broker, which the bridge keeps in memory. 1 to
    /// 64,511, default 100. MQTT 3 brokers don't know this limit and may send more. With [`StartMode::Lazy`], the limit
    /// for the local broker is at least `threshold`.
    pub receive_maximum: u16,
    /// Maximum number of unacknowledged QoS 1 and 2 messages to the remote broker. The broker may announce a lower
    /// limit.
    ///
    /// Increase it together with `receive_maximum` for connections with a high latency: 100 messages per round trip of
    /// 50 ms are 2,000 messages per second. Default: `receive_maximum`, but at most 20 with MQTT 3, because Mosquitto
    /// closes connections that exceed its `max_inflight_messages` at QoS 2.
    pub maximum_inflight: Option<u16>,
    /// Maximum number of topic aliases from the remote broker, with MQTT 5 only.
    pub topic_alias_maximum: u16,
    /// Limit in bytes for the queued messages of each direction. Above it, QoS 0 messages are dropped and the bridge
    /// stops reading from the remote broker. Default 8 MiB.
    pub pending_bytes: usize,
    /// Whether to record in a user property which bridges a message has crossed, and to drop messages that return.
    /// Needs MQTT 5. Required only against loops of several bridges.
    pub loop_detection: bool,
    /// Topic on the local broker for messages that are skipped, because they are rejected permanently or can't be
    /// processed. Without one, they are dropped.
    pub dead_letter_topic: Option<String>,

    /// TLS settings for the remote broker.
    pub tls: Option<TlsSettings>,
}

/// When the bridge connects to the remote broker. Mosquitto: `start_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// Stay connected at all times.
    Automatic,
    /// Connect only when enough messages are queued, and disconnect after some time without messages.
    Lazy {
        /// Number of queued messages that starts a connection, 1 to 10,000.
        threshold: u16,
        /// Time without messages after which the bridge disconnects.
        idle_timeout: Duration,
    },
    /// Connect once. The bridge ends when this connection fails or is lost.
    Once,
}

impl Default for BridgeSettings {
    fn default() -> Self {
        BridgeSettings {
            name: String::new(),
            addresses: Vec::new(),
            round_robin: false,
            bind_address: None,
            proxy: None,
            connect_timeout: Duration::from_secs(30),
            start: StartMode::Automatic,
            restart: RestartDelay::default(),
            topics: Vec::new(),
            version: Version::Mqtt5,
            try_private: true,
            remote_client_id: None,
            mosquitto_name: None,
            remote_username: None,
            remote_password: None,
            clean_session: false,
            local_client_id: None,
            local_username: None,
            local_password: None,
            local_clean_session: None,
            session_expiry: u32::MAX,
            keep_alive: 60,
            notifications: true,
            notifications_local_only: false,
            notification_topic: None,
            outgoing_retain: true,
            attempt_unsubscribe: true,
            max_outgoing_packet_bytes: None,
            max_incoming_packet_bytes: 16 * 1024 * 1024,
            receive_maximum: 100,
            maximum_inflight: None,
            topic_alias_maximum: 10,
            pending_bytes: 8 * 1024 * 1024,
            loop_detection: true,
            dead_letter_topic: None,
            tls: None,
        }
    }
}
