//! Classification of IP addresses by network scope.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Network scope of an IP address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressScope {
    /// Reachable through the internet.
    Public,
    /// Local machine or local network: loopback, RFC 1918, RFC 6598, RFC 4193.
    Private,
    /// Never a valid target for a host name: unspecified, multicast, link-local (used by cloud
    /// metadata services) and reserved addresses (RFC 6890).
    Reserved,
}

/// Returns the scope of an address. IPv4-mapped and NAT64 addresses have the scope of the IPv4
/// address that they contain.
pub(super) fn address_scope(address: IpAddr) -> AddressScope {
    match address {
        IpAddr::V4(address) => scope_v4(address),
        IpAddr::V6(address) => scope_v6(address),
    }
}

fn scope_v4(address: Ipv4Addr) -> AddressScope {
    match address.octets() {
        [127 | 10, ..] | [192, 168, ..] | [172, 16..=31, ..] | [100, 64..=127, ..] => {
            AddressScope::Private
        }
        [0 | 224..=255, ..] | [169, 254, ..] | [192, 0, 0 | 2, _] => AddressScope::Reserved,
        [192, 88, 99, _] | [198, 18..=19, ..] | [198, 51, 100, _] | [203, 0, 113, _] => {
            AddressScope::Reserved
        }
        _ => AddressScope::Public,
    }
}

fn scope_v6(address: Ipv6Addr) -> AddressScope {
    let [.., a, b, c, d] = address.octets();
    match address.segments() {
        [0, 0, 0, 0, 0, 0, 0, 1] => AddressScope::Private,
        // IPv4-mapped and NAT64 addresses (RFC 6052) have the scope of the IPv4 address that they
        // contain.
        [0, 0, 0, 0, 0, 0xffff, ..] | [0x64, 0xff9b, 0, 0, 0, 0, ..] => {
            scope_v4(Ipv4Addr::new(a, b, c, d))
        }
        [0xfc00..=0xfdff, ..] => AddressScope::Private,
        // 6to4 and Teredo tunnels may lead to any address. `2001:db8::/32` is for documentation.
        [0x2001, 0..=0x1ff, ..] | [0x2001, 0xdb8, ..] | [0x2002, ..] => AddressScope::Reserved,
        [0x3fff, 0..=0xfff, ..] => AddressScope::Reserved,
        [0x2000..=0x3fff, ..] => AddressScope::Public,
        _ => AddressScope::Reserved,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_scope(expected: AddressScope, addresses: &[&str]) {
        for address in addresses {
            assert_eq!(
                address_scope(address.parse().unwrap()),
                expected,
                "{address}"
            );
        }
    }

    #[test]
    fn internet_addresses_are_public() {
        assert_scope(
            AddressScope::Public,
            &[
                "1.1.1.1",
                "9.255.255.255",
                "11.0.0.0",
                "100.63.0.1",
                "100.128.0.1",
                "172.15.0.1",
                "172.32.0.1",
                "192.167.1.1",
                "192.169.1.1",
                "223.255.255.255",
                "2606:4700::1111",
                "2a00::1",
                "::ffff:1.1.1.1",
                "64:ff9b::101:101",
            ],
        );
    }

    #[test]
    fn local_addresses_are_private() {
        assert_scope(
            AddressScope::Private,
            &[
                "127.0.0.1",
                "127.255.0.1",
                "10.0.0.1",
                "192.168.1.1",
                "172.16.0.1",
                "172.31.255.1",
                "100.64.0.1",
                "100.127.0.1",
                "::1",
                "fc00::1",
                "fdff::1",
                "::ffff:127.0.0.1",
                "::ffff:10.1.2.3",
                "64:ff9b::a00:1",
            ],
        );
    }

    #[test]
    fn special_addresses_are_reserved() {
        assert_scope(
            AddressScope::Reserved,
            &[
                "0.0.0.0",
                "0.1.2.3",
                "169.254.169.254",
                "224.0.0.1",
                "239.1.1.1",
                "240.0.0.1",
                "255.255.255.255",
                "192.0.2.1",
                "198.18.0.1",
                "::",
                "::127.0.0.1",
                "fe80::1",
                "fec0::1",
                "ff02::1",
                "2001::1",
                "2001:db8::1",
                "2002:7f00:1::",
                "::ffff:169.254.169.254",
                "64:ff9b:1::a00:1",
                "100::1",
            ],
        );
    }
}
