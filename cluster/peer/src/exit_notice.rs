//! Notifies other nodes that the process of a node has exited. Sent by a supervisor that outlives the process.
//!
//! Without the notice, other nodes wait until the node's lease expires, because the node may only be unreachable. A
//! secret proves that the notice comes from the node's machine.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::{Arc, mpsc};

use tokio::net::UdpSocket as AsyncSocket;

use crate::endpoints::addresses::local_address_for;
use crate::resolver::{RESOLVE_TIMEOUT, parse_ip_literal};
use crate::transport::LinkHandler;

pub use crate::transport::ExitSecret;

/// First byte of an exit notice, which is followed by the [`ExitSecret`]. The byte differs from QUIC packets, which
/// have the fixed bit set (RFC 9000, 17.2).
const EXIT_NOTICE: u8 = 1;

/// Notifies the nodes at `addresses` (`host:port`) that the process with this secret has exited. Unreachable nodes are
/// skipped. Names are resolved in parallel, and the call waits at most two seconds for them.
pub fn send(secret: &ExitSecret, addresses: &[String]) {
    let secret = *secret;
    let (running, finished) = mpsc::channel::<()>();
    for address in addresses {
        if let Some(address) = parse_ip_literal(address) {
            send_to(&secret, address);
            continue;
        }
        let (name, running) = (address.clone(), running.clone());
        // If the thread cannot be started, the node misses the notice as if the datagram were lost.
        let _ = std::thread::Builder::new().spawn(move || {
            let resolved = name.to_socket_addrs().into_iter().flatten();
            resolved.for_each(|address| send_to(&secret, address));
            drop(running);
        });
    }
    drop(running);
    // Returns as soon as all threads have dropped their senders.
    let _ = finished.recv_timeout(RESOLVE_TIMEOUT);
}

fn send_to(secret: &ExitSecret, address: SocketAddr) {
    let datagram = [&[EXIT_NOTICE], &secret[..]].concat();
    let any = local_address_for(address);
    // Errors are ignored, because a node that misses the notice waits until the exited node's lease expires.
    let _ = UdpSocket::bind(any).and_then(|socket| socket.send_to(&datagram, address));
}

/// Passes received exit notices to `handler` until the runtime stops.
pub(crate) async fn listen(socket: UdpSocket, handler: Arc<dyn LinkHandler>) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    let socket = AsyncSocket::from_std(socket)?;
    let mut datagram = [0; 64];
    loop {
        // Receiving can fail because of ICMP errors for earlier datagrams, which don't matter.
        let Ok(length) = socket.recv(&mut datagram).await else {
            continue;
        };
        if let [EXIT_NOTICE, secret @ ..] = &datagram[..length]
            && let Ok(secret) = secret.try_into()
        {
            handler.process_exited(secret);
        }
    }
}
