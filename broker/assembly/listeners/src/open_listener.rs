//! Description of an open listener.

use std::net::SocketAddr;

/// Description of an open listener for display.
#[derive(Clone, Debug)]
pub struct OpenListener {
    /// Configured name, or the address if there is none.
    pub name: String,
    /// Address with the actual port, also if port 0 was configured.
    pub address: String,
    /// The same address as `address`, as a socket address. `None` for a unix socket.
    pub socket: Option<SocketAddr>,
    /// Protocol of the listener: `mqtt`, `websockets` or `quic`.
    pub protocol: &'static str,
    /// Whether connections use TLS.
    pub tls: bool,
    /// URL path for WebSocket clients.
    pub path: Option<String>,
    /// Number of open connections on all addresses of the listener.
    pub connections: u32,
}

impl OpenListener {
    /// Logs the listener's address and protocol.
    pub fn log(&self) {
        tracing::info!(
            address = self.address,
            protocol = self.protocol,
            tls = self.tls,
            "listening"
        );
    }
}
