//! Sockets that systemd passes to the process (`LISTEN_FDS`).

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

pub use socket2::Socket as InheritedSocket;

/// Address of an inherited socket.
pub enum InheritedAddress {
    Tcp(SocketAddr),
    Udp(SocketAddr),
    Unix(PathBuf),
}

/// Takes the announced sockets, with an error for each one of another kind, and removes the variable. Call this once, before
/// other threads read the environment.
#[cfg(unix)]
pub fn take_sockets() -> Vec<io::Result<(InheritedAddress, InheritedSocket)>> {
    let mut handed = listenfd::ListenFd::from_env();
    let count = handed.len();
    let take = |index| {
        if let Ok(Some(socket)) = handed.take_tcp_listener(index) {
            return Ok((InheritedAddress::Tcp(socket.local_addr()?), socket.into()));
        }
        if let Ok(Some(socket)) = handed.take_udp_socket(index) {
            return Ok((InheritedAddress::Udp(socket.local_addr()?), socket.into()));
        }
        let socket = handed.take_unix_listener(index)?;
        let socket = socket.ok_or(io::ErrorKind::InvalidInput)?;
        let address = socket.local_addr()?;
        let path = address.as_pathname().ok_or(io::ErrorKind::InvalidInput)?;
        Ok((InheritedAddress::Unix(path.to_owned()), socket.into()))
    };
    (0..count).map(take).collect()
}

/// Returns no sockets, because the service manager of Windows passes none.
#[cfg(windows)]
pub fn take_sockets() -> Vec<io::Result<(InheritedAddress, InheritedSocket)>> {
    Vec::new()
}
