//! TCP client for connectors and auth plugins, restricted to granted hosts and ports.
//!
//! ```text
//!   host, port -> Patterns (granted?) -> NameResolver (addresses forbidden?) -> Socket
//!                 or a tunnel through the outbound proxy, which resolves the name
//!              -> TcpConnection, with TLS after `start_tls`
//! ```

mod connection;
mod patterns;
mod socket;
#[cfg(test)]
mod tests;
mod usage;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use dunlin_http_client::{Cancellation, Error, Route, Waiter};
use dunlin_net::client::{Host, NameResolver, OutboundProxy};

use crate::error::SettingsError;
use crate::net::error::TcpError;
use crate::net::forbidden::{check_addresses, check_proxied_host};
use crate::net::tls::ClientTls;
pub use connection::TcpConnection;
use patterns::Patterns;
use socket::Socket;
use usage::{Lease, Usage};

/// Hosts and ports that the instances of a plugin may connect to.
///
/// Patterns have the form `HOST:PORT`:
///
/// - `HOST` is a name, `*.suffix` for all names below a domain, an IP address, or a network such
///   as `10.0.0.0/8` or `[fd00::/8]`. Addresses and networks don't match names that resolve to them.
/// - `PORT` is a number, a range such as `9092-9094`, or `*`.
///
/// Private and loopback addresses are allowed. Link-local, unspecified, multicast and cloud
/// metadata addresses never are. The client checks the addresses that it connects to, so a second
/// DNS lookup cannot redirect it.
pub struct TcpGrants {
    patterns: Patterns,
    names: NameResolver,
}

impl TcpGrants {
    /// Parses at most 256 patterns.
    ///
    /// # Errors
    /// If a pattern is invalid. The error names the pattern and the fix.
    pub fn new(patterns: &[String]) -> Result<Self, SettingsError> {
        Ok(Self {
            patterns: Patterns::parse(patterns)?,
            names: NameResolver::default(),
        })
    }
}

/// Opens the connections of one plugin instance, at most 256 at a time.
pub struct TcpClient {
    grants: Arc<TcpGrants>,
    tls: ClientTls,
    cancellation: Cancellation,
    proxy: Option<OutboundProxy>,
    usage: Arc<Usage>,
}

impl TcpClient {
    /// Creates a client. `cancellation` ends its operations and those of its connections.
    pub fn new(grants: Arc<TcpGrants>, tls: ClientTls, cancellation: Cancellation) -> Self {
        Self {
            grants,
            tls,
            cancellation,
            proxy: None,
            usage: Arc::default(),
        }
    }

    /// Connects through a proxy, except to the hosts that it exempts. Grants apply to the final host.
    #[must_use]
    pub fn with_proxy(mut self, proxy: Option<&OutboundProxy>) -> Self {
        self.proxy = proxy.cloned();
        self
    }

    /// Resolves a host and connects to it, blocking the thread until the deadline at most.
    ///
    /// # Errors
    /// If the host and port are not granted, or no address of the host accepts the connection.
    pub fn connect(
        &self,
        host: &str,
        port: u16,
        deadline: Instant,
    ) -> Result<TcpConnection, TcpError> {
        let Some(host) = Host::parse_canonical(host) else {
            return Err(TcpError::Failed(format!(
                "\"{}\" is not a host name or an IP address",
                host.escape_debug().take(300).collect::<String>()
            )));
        };
        if !self.grants.patterns.allows(&host, port) {
            return Err(TcpError::NotGranted(format!(
                "{host}:{port} is not in grants.tcp"
            )));
        }
        let lease = Lease::take(&self.usage)?;
        let stream = Waiter::new(self.cancellation.clone()).run(async {
            let route = self.route(&host, port, deadline).await?;
            let time_limit = deadline.saturating_duration_since(Instant::now());
            Ok(route.connect(time_limit).await?.into_std()?)
        })?;
        let socket = Socket::new(stream, &self.cancellation)?;
        Ok(TcpConnection::new(socket, host, self.tls.clone(), lease))
    }

    /// Returns the way to a host, unless one of its addresses is forbidden.
    pub(crate) async fn route(
        &self,
        host: &Host,
        port: u16,
        deadline: Instant,
    ) -> Result<Route, Error> {
        if let Some(proxy) = &self.proxy
            && let Some(tunnel) = proxy.tunnel(host, port)
        {
            check_proxied_host(host)?;
            return Ok(Route::Proxied(tunnel));
        }
        let host = host.without_brackets();
        let time_limit = deadline.saturating_duration_since(Instant::now());
        let addresses = self.grants.names.addresses(&host, port, time_limit).await?;
        check_addresses(&Vec::from_iter(addresses.iter().map(SocketAddr::ip)))?;
        Ok(Route::Direct(host, addresses))
    }
}
