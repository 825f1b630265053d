//! Choice of a node's UDP port if `cluster.address` isn't configured, so that several nodes can run on one machine.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;

use dunlin_log::ProtectedFile;
use dunlin_node::PORT_FILE;

/// Keeps a UDP port reserved while this node joins its cluster.
///
/// Other nodes learn this node's address when it joins, seconds before it listens on the port.
pub struct ReservedPort {
    pub address: SocketAddr,
    _socket: Option<UdpSocket>,
}

impl ReservedPort {
    /// Reserves the port of `address`, or another port of the same IP address if that port is taken.
    pub fn new(address: SocketAddr) -> Self {
        let socket = UdpSocket::bind(address).or_else(|_| UdpSocket::bind((address.ip(), 0)));
        // Ignore errors here. If the address can't be bound, the node reports this when it starts to listen.
        let socket = socket.ok();
        let bound = socket.as_ref().and_then(|socket| socket.local_addr().ok());
        Self {
            address: bound.unwrap_or(address),
            _socket: socket,
        }
    }
}

/// Records the port with which this node has joined, if it isn't `default_port`. The node keeps this port, so that
/// nodes on one machine find each other again in whichever order they start.
///
/// # Errors
/// The directory cannot be written.
pub fn save_port_unless_default(directory: &Path, default_port: u16, port: u16) -> io::Result<()> {
    if default_port != 0 && port != default_port {
        ProtectedFile::at(directory.join(PORT_FILE)).write_bytes(format!("{port}\n").as_bytes())
    } else {
        ProtectedFile::at(directory.join(PORT_FILE)).remove()
    }
}

/// Returns the port that [`save_port_unless_default`] has recorded.
pub fn load_saved_port(directory: &Path) -> Option<u16> {
    let file = ProtectedFile::at(directory.join(PORT_FILE));
    let text = String::from_utf8(file.read_bytes().ok()??).ok()?;
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_substitute_for_the_default_port_is_remembered() {
        let directory = tempfile::tempdir().expect("a directory");
        for (default, port, expected) in [
            (7883, 40_000, Some(40_000)),
            (7883, 7883, None),
            (0, 40_000, None),
        ] {
            save_port_unless_default(directory.path(), default, port).expect("a file");
            assert_eq!(load_saved_port(directory.path()), expected);
        }
        let file = directory.path().join("port");
        std::fs::write(file, "40001\n").expect("a file");
        assert_eq!(load_saved_port(directory.path()), Some(40_001));
    }
}
