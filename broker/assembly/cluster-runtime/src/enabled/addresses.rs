//! Addresses at which other nodes reach this one.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use dunlin_config::LoadedConfig;
use dunlin_os::machine;

/// Returns the addresses at which other nodes reach this one: by default the IP address that it listens on, and the
/// host name. If it listens on all addresses, uses the local address of the route to a node in `cluster.join`.
pub fn advertised_addresses(
    LoadedConfig {
        config,
        is_failover,
        ..
    }: &LoadedConfig,
    port: u16,
) -> Vec<String> {
    if !config.cluster.advertise.is_empty() {
        let all = config.cluster.advertise.iter();
        let moved = |address: &String| match address.rsplit_once(':') {
            Some((host, _)) if port != config.cluster.address.port() && *is_failover => {
                format!("{host}:{port}")
            }
            _ => address.clone(),
        };
        return all.map(moved).collect();
    }
    let towards = |seed: &String| -> io::Result<IpAddr> {
        // Connecting a UDP socket sends nothing. It only selects the route.
        let socket = UdpSocket::bind((std::net::Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect(seed)?;
        Ok(socket.local_addr()?.ip())
    };
    let listens = config.cluster.address.ip();
    let own = if listens.is_unspecified() {
        config.cluster.join.iter().find_map(|it| towards(it).ok())
    } else {
        Some(listens)
    };
    let own = own.map(|address| SocketAddr::new(address, port).to_string());
    let named = format!("{}:{port}", machine::hostname());
    own.into_iter().chain([named]).collect()
}
