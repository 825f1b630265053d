//! Numbers and transport settings of the QUIC connections that make up a link.
//!
//! The connection number is sent in the hello, the first message on a connection. It is also in the last three bits of
//! the first byte of the initial connection ID. The last two of these bits select the socket, and therefore the thread,
//! on both nodes. Connections of workers have their own sockets, which the next two bytes of the ID select.

use std::sync::Arc;
use std::time::Duration;

use quinn::{
    AckFrequencyConfig, ConnectionId, ConnectionIdGenerator, MtuDiscoveryConfig, Side, VarInt,
};

use crate::endpoints::socket::WORKER_SOCKETS;
use crate::transport::Channel;

/// Number of QUIC connections of a link between two nodes. The connections are numbered from 0.
pub(crate) const CONNECTION_COUNT: usize = 5;
/// Connections with a number below this one carry frames.
pub(crate) const FRAME_CONNECTION_COUNT: usize = 4;

/// Number of connections for MQTT messages. Their connection numbers are 0 and 1.
const MESSAGE_CONNECTION_COUNT: u8 = 2;
pub(crate) const BULK_CONNECTION: u8 = 2;
/// Connection for the frames of [`Channel::Control`]. It is established first, so it decides which attempt is kept if
/// both nodes connect at the same time.
pub(crate) const CONTROL_CONNECTION: u8 = 3;
/// Connection for byte streams, on the same socket as connection 0. Each stream has its own small flow-control window,
/// so a relayed MQTT client that doesn't read cannot block other traffic.
pub(crate) const STREAMS_CONNECTION: u8 = 4;
/// Connection for large messages, on the same socket as connection 1. Each node opens one after the link is up.
pub(crate) const LARGE_MESSAGE_CONNECTION: u8 = 5;
/// Connection for a certificate request, which doesn't belong to a link. It uses the same socket as the bulk
/// connection.
pub(crate) const REGISTRATION_CONNECTION: u8 = 6;
/// Number that identifies a connection between a worker of the node that opens it and a worker of the peer. It is also
/// written into the QUIC connection ID, where this value routes packets to the workers' sockets.
pub(crate) const WORKER_CONNECTION_NUMBER: u8 = WORKER_SOCKETS;
/// Largest connection number, because QUIC connection IDs have three bits for the number.
pub(crate) const MAX_CONNECTION_NUMBER: u8 = 0b111;

/// Time limit for each step of establishing a link. It is long, because a new attempt would only add work for an overloaded
/// node. [`IDLE_TIMEOUT`] detects a peer that doesn't respond at all.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for the remaining connections of a link, while its control connection shows that the peer is running.
pub(crate) const COMPLETION_TIMEOUT: Duration = Duration::from_secs(180);

/// A link ends if nothing was received from the peer on the control connection for this long.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Number of byte streams that a peer may open to this node at first. `link/streams.rs` raises the limit when needed.
pub(crate) const INITIAL_MAX_STREAMS: u32 = 1 << 13;

/// Maximum number of byte streams for bulk data that a peer may have open to this node.
const MAX_BULK_STREAMS: u32 = 16;

/// Receive window for large messages. Each peer fills it while this node waits for memory, so it is small. It permits
/// 200 MB/s at a round-trip time of 10 ms.
const LARGE_MESSAGE_WINDOW_BYTES: usize = 2 << 20;

/// Largest UDP payload that path MTU discovery tries, for networks with jumbo frames and for loopback. quinn sends ten
/// packets in one system call, and Linux silently rejects calls of more than 64 KiB.
pub(crate) const MAX_PAYLOAD_BYTES: u16 = 6_500;

/// Returns the number of the connection that carries frames of `channel` and `stream`.
pub(crate) fn connection_number(channel: Channel, stream: u8) -> u8 {
    match channel {
        Channel::Messages => stream % MESSAGE_CONNECTION_COUNT,
        Channel::Bulk => BULK_CONNECTION,
        Channel::Control => CONTROL_CONNECTION,
    }
}

/// Returns the channel whose frames are sent on the connection with this number.
pub(crate) fn channel_of(number: u8) -> Channel {
    match number {
        CONTROL_CONNECTION => Channel::Control,
        BULK_CONNECTION => Channel::Bulk,
        _ => Channel::Messages,
    }
}

/// Returns the maximum number of bytes that may be queued for the connection with this number. The same number of bytes
/// may be in flight.
pub(crate) fn max_buffered_bytes(number: u8) -> usize {
    match number {
        BULK_CONNECTION => 16 << 20,
        CONTROL_CONNECTION => 4 << 20,
        // Nodes that request a certificate may not be members yet, so their connections get only a small buffer.
        REGISTRATION_CONNECTION => 64 << 10,
        _ => 8 << 20,
    }
}

/// Returns the time limit for the handshake or the hello of a connection. `number` identifies the connection's purpose.
/// Those that complete a link get more time, because its control connection already shows that the peer is running.
pub(crate) fn handshake_timeout(number: u8) -> Duration {
    if number != CONTROL_CONNECTION && usize::from(number) < CONNECTION_COUNT {
        COMPLETION_TIMEOUT
    } else {
        HANDSHAKE_TIMEOUT
    }
}

pub(crate) fn transport_config(number: u8, side: Side) -> Arc<quinn::TransportConfig> {
    let mut transport = quinn::TransportConfig::default();
    let idle_timeout = match number {
        CONTROL_CONNECTION | REGISTRATION_CONNECTION => IDLE_TIMEOUT,
        // Only the control connection has to detect an unreachable peer. The other connections may be silent for longer
        // under load.
        _ => 8 * IDLE_TIMEOUT,
    };
    // The acknowledgement of a ping keeps both ends alive. On the control connection, each end pings for itself.
    let sends_pings = side.is_client() || idle_timeout == IDLE_TIMEOUT;
    transport
        .max_idle_timeout(Some(idle_timeout.try_into().expect("seconds fit")))
        .keep_alive_interval(sends_pings.then_some(idle_timeout / 4))
        .mtu_discovery_config(Some(mtu_discovery()))
        .datagram_receive_buffer_size(None)
        .max_concurrent_uni_streams(VarInt::from_u32(0));
    if number == STREAMS_CONNECTION {
        transport
            .max_concurrent_bidi_streams(VarInt::from_u32(INITIAL_MAX_STREAMS))
            .stream_receive_window(VarInt::from_u32(64 << 10))
            .receive_window(VarInt::MAX)
            .send_window(1 << 30);
    } else {
        let window = max_buffered_bytes(number);
        // Byte streams on the bulk connection need their own flow-control window, so that they cannot block its frames.
        let (streams, all) = match number {
            BULK_CONNECTION => (1 + MAX_BULK_STREAMS, 2 * window),
            LARGE_MESSAGE_CONNECTION => (1, LARGE_MESSAGE_WINDOW_BYTES),
            _ => (1, window),
        };
        transport
            .max_concurrent_bidi_streams(VarInt::from_u32(streams))
            .stream_receive_window(VarInt::from_u32(window as u32))
            .receive_window(VarInt::from_u32(all as u32))
            .send_window(window as u64)
            .ack_frequency_config(Some(ack_frequency()));
    }
    Arc::new(transport)
}

fn mtu_discovery() -> MtuDiscoveryConfig {
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(MAX_PAYLOAD_BYTES);
    discovery
}

/// Asks the peer to acknowledge only about every tenth QUIC packet under load, which saves CPU time.
fn ack_frequency() -> AckFrequencyConfig {
    let mut frequency = AckFrequencyConfig::default();
    frequency.ack_eliciting_threshold(VarInt::from_u32(10));
    frequency
}

/// Generates the initial destination connection ID (QUIC) of a connection. The ID contains the connection number.
pub(crate) fn initial_dst_cid(number: u8) -> ConnectionId {
    random_cid(number, 0)
}

/// Returns the connection number in an initial destination connection ID.
pub(crate) fn number_from_cid(first_id: ConnectionId) -> u8 {
    first_id
        .first()
        .map_or(0, |first| first & MAX_CONNECTION_NUMBER)
}

/// Generates a connection ID with a connection or socket number. `worker` is only included if the number is
/// [`WORKER_CONNECTION_NUMBER`].
pub(crate) fn random_cid(number: u8, worker: u16) -> ConnectionId {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).expect("the system has randomness: TLS has just used it");
    bytes[0] = bytes[0] & !MAX_CONNECTION_NUMBER | number;
    if number == WORKER_CONNECTION_NUMBER {
        bytes[1..3].copy_from_slice(&worker.to_be_bytes());
    }
    ConnectionId::new(&bytes)
}

/// Generates QUIC connection IDs that contain a socket number, by which the kernel selects the socket for each packet.
#[derive(Clone, Copy)]
pub(crate) struct SocketCidGenerator {
    pub socket: u8,
    /// Number of the worker, if `socket` is [`WORKER_CONNECTION_NUMBER`].
    pub worker: u16,
}

impl ConnectionIdGenerator for SocketCidGenerator {
    fn generate_cid(&mut self) -> ConnectionId {
        random_cid(self.socket, self.worker)
    }

    fn cid_len(&self) -> usize {
        8
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::socket::SOCKET_COUNT;

    #[test]
    fn connection_ids_select_the_right_socket() {
        for number in [
            0,
            1,
            BULK_CONNECTION,
            CONTROL_CONNECTION,
            STREAMS_CONNECTION,
            LARGE_MESSAGE_CONNECTION,
            REGISTRATION_CONNECTION,
        ] {
            assert_eq!(number_from_cid(initial_dst_cid(number)), number);
            let socket = number % SOCKET_COUNT;
            assert_eq!(
                SocketCidGenerator { socket, worker: 0 }.generate_cid()[0] % SOCKET_COUNT,
                socket
            );
        }
    }

    #[test]
    fn channels_have_separate_connections() {
        for stream in 0..=255 {
            assert_eq!(
                channel_of(connection_number(Channel::Messages, stream)),
                Channel::Messages
            );
            assert_eq!(connection_number(Channel::Bulk, stream), BULK_CONNECTION);
            assert_eq!(
                connection_number(Channel::Control, stream),
                CONTROL_CONNECTION
            );
        }
    }
}
