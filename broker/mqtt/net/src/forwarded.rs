//! Client addresses behind HTTP proxies, from the header `X-Forwarded-For`.
//!
//! Clients can send this header as well, so only the configured proxies are trusted. Each proxy appends the address
//! from which it received the request.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// An IP address or a range in CIDR notation, such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    address: IpAddr,
    bits: u32,
}

impl AddressRange {
    /// Returns an address whose first [bits](Self::prefix_bits) all addresses of the range share.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Returns the length of the prefix, such as 8 for `10.0.0.0/8`.
    pub fn prefix_bits(&self) -> u32 {
        self.bits
    }

    /// Whether the range contains an address.
    pub fn contains(&self, address: IpAddr) -> bool {
        let same = |one: u128, other: u128, length: u32| {
            let shift = length - self.bits;
            // A prefix length of 0 matches every address. Shifting by all 128 bits would overflow.
            shift == u128::BITS || one >> shift == other >> shift
        };
        match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                same(own.to_bits().into(), other.to_bits().into(), 32)
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => same(own.to_bits(), other.to_bits(), 128),
            _ => false,
        }
    }
}

impl FromStr for AddressRange {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(drop)?;
        let length = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Ok(length), str::parse).map_err(drop)?;
        if bits <= length {
            Ok(AddressRange { address, bits })
        } else {
            Err(())
        }
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

/// Whether HTTP proxies add this header to forwarded requests: `Forwarded`, `Via`, `X-Real-IP`, `X-Forwarded-For` and
/// similar ones. The client of such a request may be on another machine, even if the connection is local.
pub fn is_forwarding_header(name: &str) -> bool {
    const PREFIX: &str = "x-forwarded-";
    let known = ["forwarded", "via", "x-real-ip"];
    let start = name.as_bytes().get(..PREFIX.len());
    known.iter().any(|known| name.eq_ignore_ascii_case(known))
        || start.is_some_and(|start| start.eq_ignore_ascii_case(PREFIX.as_bytes()))
}

/// Reason why a request of a trusted proxy contains no client address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ForwardedError {
    /// The request has forwarding headers, but `X-Forwarded-For` is missing or empty.
    #[error("X-Forwarded-For is missing, and other forwarding headers are not supported")]
    Missing,
    /// The start of an element of `X-Forwarded-For` that is not an address.
    #[error("{0:?} in X-Forwarded-For is not an IP address")]
    Invalid(String),
}

/// Maximum number of characters of an invalid address in the log.
const MAX_LOGGED_CHARS: usize = 64;

/// Returns the address of the client according to `values`, the `X-Forwarded-For` headers of a forwarded request: the
/// last address that is not a trusted proxy, or the first one if all are. The port is 0 if the proxy doesn't report it.
/// Returns `None` if `peer`, which sent the request, is not a trusted proxy.
///
/// # Errors
/// The header is missing, or the address of the client or of a proxy after it is invalid.
pub(crate) fn client_address(
    peer: IpAddr,
    values: &[&[u8]],
    proxies: &[AddressRange],
) -> Result<Option<SocketAddr>, ForwardedError> {
    let is_proxy = |address: IpAddr| proxies.iter().any(|proxy| proxy.contains(address));
    if !is_proxy(peer) {
        return Ok(None);
    }
    // The values are split as bytes, because a client could otherwise hide the appended address behind invalid UTF-8.
    let elements = values
        .iter()
        .flat_map(|value| value.split(|&byte| byte == b','));
    let elements = elements.map(<[u8]>::trim_ascii).filter(|it| !it.is_empty());
    let mut found = None;
    for element in elements.rev() {
        let text = String::from_utf8_lossy(element);
        let invalid = || ForwardedError::Invalid(text.chars().take(MAX_LOGGED_CHARS).collect());
        let address = parse_address(&text).ok_or_else(invalid)?;
        found = Some(address);
        if !is_proxy(address.ip()) {
            break;
        }
    }
    found.map(Some).ok_or(ForwardedError::Missing)
}

/// Parses an IP address with an optional port, such as `192.0.2.7:50123` or `[2001:db8::7]:50123`.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let with_port = |host: &str, port: u16| {
        let address = match host.strip_prefix('[') {
            Some(rest) => IpAddr::V6(rest.strip_suffix(']')?.parse().ok()?),
            None => host.parse().ok()?,
        };
        Some(SocketAddr::new(address.to_canonical(), port))
    };
    with_port(text, 0).or_else(|| {
        let (host, port) = text.rsplit_once(':')?;
        with_port(host, port.parse().ok()?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(texts: &[&str]) -> Vec<AddressRange> {
        let parsed = texts.iter().map(|text| text.parse());
        parsed.collect::<Result<_, _>>().expect("ranges")
    }

    #[test]
    fn ranges_contain_addresses_with_the_same_prefix() {
        for (range, address, expected) in [
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("10.0.0.0/8", "10.200.0.2", true),
            ("10.0.0.0/8", "11.0.0.2", false),
            ("0.0.0.0/0", "11.0.0.2", true),
            ("10.0.0.0/8", "::ffff:10.0.0.2", true),
            ("fd00::/8", "fd12::1", true),
            ("fd00::/8", "fe80::1", false),
            ("::/0", "fe80::1", true),
            ("::/0", "10.0.0.1", false),
        ] {
            let found = ranges(&[range])[0].contains(address.parse().expect("an address"));
            assert_eq!(found, expected, "{range} {address}");
        }
        for bad in [
            "",
            "proxy",
            "10.0.0.1/33",
            "10.0.0.1/",
            "::/129",
            "10.0.0/8",
        ] {
            assert_eq!(bad.parse::<AddressRange>(), Err(()), "{bad}");
        }
    }

    #[test]
    fn forwarding_headers_are_case_insensitive() {
        for name in [
            "Forwarded",
            "VIA",
            "X-Real-IP",
            "x-forwarded-for",
            "X-Forwarded-Proto",
        ] {
            assert!(is_forwarding_header(name), "{name}");
        }
        for name in ["Host", "Origin", "X-Forwarded", "X-Request-Id", "Vía", ""] {
            assert!(!is_forwarding_header(name), "{name}");
        }
    }

    fn found(peer: &str, values: &[&[u8]]) -> Result<Option<String>, ForwardedError> {
        let proxies = ranges(&["10.0.0.0/8", "192.0.2.1"]);
        let found = client_address(peer.parse().expect("an address"), values, &proxies)?;
        Ok(found.map(|found| found.to_string()))
    }

    #[test]
    fn only_configured_proxies_are_trusted() {
        let client = Ok(Some("198.51.100.7:0".to_owned()));
        assert_eq!(found("10.0.0.1", &[b"198.51.100.7"]), client);
        // The client itself may have sent the header with other addresses. These come first and are ignored.
        let chain: [&[u8]; 2] = [b"127.0.0.1, 198.51.100.7", b"192.0.2.1:443"];
        assert_eq!(found("10.0.0.1", &chain), client);
        assert_eq!(found("10.0.0.1", &[b"::1", b"\xff, 198.51.100.7"]), client);
        assert_eq!(found("198.51.100.9", &[b"127.0.0.1"]), Ok(None));
        assert_eq!(found("198.51.100.9", &[b"unknown"]), Ok(None));
        assert_eq!(
            found("10.0.0.1", &[b"10.0.0.9"]),
            Ok(Some("10.0.0.9:0".into()))
        );
    }

    #[test]
    fn addresses_may_have_a_port() {
        for (header, address) in [
            ("192.0.2.7:50123", "192.0.2.7:50123"),
            ("[2001:db8::7]:50123", "[2001:db8::7]:50123"),
            ("[2001:db8::7]", "[2001:db8::7]:0"),
            ("2001:db8::7", "[2001:db8::7]:0"),
            ("2001:db8::7:50123", "[2001:db8::7]:50123"),
            ("[::ffff:192.0.2.7]:80", "192.0.2.7:80"),
        ] {
            assert_eq!(
                found("10.0.0.1", &[header.as_bytes()]),
                Ok(Some(address.into()))
            );
        }
    }

    #[test]
    fn unreadable_headers_of_trusted_proxies_are_errors() {
        assert_eq!(found("10.0.0.1", &[]), Err(ForwardedError::Missing));
        assert_eq!(found("10.0.0.1", &[b" , "]), Err(ForwardedError::Missing));
        for bad in [
            "unknown",
            "192.0.2.7:",
            "192.0.2.7:65536",
            "[192.0.2.7]",
            "[::1",
            "host:80",
        ] {
            let error = found("10.0.0.1", &[b"198.51.100.7", bad.as_bytes()]);
            assert_eq!(error, Err(ForwardedError::Invalid(bad.into())));
        }
    }
}
