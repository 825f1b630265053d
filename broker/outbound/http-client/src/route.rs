//! Choice between a direct connection and the outbound proxy, and the check of addresses.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use dunlin_net::client::{Host, Tunnel, connect_addresses, connect_tunnel};
use dunlin_os::socket::set_keepalive;
use http::Uri;
use http::uri::Scheme;
use socket2::SockRef;
use tokio::net::TcpStream;

use crate::error::{Denied, Error};

/// Silence before keep-alive probes, which keep idle connections open in firewalls and detect lost servers within a minute.
const KEEPALIVE_SILENCE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// Decides where a client may connect. It is asked before each request, even if there is an idle connection, or the host
/// is an IP address.
///
/// The client connects to exactly the addresses that it has had checked, so a name that resolves differently later (DNS
/// rebinding) cannot bypass the check. Idle connections keep the address that was checked.
pub trait AddressCheck: Send + Sync {
    /// Checks all addresses of the URL's host.
    ///
    /// # Errors
    /// One of the addresses is not allowed. The client then connects to none of them.
    fn check_direct(&self, url: &Uri, addresses: &[IpAddr]) -> Result<(), Denied>;

    /// Checks a host that is reached through the outbound proxy. Only the proxy knows the addresses of a name.
    ///
    /// # Errors
    /// The host is not allowed.
    fn check_proxied(&self, url: &Uri, host: &Host) -> Result<(), Denied>;
}

/// Way to a server.
#[derive(Clone, Debug)]
pub enum Route {
    /// To the first of the host's addresses that accepts the connection.
    Direct(String, Vec<SocketAddr>),
    Proxied(Tunnel),
}

impl Route {
    /// Opens a TCP connection.
    ///
    /// # Errors
    /// The server or the proxy doesn't accept the connection in time.
    pub async fn connect(&self, time_limit: Duration) -> Result<TcpStream, Error> {
        let stream = match self {
            Self::Direct(host, addresses) => connect_addresses(host, addresses, time_limit).await?,
            Self::Proxied(tunnel) => connect_tunnel(tunnel, None, time_limit)
                .await
                .map_err(|error| Error::Tunnel(Box::new(error)))?,
        };
        set_keepalive(
            &SockRef::from(&stream),
            KEEPALIVE_SILENCE,
            KEEPALIVE_INTERVAL,
            KEEPALIVE_PROBES,
        )?;
        Ok(stream)
    }
}

pub(crate) fn is_encrypted(url: &Uri) -> bool {
    url.scheme() == Some(&Scheme::HTTPS)
}

pub(crate) fn host_without_brackets(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}
