//! Settings of a client.

use std::sync::Arc;
use std::time::Duration;

use dunlin_net::client::{NameResolver, OutboundProxy};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use crate::route::AddressCheck;
use crate::watchdog::Watchdog;

/// Settings of a [`Client`](crate::Client).
pub struct ClientSettings {
    /// Needed for `https` URLs.
    pub tls: Option<Tls>,
    /// Proxy for all hosts that it doesn't exempt.
    pub proxy: Option<OutboundProxy>,
    pub names: NameResolver,
    /// Without a check, the client connects to any address, and resolves names only for new connections.
    pub address_check: Option<Arc<dyn AddressCheck>>,
    pub watchdog: Option<Arc<dyn Watchdog>>,
    /// Time limit for a direct TCP connection per address of the host, in addition to the request's deadline.
    pub connect_timeout: Option<Duration>,
    /// Whether requests get the header fields `User-Agent` and `Accept`, unless they have them.
    pub adds_default_headers: bool,
    /// Whether a reset, or an end of TLS without `close_notify`, completes a successful response that has neither a
    /// length nor chunks. Simple servers end a response that way, but it can't be told from truncation.
    pub accepts_abrupt_end: bool,
    pub max_idle_per_origin: usize,
    /// Maximum idle time of a connection that is reused.
    pub max_idle_age: Duration,
}

/// TLS settings of a client.
#[derive(Clone, Debug)]
pub struct Tls {
    pub config: Arc<ClientConfig>,
    /// Name to send and to verify instead of the URL's host.
    pub server_name: Option<ServerName<'static>>,
}

impl Tls {
    /// Creates settings that verify the URL's host.
    pub fn new(config: Arc<ClientConfig>) -> Self {
        Self {
            config,
            server_name: None,
        }
    }
}

impl Default for ClientSettings {
    fn default() -> Self {
        Self {
            tls: None,
            proxy: None,
            names: NameResolver::default(),
            address_check: None,
            watchdog: None,
            connect_timeout: None,
            adds_default_headers: true,
            accepts_abrupt_end: false,
            max_idle_per_origin: 1,
            // Common servers close idle connections after 5 s, and a request that is sent at that moment fails.
            max_idle_age: Duration::from_secs(4),
        }
    }
}
