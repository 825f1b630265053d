//! Ports for servers that cannot let the system choose one.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// Ports below the ephemeral range of Linux, which starts at 32768.
const PORTS: std::ops::Range<u16> = 20_000..32_768;

/// Returns a port that is free for TCP and UDP. No other test in this process gets the same one.
///
/// The port is outside the ephemeral range, so no outgoing connection takes it before the server starts. Processes
/// usually start at different ports, so test binaries can run at the same time.
pub fn free_port() -> u16 {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    for _ in PORTS {
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let offset = std::process::id().wrapping_mul(100).wrapping_add(count) % PORTS.len() as u32;
        let port = PORTS.start + offset as u16;
        let address = ("127.0.0.1", port);
        if TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            return port;
        }
    }
    panic!("no port is free");
}
