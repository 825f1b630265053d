//! UDP ports of failover instances. They are in a fixed range, so that firewalls can allow them.

use std::net::{SocketAddr, UdpSocket};

use crate::error::ClusterError;

/// Offset between the port of a node and the first port of its failover instances.
const PORT_OFFSET: u16 = 100;
/// Number of ports for failover instances.
const PORT_COUNT: u16 = 16;

/// Returns a free address for a failover instance of the node with the address `node`. Instances with different numbers
/// try different ports first, because they may start at the same time. If the system chooses the port of the node, it
/// also chooses that of the instance.
///
/// # Errors
/// All ports of the range are in use.
pub fn choose(node: SocketAddr, number: u16) -> Result<SocketAddr, ClusterError> {
    if node.port() == 0 {
        return Ok(node);
    }
    let first = node.port().saturating_add(PORT_OFFSET);
    let first = first.min(u16::MAX - (PORT_COUNT - 1));
    let ports = (0..PORT_COUNT).map(|step| first + number.wrapping_add(step) % PORT_COUNT);
    let mut addresses = ports.map(|port| SocketAddr::new(node.ip(), port));
    let free = addresses.find(|address| UdpSocket::bind(address).is_ok());
    let last = first + (PORT_COUNT - 1);
    free.ok_or(ClusterError::FailoverPorts { first, last })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_use_only_the_ports_of_the_range() {
        let node = SocketAddr::from(([127, 0, 78, 83], 7883));
        let port = |number| {
            choose(node, number)
                .map(|address| address.port())
                .map_err(|error| error.to_string())
        };
        assert_eq!([port(0), port(1), port(16)], [Ok(7983), Ok(7984), Ok(7983)]);
        let bind = |port| UdpSocket::bind((node.ip(), port)).expect("a free port");
        let mut taken: Vec<_> = (7983..7998).map(bind).collect();
        assert_eq!(port(3), Ok(7998));
        taken.push(bind(7998));
        assert!(port(0).is_err_and(|error| error.contains("7983 to 7998")));
    }
}
