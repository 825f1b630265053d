//! Name, addresses and directory of this node in its cluster.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::PathBuf;

use dunlin_config::{Config, LoadedConfig};

use crate::process::machine;

/// Returns the directory with the cluster's metadata on this node.
pub fn directory(config: &Config) -> PathBuf {
    config.data_dir.join("cluster")
}

/// Returns whether the broker belongs to a cluster or is going to join one.
pub fn is_clustered(config: &Config) -> bool {
    // If the directory can't be read, the start fails later with the reason.
    !config.cluster.join.is_empty() || dunlin_node::is_member(&directory(config)).unwrap_or(false)
}

/// Returns the configured node name, or else the host name. The name of a relative data directory other than the
/// default is appended to the host name, so that several nodes on one machine have different names.
pub fn node_name(config: &Config) -> String {
    if let Some(name) = &config.cluster.name {
        return name.clone();
    }
    let machine = machine::hostname();
    let is_default = config.data_dir == Config::default().data_dir;
    match config.data_dir.file_name() {
        Some(own) if config.data_dir.is_relative() && !is_default => {
            format!("{machine}-{}", own.to_string_lossy())
        }
        _ => machine,
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_on_one_machine_are_named_after_their_directories() {
        let named = |directory: &str| {
            node_name(&Config {
                data_dir: directory.into(),
                ..Config::default()
            })
        };
        let machine = machine::hostname();
        assert_eq!(named("two"), format!("{machine}-two"));
        assert_eq!(named("/var/lib/dunlin/data"), machine);
        assert_eq!(node_name(&Config::default()), machine);
    }
}
