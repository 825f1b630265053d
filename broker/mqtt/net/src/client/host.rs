//! Host names and IP addresses.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// Maximum length of a host name (RFC 1035, 2.3.4).
const MAX_NAME_BYTES: usize = 253;

/// Host of a URL or a TCP connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// Host name in lower case.
    Name(String),
    /// IP address.
    Address(IpAddr),
}

impl Host {
    /// Parses a host name or an IP address without brackets.
    pub fn parse(text: &str) -> Option<Self> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Some(Self::Address(address));
        }
        // Rejects numeric formats such as `127.1` and `0x7f.0.0.1`, which some resolvers accept as
        // addresses. No top-level domain starts with a digit (RFC 3696, 2).
        let last = text.rsplit('.').next().unwrap_or_default();
        let named = !last.starts_with(|first: char| first.is_ascii_digit());
        (named && has_valid_labels(text)).then(|| Self::Name(text.to_ascii_lowercase()))
    }

    /// Like [`parse`](Self::parse), but also accepts brackets around an IPv6 address and a dot after a name. Converts
    /// IPv4-mapped addresses to IPv4, so that all spellings of a host are equal.
    pub fn parse_canonical(text: &str) -> Option<Self> {
        let in_brackets = text
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        let host = match in_brackets {
            Some(address) => Self::Address(address.parse::<Ipv6Addr>().ok()?.into()),
            None => Self::parse(text.trim_suffix('.'))?,
        };
        Some(match host {
            Self::Address(address) => Self::Address(address.to_canonical()),
            name => name,
        })
    }

    /// Returns the name or address without brackets, as resolvers expect it.
    pub fn without_brackets(&self) -> String {
        match self {
            Self::Name(name) => name.clone(),
            Self::Address(address) => address.to_string(),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => out.write_str(name),
            Self::Address(IpAddr::V4(address)) => write!(out, "{address}"),
            Self::Address(IpAddr::V6(address)) => write!(out, "[{address}]"),
        }
    }
}

/// Returns whether a text has the length and the characters of a host name.
pub(super) fn has_valid_labels(text: &str) -> bool {
    let is_valid = |label: &str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(allowed)
    };
    text.len() <= MAX_NAME_BYTES && text.split('.').all(is_valid)
}
