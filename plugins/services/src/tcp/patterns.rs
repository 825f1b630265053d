//! Patterns of the grant `tcp`, such as `*.example.com:9092-9094`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use dunlin_net::client::Host;

use crate::error::SettingsError;
use crate::net::forbidden::forbidden_kind;

/// Maximum number of patterns per connector.
const MAX_PATTERNS: usize = 256;

/// Granted hosts and ports.
#[derive(Debug)]
pub(super) struct Patterns(Vec<(HostPattern, RangeInclusive<u16>)>);

#[derive(Debug)]
enum HostPattern {
    Exactly(Host),
    /// End of a name, including the dot before it.
    Suffix(String),
    /// Address of a network, and the length of its prefix in bits.
    Network(IpAddr, u32),
}

impl Patterns {
    pub(super) fn parse(patterns: &[String]) -> Result<Self, SettingsError> {
        if patterns.len() > MAX_PATTERNS {
            let (count, max) = (patterns.len(), MAX_PATTERNS);
            return Err(SettingsError::TooManyPatterns { count, max });
        }
        let parse = |text: &String| {
            parse_pattern(text).map_err(|why| SettingsError::Pattern(text.clone(), why))
        };
        patterns
            .iter()
            .map(parse)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    pub(super) fn allows(&self, host: &Host, port: u16) -> bool {
        let mut patterns = self.0.iter();
        patterns.any(|(pattern, ports)| ports.contains(&port) && pattern.matches(host))
    }
}

impl HostPattern {
    fn matches(&self, host: &Host) -> bool {
        match (self, host) {
            (Self::Exactly(granted), host) => granted == host,
            (Self::Suffix(suffix), Host::Name(name)) => name.ends_with(suffix),
            (Self::Network(network, prefix), Host::Address(address)) => {
                network.is_ipv4() == address.is_ipv4()
                    && (bits(*network) ^ bits(*address)).leading_zeros() >= *prefix
            }
            _ => false,
        }
    }
}

/// Returns the bits of an address, starting at the most significant bit.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn in_brackets(text: &str) -> Option<&str> {
    text.strip_prefix('[')?.strip_suffix(']')
}

fn parse_pattern(text: &str) -> Result<(HostPattern, RangeInclusive<u16>), String> {
    if text.contains("://") {
        return Err("expected HOST:PORT without a scheme, such as \"db.example.com:5432\"".into());
    }
    let Some((host, ports)) = text.rsplit_once(':').filter(|_| !text.ends_with(']')) else {
        return Err(
            "the port is missing; expected HOST:PORT, such as \"db.example.com:5432\"".into(),
        );
    };
    if host.contains(':') && !host.starts_with('[') {
        return Err("an IPv6 address needs brackets, such as \"[fd00::1]:5432\"".into());
    }
    let ports = parse_ports(ports)
        .ok_or("the port must be a number from 1 to 65535, a range such as 9092-9094, or *")?;
    Ok((parse_host_pattern(host)?, ports))
}

fn parse_ports(text: &str) -> Option<RangeInclusive<u16>> {
    if text == "*" {
        return Some(1..=u16::MAX);
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (parse_number(first)?, parse_number(last)?);
    (1..=last).contains(&first).then_some(first..=last)
}

fn parse_number(digits: &str) -> Option<u16> {
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

fn parse_host_pattern(text: &str) -> Result<HostPattern, String> {
    const INVALID: &str = "the host must be a name, *.suffix, an IP address, or a network such as \
                           10.0.0.0/8 or [fd00::/8]";
    if let Some((address, prefix)) = in_brackets(text).unwrap_or(text).split_once('/') {
        let address = in_brackets(address).unwrap_or(address);
        let address: IpAddr = address.parse().map_err(|_| INVALID)?;
        let max = if address.is_ipv4() { 32 } else { 128 };
        return match parse_number(prefix).map(u32::from) {
            Some(prefix) if prefix <= max => Ok(HostPattern::Network(address, prefix)),
            _ => Err(format!("the prefix length must be between 0 and {max}")),
        };
    }
    if let Some(suffix) = text.strip_prefix("*.") {
        return match Host::parse_canonical(suffix) {
            Some(Host::Name(name)) => Ok(HostPattern::Suffix(format!(".{name}"))),
            _ => Err(INVALID.into()),
        };
    }
    let host = Host::parse_canonical(text).ok_or(INVALID)?;
    if let Host::Address(address) = host
        && let Some(kind) = forbidden_kind(address)
    {
        return Err(format!("{address} is {kind}, which is never allowed"));
    }
    Ok(HostPattern::Exactly(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_ports_must_match() {
        for (pattern, host, port, expected) in [
            ("db.example:5432", "DB.example.", 5432, true),
            ("db.example:5432", "db.example", 5433, false),
            ("db.example:5432", "a.db.example", 5432, false),
            ("*.example:9092-9094", "a.b.example", 9094, true),
            ("*.example:9092-9094", "a.example", 9095, false),
            ("*.example:*", "example", 1, false),
            ("*.example:*", "badexample", 1, false),
            ("*.example:*", "a.example", 0, false),
            ("localhost:*", "127.0.0.1", 1, false),
            ("10.0.0.1:1", "::ffff:10.0.0.1", 1, true),
            ("[::1]:1", "0:0::1", 1, true),
            ("[::1]:1", "[::1]", 1, true),
            ("10.0.0.0/9:1", "10.127.0.1", 1, true),
            ("10.0.0.0/9:1", "10.128.0.1", 1, false),
            ("10.0.0.1/32:1", "10.0.0.1", 1, true),
            ("0.0.0.0/0:1", "db.example", 1, false),
            ("0.0.0.0/0:1", "::1", 1, false),
            ("[::/0]:1", "::ffff:10.0.0.1", 1, false),
            ("[fd00::/8]:1", "fd12::1", 1, true),
            ("[fd00::]/8:1", "fc00::1", 1, false),
        ] {
            let patterns = Patterns::parse(&[pattern.to_owned()]).unwrap();
            let is_allowed = patterns.allows(&Host::parse_canonical(host).unwrap(), port);
            assert_eq!(is_allowed, expected, "{pattern} {host} {port}");
        }
    }

    #[test]
    fn legacy_address_formats_are_not_names() {
        for host in [
            "127.1",
            "2130706433",
            "0x7f000001",
            "0177.0.0.1",
            "fe80::1%1",
            "a\0b",
            "",
        ] {
            assert_eq!(Host::parse_canonical(host), None, "{host}");
        }
    }

    #[test]
    fn errors_name_the_pattern_and_the_fix() {
        for (pattern, expected) in [
            ("db", "the port is missing"),
            ("[::1]", "the port is missing"),
            ("tcp://db:1", "without a scheme"),
            ("::1:5432", "needs brackets"),
            ("db:0", "the port must be"),
            ("db:65536", "the port must be"),
            ("db:2-1", "the port must be"),
            ("*:1", "the host must be"),
            ("db*.example:1", "the host must be"),
            ("db/8:1", "the host must be"),
            ("10.0.0.0/33:1", "between 0 and 32"),
            ("169.254.169.254:80", "never allowed"),
            ("[::ffff:169.254.169.254]:80", "never allowed"),
        ] {
            let error = Patterns::parse(&[pattern.to_owned()])
                .unwrap_err()
                .to_string();
            assert!(
                error.contains(pattern) && error.contains(expected),
                "{error}"
            );
        }
        assert!(Patterns::parse(&vec!["db:1".to_owned(); 257]).is_err());
    }
}
