//! Information about a session's client, for display.

use std::any::Any;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::Version;
use dunlin_time::WallTime;

/// Information about the client that is connected to a session, or was connected last.
#[derive(Clone, Debug, Default)]
pub struct ClientInfo {
    /// Authenticated user name.
    pub user: Option<Arc<str>>,
    /// Name of the client's listener. `None` if the session was restored from a store without the client's identity.
    pub listener: Option<Arc<str>>,
    /// IP address and port of the client; `None` for a unix socket. This form saves twelve bytes per session compared
    /// to a [`SocketAddr`].
    pub address: Option<(IpAddr, u16)>,
    /// Time of the last connect or disconnect.
    pub since: WallTime,
    pub version: Option<Version>,
    /// Whether the client is connected to another node, which relays all data between the client and this node.
    pub is_relayed: bool,
    /// Whether the client counts as local: it connected to its node through a loopback address or a Unix socket, and no
    /// proxy reports a remote client. Access rules can depend on this.
    pub is_local: bool,
}

/// Details of a client that only its connection knows.
#[derive(Clone, Debug, Default)]
pub struct ConnectionDetails {
    /// Keep Alive in seconds; 0 means none.
    pub keep_alive: u16,
    /// Seconds that the session outlives the connection; `u32::MAX` means no expiry.
    pub session_expiry: u32,
    /// Number of QoS 1 and 2 messages that were sent to the client and not yet acknowledged.
    pub inflight: usize,
    /// Number of inflight messages with QoS 1.
    pub inflight_qos_1: usize,
    /// Maximum number of unacknowledged QoS 1 and 2 messages to the client.
    pub inflight_limit: u16,
    /// Number of messages that the client has published on this connection.
    pub received: u64,
    /// Number of messages sent to the client on this connection.
    pub sent: u64,
    /// Topic and delay of the will.
    pub will: Option<(Box<str>, Duration)>,
    /// Identity of the client for access rules: a `dunlin_auth::Principal`. Its type is hidden, because the router
    /// doesn't depend on that crate.
    pub principal: Option<Arc<dyn Any + Send + Sync>>,
}

impl ClientInfo {
    /// Returns the address of the client; `None` for a unix socket.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address.map(SocketAddr::from)
    }
}
