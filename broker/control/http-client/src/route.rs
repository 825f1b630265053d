//! Choice between a direct connection and the outbound proxy, and the check of addresses.

use std::net::IpAddr;

use dunlin_net::client::{Authority, Host, OutboundProxy, Tunnel};
use http::Uri;
use http::uri::Scheme;

use crate::error::{Denied, Error};

/// Decides where a client may connect. It is asked before each request, even if there is an idle connection.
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

/// Way to the server of a URL.
pub(crate) enum Route {
    Direct(Authority),
    Proxied(Tunnel),
}

impl Route {
    pub(crate) fn to(url: &Uri, proxy: Option<&OutboundProxy>) -> Result<Self, Error> {
        let is_encrypted = url.scheme() == Some(&Scheme::HTTPS);
        let default_port = if is_encrypted { 443 } else { 80 };
        let port = url.port_u16().unwrap_or(default_port);
        if let Some(proxy) = proxy
            && let Some(tunnel) =
                proxy.tunnel_to_configured_host(url.host().unwrap_or_default(), port)?
        {
            return Ok(Self::Proxied(tunnel));
        }
        let host = host_without_brackets(url);
        // The system's resolver accepts more forms than `Host::parse`, such as `fe80::1%eth0`.
        let host = Host::parse(host).unwrap_or_else(|| Host::Name(host.to_owned()));
        Ok(Self::Direct(Authority { host, port }))
    }
}

pub(crate) fn host_without_brackets(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}
