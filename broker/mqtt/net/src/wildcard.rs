//! Wildcard addresses on systems without IPv6.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Replaces `[::]`, which accepts IPv6 and IPv4, by `0.0.0.0` on systems without IPv6. Returns other addresses
/// unchanged.
pub fn with_ipv4_fallback(address: SocketAddr) -> SocketAddr {
    if address.ip() != Ipv6Addr::UNSPECIFIED || has_ipv6() {
        return address;
    }
    tracing::info!(%address, "IPv6 is not available, listening on IPv4 only");
    (Ipv4Addr::UNSPECIFIED, address.port()).into()
}

fn has_ipv6() -> bool {
    let probed = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0));
    !probed.is_err_and(|error| dunlin_os::socket::is_address_missing(&error))
}
