//! Addresses that listeners bind to.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use dunlin_net::AddressRange;

use super::scalar::Scalar;
use super::tree::Value;

/// Address of a listener: an IP address and port, a host name and port, or a unix socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    /// IP address and port: `0.0.0.0:1883` for all IPv4 addresses, `[::]:1883` for IPv6 and IPv4.
    Socket(SocketAddr),
    /// Host name and port, as `localhost:1883`. The listener binds the addresses that the name
    /// resolves to. One of them is enough.
    Name {
        /// Host name.
        host: String,
        /// TCP port.
        port: u16,
    },
    /// Path of a unix socket, written as `unix:/run/dunlin.sock` or as an absolute path.
    Unix(PathBuf),
    /// Address that the node of a failover instance listens on. It still identifies the listener, but the instance
    /// doesn't bind it. It resolves to a placeholder.
    OfParent(Box<ListenAddress>),
}

impl ListenAddress {
    /// Returns the socket addresses to bind: at least one, or none for a unix socket. Host names
    /// may be resolved through DNS, so this can block.
    ///
    /// Some addresses of a host name may be impossible to bind: on machines without IPv6,
    /// `localhost` can still resolve to `::1`.
    ///
    /// # Errors
    /// The host name cannot be resolved.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        match self {
            ListenAddress::Socket(address) => Ok(vec![*address]),
            ListenAddress::Name { host, port } => {
                let mut found: Vec<_> = (host.as_str(), *port).to_socket_addrs()?.collect();
                found.sort_unstable();
                found.dedup();
                Ok(found)
            }
            ListenAddress::Unix(_) => Ok(Vec::new()),
            ListenAddress::OfParent(_) => Ok(vec![(Ipv4Addr::LOCALHOST, 0).into()]),
        }
    }

    /// Returns the TCP port, or `None` for a unix socket.
    pub fn port(&self) -> Option<u16> {
        match self {
            ListenAddress::Socket(address) => Some(address.port()),
            ListenAddress::Name { port, .. } => Some(*port),
            ListenAddress::Unix(_) => None,
            ListenAddress::OfParent(address) => address.port(),
        }
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddress::Socket(address) => write!(out, "{address}"),
            ListenAddress::Name { host, port } => write!(out, "{host}:{port}"),
            ListenAddress::Unix(path) => write!(out, "unix:{}", path.display()),
            ListenAddress::OfParent(address) => address.fmt(out),
        }
    }
}

impl Scalar for AddressRange {
    const EXPECTED: &'static str = "an IP address or range, such as \"10.0.0.0/8\"";

    fn from_text(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn to_value(&self) -> Value {
        Value::Text(self.to_string())
    }
}

impl Scalar for ListenAddress {
    const EXPECTED: &'static str = "an address, such as \"0.0.0.0:1883\", \"[::]:1883\", \"localhost:1883\" or \"unix:/run/dunlin.sock\"";

    fn from_text(text: &str) -> Option<Self> {
        if let Some(path) = text.strip_prefix("unix:") {
            return (!path.is_empty()).then(|| ListenAddress::Unix(path.into()));
        }
        if text.starts_with('/') {
            return Some(ListenAddress::Unix(text.into()));
        }
        if let Ok(address) = text.parse() {
            return Some(ListenAddress::Socket(address));
        }
        let (host, port) = text.rsplit_once(':')?;
        let is_valid_name = !host.is_empty()
            && host.len() <= 253
            && host
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
            && host.contains(|c: char| c.is_ascii_alphabetic());
        let port = port.parse().ok()?;
        is_valid_name.then(|| ListenAddress::Name {
            host: host.into(),
            port,
        })
    }

    fn to_value(&self) -> Value {
        Value::Text(self.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_round_trip() {
        let same = [
            "0.0.0.0:1883",
            "[::]:1883",
            "localhost:1883",
            "unix:/run/dunlin.sock",
        ];
        for text in same {
            let address = ListenAddress::from_text(text).expect("valid address");
            assert_eq!(address.to_string(), text);
        }
        let unix = ListenAddress::from_text("/tmp/x").expect("unix socket");
        assert_eq!(unix, ListenAddress::Unix("/tmp/x".into()));
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in [
            "",
            "1883",
            ":1883",
            "::1883",
            "localhost",
            "1.2.3:1883",
            "a b:1",
            "h:65536",
        ] {
            assert_eq!(ListenAddress::from_text(text), None, "{text:?}");
        }
    }

    #[test]
    fn localhost_resolves_to_loopback() {
        let name = ListenAddress::Name {
            host: "localhost".into(),
            port: 1883,
        };
        let sockets = name.resolve().expect("localhost always resolves");
        assert!(!sockets.is_empty() && sockets.iter().all(|a| a.ip().is_loopback()));
    }
}
