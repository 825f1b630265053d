//! TCP client for connectors and auth plugins, restricted to granted hosts and ports.
//!
//! ```text
//!   host, port -> Patterns (granted?) -> NameResolver (addresses forbidden?) -> Socket
//!                 or a tunnel through the outbound proxy, which resolves the name
//!              -> TcpConnection, with TLS after `start_tls`
//! ```

mod connection;
mod patterns;
#[cfg(test)]
mod tests;
mod usage;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use dunlin_http_client::Cancellation;
use dunlin_http_client::tcp::{NameResolver, Socket};
use dunlin_net::client::{Authority, Host, OutboundProxy};

use crate::error::SettingsError;
use crate::net::error::TcpError;
use crate::net::forbidden::check_addresses;
use crate::net::tls::ClientTls;
use crate::net::tunnel;
pub use connection::TcpConnection;
use patterns::Patterns;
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
        let names = &self.grants.names;
        let socket = match self
            .proxy
            .as_ref()
            .and_then(|proxy| proxy.tunnel(&host, port))
        {
            Some(tunnel) => tunnel::connect(&tunnel, names, deadline, &self.cancellation)?,
            None => {
                let server = Authority {
                    host: host.clone(),
                    port,
                };
                let addresses = names.addresses(&server, deadline, &self.cancellation)?;
                check_addresses(&Vec::from_iter(addresses.iter().map(SocketAddr::ip)))?;
                Socket::connect(&addresses, deadline, &self.cancellation)?
            }
        };
        Ok(TcpConnection::new(socket, host, self.tls.clone(), lease))
    }
}
