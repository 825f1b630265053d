//! Ports for servers that cannot let the system choose one.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::sync::{Mutex, PoisonError};

/// First port of the first block.
const FIRST_PORT: u16 = 20_000;
/// Number of blocks. They end below the ephemeral range of Linux, which starts at 32768.
const BLOCKS: u16 = 199;
/// Number of ports that a process reserves at once.
const BLOCK_PORTS: u16 = 64;
/// Ports at the end of a block that stay free for failover instances, which listen above the port of their node.
const FAILOVER_PORTS: u16 = 16;

/// Returns a port that is free for TCP and UDP. No other test gets the same one while this process runs.
///
/// The port is outside the ephemeral range, so no outgoing connection takes it before the server starts.
pub fn free_port() -> u16 {
    static RESERVED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        match reserved.find(|port| is_free(*port)) {
            Some(port) => return port,
            None => *reserved = reserve_block(),
        }
    }
}

fn is_free(port: u16) -> bool {
    let address = ("127.0.0.1", port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

/// Reserves a block of ports until the process exits.
fn reserve_block() -> Range<u16> {
    // Processes start at different blocks, because the servers of a finished test may still be exiting.
    let start = (std::process::id() % u32::from(BLOCKS)) as u16;
    for block in (start..BLOCKS).chain(0..start) {
        // Like a port, an abstract socket belongs to a network namespace and ends with its process.
        let name = format!("dunlin-test-ports-{block}");
        let address = SocketAddr::from_abstract_name(name).expect("a short name");
        if let Ok(reservation) = UnixListener::bind_addr(&address) {
            std::mem::forget(reservation);
            let first = FIRST_PORT + block * BLOCK_PORTS;
            return first..first + BLOCK_PORTS - FAILOVER_PORTS;
        }
    }
    panic!("no port is free");
}
