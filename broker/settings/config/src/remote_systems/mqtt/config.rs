//! Bridges to other brokers.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use dunlin_topic::TopicName;

use crate::schema::collection::Override;
use crate::schema::declare::{choices, section};
use crate::schema::quantity::ByteSize;
use crate::schema::tree::Secret;
use crate::schema::versions::{MqttVersion, TlsVersion};
use crate::sections::limits::WhenFull;

section! {
    /// A bridge to a remote MQTT broker. It is a client of both brokers and has a persistent
    /// session: messages that cannot be sent are queued, up to `limits.queued_messages` and
    /// `limits.queued_bytes`.
    pub struct BridgeConfig {
        /// Name of the bridge in logs, metrics and client IDs. May contain letters, digits, `-`,
        /// `_` and `.`.
        pub name: String = String::new(),
        /// Addresses of the remote broker, as `"mqtt.example.org:8883"`. The default port is 1883,
        /// or 8883 with `tls`. The bridge prefers the first address.
        pub addresses: Vec<String> = Vec::new(),
        /// Topics to forward, with their direction.
        pub topics: Vec<BridgeTopic> = Vec::new(),
        /// TLS settings. The bridge uses TLS if this table exists.
        pub tls: Option<BridgeTls> = None,
        /// MQTT version of the connection to the remote broker.
        pub protocol_version: MqttVersion = MqttVersion::Mqtt5,
        /// Client ID of the bridge on the remote broker. Defaults to the name of the bridge, a dot
        /// and the host name at its first start. The broker stores that ID, and keeps it on other hosts.
        pub remote_clientid: Option<String> = None,
        /// Name of the bridge in a `mosquitto.conf`, whose `connection` line sets this key. The
        /// default `remote_clientid` is then Mosquitto's: the host name, a dot and this name.
        pub mosquitto_name: Option<String> = None,
        /// User name of the bridge on the remote broker.
        pub remote_username: Option<String> = None,
        /// Password of the bridge on the remote broker.
        pub remote_password: Option<Secret> = None,
        /// File that contains the password for the remote broker. Use it instead of
        /// `remote_password`.
        pub remote_password_file: Option<PathBuf> = None,
        /// User name of the bridge in the local ACL file. Without one, the ACL file does not
        /// restrict the bridge. ACL plugins check it in either case.
        pub local_username: Option<String> = None,
        /// Whether the remote broker deletes the bridge's session when the bridge disconnects.
        pub clean_session: bool = false,
        /// Whether to drop messages for the remote broker while it is disconnected, instead of
        /// queueing them.
        pub local_clean_session: bool = false,
        /// What happens when the bridge's queue is full. Overrides `limits.when_full`.
        pub when_full: Override<WhenFull> = Override(None),
        /// How long the local and the remote broker keep the session of a disconnected bridge.
        pub session_expiry: Option<Duration> = None,
        /// MQTT keep alive between the bridge and each of the two brokers, in whole seconds.
        pub keepalive: Duration = Duration::from_secs(60); 5_000..=65_535_000,
        /// When the bridge connects to the remote broker: always, when messages are queued, or
        /// once.
        pub start: BridgeStart = BridgeStart::Automatic,
        /// With `start = "lazy"`: number of queued messages that triggers a connection.
        pub lazy_messages: u16 = 10; 1..=10_000,
        /// With `start = "lazy"`: time without messages after which the bridge disconnects.
        pub idle_timeout: Duration = Duration::from_secs(60); 1_000..=86_400_000,
        /// Timeout of one attempt to connect to the remote broker.
        pub connect_timeout: Duration = Duration::from_secs(30); 100..=600_000,
        /// Shortest delay before the bridge reconnects after all `addresses` failed.
        pub restart_pause: Duration = Duration::from_secs(5); 1..=86_400_000,
        /// Longest delay before the bridge reconnects. Delays increase up to this value, with
        /// random jitter.
        pub restart_pause_max: Duration = Duration::from_secs(30); 1..=86_400_000,
        /// Whether the bridge stays with the next of its `addresses` after a failure, instead of
        /// returning to the first one.
        pub round_robin: bool = false,
        /// Local IP address from which the bridge connects to the remote broker.
        pub bind_address: Option<IpAddr> = None,
        /// Whether to publish the bridge's connection state on the local and the remote broker, as
        /// a retained message: `1` for connected, `0` for disconnected.
        pub notifications: bool = true,
        /// Whether to publish the bridge's connection state on the local broker only.
        pub notifications_local_only: bool = false,
        /// Topic on which the bridge publishes its connection state. Defaults to
        /// `$SYS/broker/connection/`, the remote client ID and `/state`.
        pub notification_topic: Option<String> = None,
        /// Whether to keep the retain flag of messages to the remote broker.
        pub outgoing_retain: bool = true,
        /// Whether to identify as a bridge to MQTT 3 brokers, so that they do not send the bridge's
        /// own messages back to it. Disable this for brokers that then close the connection.
        pub try_private: bool = true,
        /// Whether to remove subscriptions that earlier settings may have left on the remote
        /// broker, for topics with the direction `out`.
        pub attempt_unsubscribe: bool = true,
        /// Largest packet sent to the remote broker. Larger messages are dropped and counted. MQTT
        /// 5 brokers announce their own limit.
        pub packet_size: Option<ByteSize> = None; 256..=268_435_460,
        /// Maximum number of unacknowledged QoS 1 and 2 messages from either broker. Connections
        /// with high latency need more: 100 per 50 ms round trip allow 2,000 messages per second.
        pub receive_maximum: u16 = 100; 1..=64_511,
        /// Maximum number of unacknowledged messages sent to the remote broker, if it should be
        /// lower than `receive_maximum`. `"inherit"` uses `receive_maximum`, or 20 before MQTT 5.
        pub inflight_messages: Override<u16> = Override(None); 1..=64_511,
        /// Number of topic aliases that the remote broker may use in messages to the bridge.
        pub topic_aliases: u16 = 10,
        /// Maximum bytes buffered in the bridge in each direction. Above this limit, QoS 0 messages
        /// are dropped and the bridge stops reading from the remote broker.
        pub pending_bytes: ByteSize = ByteSize::mib(8); 65_536..=1_073_741_824,
        /// Whether to mark messages with the bridges they passed, so that none passes the same
        /// bridge twice. Requires MQTT 5 on all brokers.
        pub loop_detection: bool = true,
        /// Name of a bridge plugin that transforms forwarded messages.
        pub map: Option<String> = None,
        /// Local topic for messages that are rejected permanently, or on which the plugin in `map`
        /// always fails. Those that no persistent session on this node takes from it are stored as dead letters,
        /// like all such messages without this key.
        pub dead_letter_topic: Option<String> = None,
    }
}

section! {
    /// Topics that a bridge forwards.
    pub struct BridgeTopic {
        /// Topic filter of the messages to forward, without `local_prefix` and `remote_prefix`. If
        /// it is empty, the bridge forwards the single local topic `local_prefix` to the remote
        /// topic `remote_prefix`.
        pub filter: String = "#".into(),
        /// Direction in which messages on these topics are forwarded.
        pub direction: BridgeDirection = BridgeDirection::Out,
        /// Maximum QoS of forwarded messages. With 0, messages are lost while the brokers are
        /// disconnected, even if they were acknowledged to their publishers.
        pub qos: u8 = 1; 0..=2,
        /// Prefix of the topics on the local broker.
        pub local_prefix: String = String::new(),
        /// Prefix of the topics on the remote broker.
        pub remote_prefix: String = String::new(),
    }
}

section! {
    /// TLS settings of a bridge.
    pub struct BridgeTls {
        /// Certificate authorities that are trusted to sign the remote broker's certificate: PEM
        /// files or directories. Defaults to the authorities of the operating system.
        pub authorities: Vec<PathBuf> = Vec::new(),
        /// Client certificate with its intermediate certificates, in a PEM file.
        pub certificate: Option<PathBuf> = None,
        /// Private key of the client certificate, in a separate PEM file.
        pub key: Option<PathBuf> = None,
        /// Protocol names to offer through ALPN, such as `"x-amzn-mqtt-ca"`.
        pub alpn: Vec<String> = Vec::new(),
        /// Whether to accept server certificates that were issued for other host names. This allows
        /// anybody with a certificate of a trusted authority to intercept messages.
        pub insecure: bool = false,
        /// Minimum TLS version that the bridge accepts.
        pub min_version: TlsVersion = TlsVersion::Tls12,
    }
}

choices! {
    /// Condition under which a bridge connects to the remote broker.
    pub enum BridgeStart {
        /// The bridge is always connected.
        Automatic = "automatic",
        /// The bridge connects when messages are queued, and disconnects when it is idle.
        Lazy = "lazy",
        /// The bridge connects at startup and does not reconnect.
        Once = "once",
    }
}

choices! {
    /// Direction of forwarded messages.
    pub enum BridgeDirection {
        /// Forwards messages from the local to the remote broker.
        Out = "out",
        /// Forwards messages from the remote to the local broker.
        In = "in",
        /// Forwards messages in both directions.
        Both = "both",
    }
}

impl BridgeConfig {
    /// Whether the bridge publishes its connection state. It does not if the topic of these
    /// messages contains wildcards: a will with such a topic would make the remote broker refuse
    /// the connection.
    pub(crate) fn has_notifications(&self) -> bool {
        let topic = self
            .notification_topic
            .as_ref()
            .or(self.remote_clientid.as_ref())
            .or(self.mosquitto_name.as_ref());
        self.notifications && topic.is_none_or(|topic| TopicName::new(topic).is_ok())
    }
}
