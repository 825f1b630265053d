//! Settings of an HTTP proxy for outgoing connections, and the choice of the hosts that are reached through it.

use std::fmt;
use std::net::Ipv6Addr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::host::{Host, has_valid_labels};
use super::tunnel::{Authority, Tunnel};
use crate::forwarded::AddressRange;

/// HTTP proxy that opens TCP connections with the method CONNECT.
#[derive(Clone, PartialEq, Eq)]
pub struct OutboundProxy {
    address: Authority,
    /// Value of the header `Proxy-Authorization`.
    authorization: Option<String>,
    direct: Vec<DirectHosts>,
    includes_loopback: bool,
}

/// Hosts that are reached without the proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectHosts {
    /// One name, in lower case.
    Name(String),
    /// All names with this ending, which starts with a dot.
    Suffix(String),
    /// Hosts that are written as an address in this range. Names are not resolved to compare them.
    Range(AddressRange),
}

/// Error for a host that isn't reached directly, and that a proxy could misread.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the outbound proxy only gets IP addresses without a zone, and valid names whose last label doesn't start with a \
     digit; correct the host, or add it to `outbound_proxy.no_proxy`"
)]
pub struct InvalidProxiedHost;

impl OutboundProxy {
    /// Creates a proxy without a password, for all hosts except those on the loopback interface.
    pub fn new(address: Authority) -> Self {
        OutboundProxy {
            address,
            authorization: None,
            direct: Vec::new(),
            includes_loopback: false,
        }
    }

    /// Logs in with the scheme Basic (RFC 7617). `username` must not contain a colon.
    #[must_use]
    pub fn with_login(mut self, username: &str, password: &str) -> Self {
        let encoded = BASE64_STANDARD.encode(format!("{username}:{password}"));
        self.authorization = Some(format!("Basic {encoded}"));
        self
    }

    /// Sets the hosts that are reached directly, and whether the proxy is also used for loopback hosts.
    #[must_use]
    pub fn with_exceptions(mut self, direct: Vec<DirectHosts>, includes_loopback: bool) -> Self {
        self.direct = direct;
        self.includes_loopback = includes_loopback;
        self
    }

    /// Returns the tunnel to a host, or `None` if the host is reached directly.
    pub fn tunnel(&self, host: &Host, port: u16) -> Option<Tunnel> {
        if self.is_direct(host) {
            return None;
        }
        let target = Authority {
            host: host.clone(),
            port,
        };
        Some(Tunnel::new(
            self.address.clone(),
            target,
            self.authorization.as_deref(),
        ))
    }

    /// Like [`tunnel`](Self::tunnel), for a host as the operator has written it. A host that is reached directly may
    /// have any form, such as `fe80::1%eth0`.
    ///
    /// # Errors
    /// The host needs the proxy, and [`Host::parse_canonical`] refuses it.
    pub fn tunnel_to_configured_host(
        &self,
        host: &str,
        port: u16,
    ) -> Result<Option<Tunnel>, InvalidProxiedHost> {
        match Host::parse_canonical(host) {
            Some(host) => Ok(self.tunnel(&host, port)),
            None if self.is_direct(&comparable_host(host)) => Ok(None),
            None => Err(InvalidProxiedHost),
        }
    }

    fn is_direct(&self, host: &Host) -> bool {
        (is_loopback(host) && !self.includes_loopback)
            || self.direct.iter().any(|hosts| hosts.contains(host))
    }
}

/// Omits the password.
impl fmt::Debug for OutboundProxy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("OutboundProxy")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl DirectHosts {
    /// Parses a name, `*.suffix` or `.suffix`, an IP address, or a range such as `10.0.0.0/8`.
    pub fn parse(text: &str) -> Option<Self> {
        if let Ok(range) = text.parse() {
            return Some(Self::Range(range));
        }
        let suffix = text.strip_prefix("*.").or_else(|| text.strip_prefix('.'));
        let host = suffix.unwrap_or(text);
        let host = Host::parse_canonical(host).or_else(|| parse_local_name(host))?;
        match (host, suffix) {
            (Host::Name(name), None) => Some(Self::Name(name)),
            (Host::Name(name), Some(_)) => Some(Self::Suffix(format!(".{name}"))),
            (Host::Address(address), None) => address.to_string().parse().ok().map(Self::Range),
            (Host::Address(_), Some(_)) => None,
        }
    }

    fn contains(&self, host: &Host) -> bool {
        match (self, host) {
            (Self::Name(own), Host::Name(name)) => own == name,
            (Self::Suffix(suffix), Host::Name(name)) => name.ends_with(suffix),
            (Self::Range(range), Host::Address(address)) => range.contains(*address),
            _ => false,
        }
    }
}

impl fmt::Display for DirectHosts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => out.write_str(name),
            Self::Suffix(suffix) => write!(out, "*{suffix}"),
            Self::Range(range) => write!(out, "{range}"),
        }
    }
}

/// Parses a name whose last label may start with a digit. Refuses numbers such as `10.1`, which resolvers read as
/// addresses.
fn parse_local_name(text: &str) -> Option<Host> {
    let name = canonical_name(text);
    let is_number =
        |label: &str| label.starts_with("0x") || label.bytes().all(|byte| byte.is_ascii_digit());
    let is_name = has_valid_labels(&name) && !name.split('.').all(is_number);
    is_name.then_some(Host::Name(name))
}

/// Converts a host that [`Host::parse_canonical`] refuses, to compare it with [`DirectHosts`]. The result is unchecked,
/// and must not be sent to a proxy.
fn comparable_host(text: &str) -> Host {
    let with_zone = text.trim_prefix('[').split_once('%');
    match with_zone.and_then(|(address, _)| address.parse::<Ipv6Addr>().ok()) {
        Some(address) => Host::Address(address.to_canonical()),
        None => Host::Name(canonical_name(text)),
    }
}

fn canonical_name(text: &str) -> String {
    text.trim_suffix('.').to_ascii_lowercase()
}

fn is_loopback(host: &Host) -> bool {
    match host {
        // These names always stand for a loopback address (RFC 6761, 6.3).
        Host::Name(name) => name == "localhost" || name.ends_with(".localhost"),
        Host::Address(address) => address.to_canonical().is_loopback(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(direct: &[&str], includes_loopback: bool) -> OutboundProxy {
        let direct = direct.iter().map(|text| DirectHosts::parse(text).unwrap());
        OutboundProxy::new(Authority::of_proxy("proxy.test:3128").unwrap())
            .with_exceptions(direct.collect(), includes_loopback)
    }

    fn is_used(proxy: &OutboundProxy, host: &str) -> bool {
        let host = Host::parse_canonical(host).unwrap();
        proxy.tunnel(&host, 443).is_some()
    }

    #[test]
    fn listed_hosts_are_reached_directly() {
        let proxy = proxy(
            &["DB.test", "*.a.test", ".b.test", "10.0.0.0/8", "[fd00::1]"],
            false,
        );
        for host in
            "db.test Db.Test. x.a.test x.y.b.test 10.1.2.3 ::ffff:10.0.0.1 fd00::1".split(' ')
        {
            assert!(!is_used(&proxy, host), "{host}");
        }
        for host in "x.db.test a.test xa.test b.test.example 11.0.0.1 fd00::2".split(' ') {
            assert!(is_used(&proxy, host), "{host}");
        }
    }

    #[test]
    fn only_direct_hosts_may_have_a_zone_or_a_last_label_with_a_leading_digit() {
        let listing = proxy(&["fe80::/10", "Mqtt.1", "*.5g", "3scale"], false);
        let other = proxy(&["fd00::/8", "db.test"], false);
        let is_tunneled = |proxy: &OutboundProxy, host: &str| {
            let tunnel = proxy.tunnel_to_configured_host(host, 443);
            tunnel.map(|tunnel| tunnel.is_some())
        };
        for host in "fe80::1%eth0 [fe80::1%25eth0] mqtt.1 Core.5G. 3scale".split(' ') {
            assert_eq!(is_tunneled(&listing, host), Ok(false), "{host}");
            assert_eq!(is_tunneled(&other, host), Err(InvalidProxiedHost), "{host}");
        }
        for host in ["127.1", "0x7f000001", "5g", "fd00::1%a.5g", "a\r\nX: y"] {
            let result = is_tunneled(&listing, host);
            assert_eq!(result, Err(InvalidProxiedHost), "{host:?}");
        }
        assert_eq!(is_tunneled(&listing, "far.test"), Ok(true));
    }

    #[test]
    fn loopback_is_direct_unless_it_is_included() {
        for host in [
            "localhost",
            "a.localhost",
            "127.0.0.2",
            "[::1]",
            "::ffff:127.0.0.1",
        ] {
            assert!(!is_used(&proxy(&["db.test"], false), host), "{host}");
            assert!(is_used(&proxy(&[], true), host), "{host}");
        }
    }

    #[test]
    fn invalid_exceptions_are_refused() {
        for text in [
            "",
            "*",
            ".",
            "a,b",
            "db:5432",
            "http://a",
            "10.*",
            "10.1",
            "0X7f.1",
            "*.10.0.0.1",
            "10.0.0.0/33",
        ] {
            assert_eq!(DirectHosts::parse(text), None, "{text}");
        }
    }

    #[test]
    fn hosts_cannot_add_header_lines_or_disguise_an_address() {
        for text in [
            "a\r\nX: y",
            "a\n",
            "a b",
            "a:1",
            "a@b",
            "a/b",
            "%61",
            "a\0",
            "fe80::1%eth0",
            "127.1",
            "2130706433",
            "0x7f000001",
            "0177.0.0.1",
            "127.0.0.01",
            "127.0.0.0x1",
            "127.1.",
            "127.0.0.1..",
            "\u{ff11}27.0.0.\u{ff11}",
        ] {
            assert_eq!(Host::parse_canonical(text), None, "{text:?}");
        }
    }

    #[test]
    fn debug_output_contains_no_password() {
        let proxy = proxy(&[], true).with_login("ada", "hunter2");
        let tunnel = proxy.tunnel(&Host::Name("far.test".into()), 1);
        let shown = format!("{proxy:?} {tunnel:?}");
        assert!(shown.contains("far.test"), "{shown}");
        assert!(
            !shown.contains(&BASE64_STANDARD.encode("ada:hunter2")),
            "{shown}"
        );
    }
}
