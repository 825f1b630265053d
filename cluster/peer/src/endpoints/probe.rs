//! Finds out why a handshake timed out, by testing whether packets of different sizes reach the address.
//!
//! A node responds to a packet of an unknown connection with a stateless reset (RFC 9000, 10.3), which is smaller than
//! the packet. This works with nodes of any version.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};

use crate::endpoints::addresses::local_address_for;
use crate::endpoints::connection::initial_dst_cid;

/// How long to wait for a response before the next test packet. Nodes ignore packets that arrive too soon after their
/// last stateless reset.
const PROBE_INTERVAL: Duration = Duration::from_millis(300);
/// Number of test packets sent per packet size, in case some are lost.
const PROBES_PER_SIZE: usize = 3;
/// Size in bytes of a test packet that every network can carry.
const SMALL_BYTES: usize = 64;
/// Size in bytes of the smallest packets that a network must carry for QUIC (RFC 9000, 14.1).
const LARGE_BYTES: usize = 1_200;
/// First byte of a QUIC packet of an established connection (RFC 9000, 17.3).
const SHORT_HEADER: u8 = 0x40;
/// If all test packets together take longer than this, the timers of this process are late, so this node is overloaded.
const MAX_DIAGNOSIS_TIME: Duration = Duration::from_secs(3);

const OVERLOADED_PEER: &str = "the node answers test packets from another local port, so it is overloaded, or the \
                               network drops packets from the port of cluster.address";
const NO_RESPONSE: &str =
    "is the machine up and not overloaded, and does the network let UDP through to that port?";

/// Explains why the handshake with `address` timed out, and what to do about it.
pub(crate) async fn diagnose_timeout(address: SocketAddr) -> String {
    match find_cause(address).await {
        Ok(cause) => format!("no response in time: {cause}"),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            "no node listens at this address: is the node running, and is this its cluster.address?"
                .into()
        }
        Err(error) => format!("no response in time: {error}: {NO_RESPONSE}"),
    }
}

async fn find_cause(address: SocketAddr) -> io::Result<&'static str> {
    let start = Instant::now();
    let large = connect(address).await?;
    if is_answered(&large, LARGE_BYTES).await? {
        return Ok(OVERLOADED_PEER);
    }
    let small = connect(address).await?;
    let is_small_answered = is_answered(&small, SMALL_BYTES).await?;
    // The large packets are checked again, because a peer that was merely slow has answered them by now.
    if is_small_answered && is_answered(&large, LARGE_BYTES).await? {
        return Ok(OVERLOADED_PEER);
    }
    Ok(if start.elapsed() > MAX_DIAGNOSIS_TIME {
        "this node is overloaded: check its CPUs"
    } else if is_small_answered {
        "only small test packets are answered, so the network drops UDP packets of 1,200 bytes: it needs an MTU of at least 1,280 bytes"
    } else {
        NO_RESPONSE
    })
}

async fn connect(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(local_address_for(address)).await?;
    socket.connect(address).await?;
    Ok(socket)
}

async fn is_answered(socket: &UdpSocket, bytes: usize) -> io::Result<bool> {
    let mut packet = vec![0; bytes];
    packet[0] = SHORT_HEADER;
    for _ in 0..PROBES_PER_SIZE {
        // A random connection ID, which belongs to no connection of the node.
        packet[1..9].copy_from_slice(&initial_dst_cid(0));
        socket.send(&packet).await?;
        if let Ok(answered) = timeout(PROBE_INTERVAL, socket.recv(&mut [0; LARGE_BYTES])).await {
            return answered.map(|_| true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn late_responses_are_not_blamed_on_the_network() -> io::Result<()> {
        let peer = UdpSocket::bind("127.0.0.1:0").await?;
        let respond_late = async {
            let mut packet = [0; LARGE_BYTES];
            let (_, first) = peer.recv_from(&mut packet).await?;
            let mut last = first;
            while last == first {
                (_, last) = peer.recv_from(&mut packet).await?;
            }
            peer.send_to(&[0], first).await?;
            peer.send_to(&[0], last).await
        };
        let address = peer.local_addr()?;
        let (cause, _) = tokio::try_join!(find_cause(address), respond_late)?;
        assert_eq!(cause, OVERLOADED_PEER);
        Ok(())
    }
}
