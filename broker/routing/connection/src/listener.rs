use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dunlin_auth::AccessPolicy;
use dunlin_codec::ReasonCode;
use dunlin_net::{CertificateSerial, RevocationLists, Transport};
pub use dunlin_router::BRIDGE_CLIENT_ID_PREFIX;
use dunlin_router::ports::Durability;
use dunlin_router::{ClientInfo, MountPoints, NODE_CLIENT_ID_PREFIX, Revocation, Router, Session};
use dunlin_session::ServerOptions;
use dunlin_topic::{MountPoint, tenant};

use crate::RateLimit;
use crate::quotas::TenantQuotas;
use crate::rate::rules::RateRule;

/// Cause for refusing or disconnecting a client whose certificate is in a revocation list.
pub(crate) const CERTIFICATE_REVOKED: &str =
    "the client certificate or its authority is revoked (tls.crl)";

/// Settings shared by all connections of a listener. A configuration reload replaces the contents of the `ArcSwap`s.
/// Existing connections use the new access rules as soon as they are polled, but keep their MQTT options.
pub struct ListenerContext {
    /// Name for logs and access rules.
    pub name: Arc<str>,
    /// Listener's name in the configuration or, if it has none, `#` and its index. Identical on all cluster nodes.
    pub key: Arc<str>,
    /// Layers below MQTT, such as TLS and WebSocket.
    pub transport: Transport,
    /// MQTT options and limits that are offered to clients.
    pub options: ArcSwap<ServerOptions>,
    /// Rules for authentication, publishing and subscribing.
    pub access: ArcSwap<AccessPolicy>,
    /// Limits and settings that apply to each connection of the listener.
    pub limits: ArcSwap<ConnectionLimits>,
}

impl ListenerContext {
    /// Returns the mount point of a client: that of its tenant, or else the listener's.
    pub fn mount_point_of(&self, client_id: &str) -> MountPoint {
        tenant::of(client_id).map_or_else(
            || self.options.load().mount_point.clone(),
            MountPoint::of_tenant,
        )
    }

    /// Returns the options that a client would get if it connected now.
    pub fn options_of(&self, client_id: &str) -> Arc<ServerOptions> {
        let mut options = self.options.load_full();
        Arc::make_mut(&mut options).mount_point = self.mount_point_of(client_id);
        options
    }

    /// Returns the newest revocation lists for the listener's clients. Empty without `tls.crl`.
    pub fn revocation_lists(&self) -> Arc<RevocationLists> {
        let tls = self.transport.tls();
        tls.map(|tls| tls.revocation_lists()).unwrap_or_default()
    }

    /// Returns whether a client has a certificate, and the listener's newest lists revoke it.
    pub(crate) fn is_revoked(&self, serial: Option<&CertificateSerial>) -> bool {
        serial.is_some_and(|serial| self.revocation_lists().revokes(serial))
    }
}

/// Returns the serial number of the certificate with which a session's client has connected.
pub fn certificate_serial(client: &ClientInfo) -> Option<&CertificateSerial> {
    client.certificate_serial.as_deref()?.downcast_ref()
}

/// Ends the connection, the will and the session of a client, if it has connected with this certificate. An offline
/// session only loses its delayed will, because its client may return with a new certificate.
pub fn revoke_certificate(router: &Router, session: &Arc<Session>, serial: &CertificateSerial) {
    let revocation = if session.is_connected() {
        Revocation::Session
    } else {
        Revocation::Connection
    };
    let reason = ReasonCode::NotAuthorized;
    dunlin_router::revoke_if(router, session, reason, CERTIFICATE_REVOKED, |client| {
        (certificate_serial(client) == Some(serial)).then_some(revocation)
    });
}

/// Limits and settings of a single connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Maximum time from accept to the end of authentication, including TLS and WebSocket handshakes, but not the time
    /// that the broker needs to verify credentials.
    pub connect_timeout: Duration,
    /// Maximum time that a client waits for the verification of its credentials.
    pub authentication_timeout: Duration,
    /// Maximum time that a client may stop reading while the broker has data to send.
    pub slow_consumer_timeout: Duration,
    /// CPU time per second that plugins may use for the client while other clients wait.
    pub plugin_time: Duration,
    /// Maximum rate of PUBLISH packets from the client.
    pub messages: Option<RateLimit>,
    /// Maximum rate of bytes from the client.
    pub bytes: Option<RateLimit>,
    /// Rate limits for some clients, which take precedence over `messages` and `bytes` or add to them.
    pub rate_rules: Vec<RateRule>,
    /// Quotas of each tenant.
    pub quotas: BTreeMap<String, TenantQuotas>,
    /// Set if connects and disconnects are published as events.
    pub presence: Option<ConnectEventNodeAndPort>,
    /// Whether `presence.enabled` is off. Internal listeners never have `presence`, so that field can't tell.
    pub are_events_disabled: bool,
    /// Optional content of the connect and disconnect events.
    pub event_content: EventContent,
    /// Source of the User Property `key` that is added to the messages of streams.
    pub stream_key: Option<StreamKey>,
    /// Durability that a message must have before it is acknowledged with PUBACK or PUBREC. Other packets that confirm
    /// stored changes wait for full durability.
    pub durability: Durability,
    /// Whether to log each connect and disconnect.
    pub log_connections: bool,
    /// Prefix of client IDs that the broker assigns.
    pub client_id_prefix: Box<str>,
    /// Whether the user name is used as client ID. Clients without a user name are refused.
    pub client_id_from_username: bool,
    /// Whether all clients get an assigned client ID, even if they sent one. Clients can't take over each other's
    /// sessions then.
    pub always_assign_client_id: bool,
    /// Mount points of this listener and the others. Clients can't take over sessions across them.
    pub mount_points: MountPoints,
    /// Whether clients are refused if the session with their client ID belongs to another user.
    pub binds_sessions_to_users: bool,
    /// Whether the client is a bridge of this broker. It may publish its status to `$SYS/broker/connection/+/state`,
    /// and its client ID begins with [`BRIDGE_CLIENT_ID_PREFIX`], which other clients may not use.
    pub is_bridge: bool,
    /// Whether the client is another cluster node. Its messages were queued there for sessions on this node.
    pub is_node: bool,
}

/// Node name and port that appear in the connect and disconnect events of a listener's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectEventNodeAndPort {
    pub node: String,
    pub port: Option<u16>,
}

/// Optional content of the connect and disconnect events of a listener's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventContent {
    /// Names of the properties of CONNECT and DISCONNECT to include.
    pub properties: Vec<String>,
    /// Names of the client's attributes to include.
    pub attributes: Vec<String>,
    /// Whether a takeover with Clean Start has the reason `discarded`.
    pub report_discarded: bool,
}

/// Part of a stream's message that its readers get in the User Property `key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamKey {
    /// Client ID of the publisher.
    ClientId,
    Topic,
}

/// Kind of a client. Bridges and other nodes transmit messages of many clients, so some limits don't apply to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientKind {
    Ordinary,
    /// Bridge of this broker.
    Bridge,
    /// Another cluster node.
    Node,
}

impl ConnectionLimits {
    /// Returns the kind of the listener's clients.
    pub(crate) fn client_kind(&self) -> ClientKind {
        match self {
            ConnectionLimits { is_node: true, .. } => ClientKind::Node,
            ConnectionLimits {
                is_bridge: true, ..
            } => ClientKind::Bridge,
            _ => ClientKind::Ordinary,
        }
    }
}

/// Returns whether a client ID is reserved for bridges, nodes, queues and streams of this broker. Their sessions
/// contain messages of other clients, and several cluster nodes have a session with the same ID.
pub fn is_reserved_client_id(client_id: &str) -> bool {
    let prefixes = [BRIDGE_CLIENT_ID_PREFIX, NODE_CLIENT_ID_PREFIX];
    prefixes.iter().any(|prefix| client_id.starts_with(prefix))
        || dunlin_router::is_feed_client_id(client_id)
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        ConnectionLimits {
            connect_timeout: Duration::from_secs(10),
            authentication_timeout: Duration::from_secs(300),
            slow_consumer_timeout: Duration::from_secs(30),
            plugin_time: Duration::from_millis(100),
            messages: None,
            bytes: None,
            rate_rules: Vec::new(),
            quotas: BTreeMap::new(),
            presence: None,
            are_events_disabled: false,
            event_content: EventContent::default(),
            stream_key: None,
            durability: Durability::Full,
            log_connections: true,
            client_id_prefix: "dunlin-".into(),
            client_id_from_username: false,
            always_assign_client_id: false,
            mount_points: MountPoints::default(),
            binds_sessions_to_users: false,
            is_bridge: false,
            is_node: false,
        }
    }
}
