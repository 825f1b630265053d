//! Addresses that connectors may never connect to, whatever their grants are.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use dunlin_http_client::Denied;
use dunlin_net::client::Host;

const UNSPECIFIED: &str = "an unspecified address";
const LINK_LOCAL: &str = "a link-local address";
const MULTICAST: &str = "a multicast or broadcast address";
const METADATA: &str = "the address of a cloud metadata service";

/// Checks all addresses of a host.
///
/// # Errors
/// If one of them is forbidden.
pub(crate) fn check_addresses(addresses: &[IpAddr]) -> Result<(), Denied> {
    addresses
        .iter()
        .try_for_each(|address| match forbidden_kind(*address) {
            None => Ok(()),
            Some(kind) => Err(Denied(format!(
                "{address} is {kind}, which is never allowed"
            ))),
        })
}

/// Checks a host that is reached through the outbound proxy. The proxy resolves names, so only the proxy can keep a name
/// from leading to a forbidden address.
///
/// # Errors
/// If the host is a forbidden address.
pub(crate) fn check_proxied_host(host: &Host) -> Result<(), Denied> {
    match host {
        Host::Address(address) => check_addresses(&[*address]),
        Host::Name(_) => Ok(()),
    }
}

/// Describes a forbidden address. Returns `None` for other addresses, including private and
/// loopback ones.
pub(crate) fn forbidden_kind(address: IpAddr) -> Option<&'static str> {
    match address {
        IpAddr::V4(address) => kind_v4(address),
        IpAddr::V6(address) => kind_v6(address),
    }
}

fn kind_v4(address: Ipv4Addr) -> Option<&'static str> {
    match address.octets() {
        [0, ..] => Some(UNSPECIFIED),
        [169, 254, ..] => Some(LINK_LOCAL),
        [224..=239, ..] | [255, 255, 255, 255] => Some(MULTICAST),
        // Metadata services of Alibaba Cloud, Azure and Oracle Cloud. Other providers use
        // link-local addresses.
        [100, 100, 100, 200] | [168, 63, 129, 16] | [192, 0, 0, 192] => Some(METADATA),
        _ => None,
    }
}

fn kind_v6(address: Ipv6Addr) -> Option<&'static str> {
    let embedded = |high: u16, low: u16| kind_v4((u32::from(high) << 16 | u32::from(low)).into());
    match address.segments() {
        [0, 0, 0, 0, 0, 0, 0, 1] => None,
        // IPv4-compatible, IPv4-mapped, IPv4-translated, NAT64 and 6to4 addresses lead to the IPv4
        // address that they contain. The first form includes `::`.
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x64, 0xff9b, 0 | 1, _, _, _, high, low]
        | [0x2002, high, low, ..] => embedded(high, low),
        // Teredo addresses contain an IPv4 address with inverted bits (RFC 4380, 4).
        [0x2001, 0, .., high, low] => embedded(!high, !low),
        [0xfe80..=0xfebf, ..] => Some(LINK_LOCAL),
        [0xff00..=0xffff, ..] => Some(MULTICAST),
        // Metadata services of AWS, Google Cloud, Oracle Cloud and Akamai.
        [0xfd00, 0xec2, 0, 0, 0, 0, 0, _]
        | [0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254]
        | [0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe]
        | [0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1] => Some(METADATA),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_classified_in_all_spellings() {
        for (expected, addresses) in [
            (
                None,
                "127.0.0.1 10.0.0.1 192.168.1.1 100.100.100.201 198.18.0.1 240.0.0.1 1.1.1.1",
            ),
            (
                None,
                "::1 fd00::1 2606:4700::1111 ::ffff:10.0.0.1 64:ff9b::a00:1",
            ),
            (Some(UNSPECIFIED), "0.0.0.0 0.1.2.3 :: ::ffff:0.0.0.0"),
            (
                Some(LINK_LOCAL),
                "169.254.0.1 169.254.169.254 fe80::1 febf::1",
            ),
            (
                Some(LINK_LOCAL),
                "::ffff:169.254.169.254 ::ffff:a9fe:a9fe ::169.254.169.254",
            ),
            (
                Some(LINK_LOCAL),
                "::ffff:0:a9fe:a9fe 64:ff9b::a9fe:a9fe 64:ff9b:1::a9fe:a9fe",
            ),
            (Some(LINK_LOCAL), "2002:a9fe:a9fe::1 2001::5601:5601"),
            (
                Some(MULTICAST),
                "224.0.0.1 239.1.1.1 255.255.255.255 ff02::1",
            ),
            (Some(METADATA), "100.100.100.200 168.63.129.16 192.0.0.192"),
            (
                Some(METADATA),
                "::ffff:100.100.100.200 fd00:ec2::254 fd20:ce::254",
            ),
        ] {
            for address in addresses.split(' ') {
                assert_eq!(
                    forbidden_kind(address.parse().unwrap()),
                    expected,
                    "{address}"
                );
            }
        }
    }

    #[test]
    fn one_forbidden_address_denies_the_host() {
        let addresses = ["127.0.0.1", "fe80::1"].map(|text| text.parse().unwrap());
        assert_eq!(check_addresses(&addresses[..1]), Ok(()));
        assert_eq!(
            check_addresses(&addresses).unwrap_err().to_string(),
            "not granted: fe80::1 is a link-local address, which is never allowed"
        );
    }
}
