//! Condition on the address of a client.

use std::io::{Cursor, Write};
use std::net::IpAddr;

use dunlin_net::AddressRange;

/// IP address, range in CIDR notation, or beginning of an address up to a dot or colon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressFilter {
    text: Box<str>,
    range: Option<AddressRange>,
}

impl AddressFilter {
    /// Parses a condition. An [invalid](Self::is_valid) one matches no address.
    pub fn new(text: &str) -> Self {
        let range = if text.ends_with('.') {
            let octets = text.matches('.').count().min(4);
            let zeros = ["0"; 4][octets..].join(".");
            format!("{text}{zeros}/{}", 8 * octets).parse().ok()
        } else if text.ends_with(':') {
            None
        } else {
            text.parse().ok()
        };
        AddressFilter {
            text: text.into(),
            range,
        }
    }

    /// Returns the condition as it was given.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the addresses that match. `None` for the beginning of an IPv6 address, and for an invalid condition.
    pub fn range(&self) -> Option<AddressRange> {
        self.range
    }

    /// Returns whether the text has one of the allowed forms.
    pub fn is_valid(&self) -> bool {
        let is_ipv6_character = |c: char| matches!(c, '0'..='9' | 'a'..='f' | ':');
        self.range.is_some() || self.text.ends_with(':') && self.text.chars().all(is_ipv6_character)
    }

    pub fn matches(&self, address: IpAddr) -> bool {
        if let Some(range) = self.range {
            return range.contains(address);
        }
        // The longest text of an address has 45 bytes.
        let mut text = Cursor::new([0_u8; 48]);
        self.text.ends_with(':')
            && write!(text, "{address}").is_ok()
            && text.get_ref().starts_with(self.text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_ranges_and_beginnings_match() {
        for (text, inside, outside) in [
            ("10.1.2.3", "10.1.2.3", "10.1.2.30"),
            ("10.", "10.1.2.3", "100.1.2.3"),
            ("10.1.2.", "10.1.2.3", "10.1.20.3"),
            ("10.0.0.0/9", "10.127.0.1", "10.128.0.1"),
            ("2001:db8:", "2001:db8::1", "2001:db80::1"),
            ("2001:db8::", "2001:db8::1", "2001:db8:1::1"),
            ("2001:db8::/32", "2001:db8:1::1", "10.1.2.3"),
        ] {
            let filter = AddressFilter::new(text);
            assert!(filter.is_valid(), "{text}");
            assert!(filter.matches(inside.parse().unwrap()), "{text}");
            assert!(!filter.matches(outside.parse().unwrap()), "{text}");
        }
        for text in [
            "10.1.2",
            "10.1.2.3.",
            "1.2.3.4.5.",
            ".",
            "10.1.2.3/33",
            "x:",
        ] {
            let filter = AddressFilter::new(text);
            assert!(!filter.is_valid(), "{text}");
            assert!(!filter.matches([10, 1, 2, 3].into()), "{text}");
        }
    }
}
