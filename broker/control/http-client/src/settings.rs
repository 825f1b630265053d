//! Settings of a client.

use std::sync::Arc;
use std::time::Duration;

use dunlin_net::client::OutboundProxy;

use crate::route::AddressCheck;
use crate::tcp::cancellation::Cancellation;
use crate::tcp::lookup::NameResolver;
use crate::tcp::stream::Watchdog;
use crate::tls::Tls;

/// Settings of a [`Client`](crate::Client).
pub struct ClientSettings {
    /// Needed for `https` URLs.
    pub tls: Option<Tls>,
    /// Proxy for all hosts that it doesn't exempt.
    pub proxy: Option<OutboundProxy>,
    pub names: NameResolver,
    /// Without a check, the client connects to any address, and resolves names only for new connections.
    pub address_check: Option<Arc<dyn AddressCheck>>,
    pub cancellation: Cancellation,
    pub watchdog: Option<Arc<dyn Watchdog>>,
    /// Time limit for a direct TCP connection per address of the host, in addition to the request's deadline.
    pub connect_timeout: Option<Duration>,
    /// Whether requests get the header fields `User-Agent` and `Accept`, unless they have them.
    pub adds_default_headers: bool,
    /// Whether a reset of the connection completes a body that has neither a length nor chunks. Simple servers end
    /// a response that way if they haven't read the whole request, but it can't be told from truncation.
    pub reset_ends_body: bool,
    /// Size of the write buffer of a connection. The request line and each header field must fit into it.
    pub write_buffer_bytes: usize,
    pub max_idle_connections: usize,
    pub max_idle_per_origin: usize,
    /// Maximum idle time of a connection that is reused.
    pub max_idle_age: Duration,
}

impl Default for ClientSettings {
    fn default() -> Self {
        Self {
            tls: None,
            proxy: None,
            names: NameResolver::default(),
            address_check: None,
            cancellation: Cancellation::new(),
            watchdog: None,
            connect_timeout: None,
            adds_default_headers: true,
            reset_ends_body: false,
            write_buffer_bytes: 128 << 10,
            max_idle_connections: 1,
            max_idle_per_origin: 1,
            // Common servers close idle connections after 5 s, and a request that is sent at that moment fails.
            max_idle_age: Duration::from_secs(4),
        }
    }
}
