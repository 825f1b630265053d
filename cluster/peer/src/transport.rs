//! Interface between a node and its links to other nodes. The simulator implements it in memory.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_meta::NodeId;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::endpoints::close_reason::PeerRefusal;

/// Maximum size of a frame: the largest MQTT packet, plus 1 MiB for metadata.
pub const MAX_FRAME_BYTES: usize = (256 + 1) << 20;

/// Purpose of a frame. Each channel has its own connections, so that channels don't block each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Channel {
    /// Small and urgent frames for the cluster metadata, such as Raft messages and leases.
    Control,
    /// MQTT messages that a node forwards to another, their confirmations, wills, and claims for client IDs.
    Messages,
    /// Snapshots of the cluster metadata, and retained messages that a node copies from another.
    Bulk,
}

impl Channel {
    /// All channels.
    pub const ALL: [Channel; 3] = [Channel::Control, Channel::Messages, Channel::Bulk];
}

/// Connection for frames of [`Channel::Messages`] that is reserved for one kind of sender. Frames of one path arrive in
/// order, and don't wait for frames of other paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MessagePath {
    /// Connection for the messages that the local worker with this number sends. That worker's thread does its I/O. It
    /// always leads to the same worker of the peer, until one of the two nodes restarts.
    Worker(u16),
    /// Connection for large frames. One of the transport's own threads does its I/O, so that workers are not delayed.
    Large,
}

/// Reason why a frame was not accepted for sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// There is no link to the node.
    NotConnected,
    /// Too many bytes are already queued for the node, or the frame exceeds [`MAX_FRAME_BYTES`].
    Full,
}

/// Bidirectional byte stream.
pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for T {}

/// Byte stream to another node. Dropping it closes the stream for the peer as well.
pub type LinkStream = Box<dyn ReadWrite>;

/// Boxed future that can be sent between threads.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Random secret that proves that a node's process has exited. A small helper process of the node sends it to the other
/// nodes when the node's process ends, so that they can fail over without waiting for a timeout. They already know the
/// hash of the secret.
pub type ExitSecret = [u8; 32];

/// Sends frames to other nodes and opens streams to them. No method blocks.
pub trait Transport: Send + Sync + 'static {
    /// Adds `node` as a peer, or changes its addresses (`host:port`, resolved at each attempt). The transport keeps
    /// trying to connect, and accepts connections from the node, until [`Transport::remove_peer`] is called.
    fn set_peer(&self, node: NodeId, addresses: Vec<String>);

    /// Closes the link to `node` and refuses its connections from now on. The node is told that it was removed from the
    /// cluster.
    fn remove_peer(&self, node: NodeId);

    /// Ends the link to `node` and its streams without waiting for a timeout, because the node's process has exited. The
    /// transport then tries to connect again.
    fn peer_exited(&self, node: NodeId);

    /// Sends a frame. Frames of one channel and stream arrive in order. Only [`Channel::Messages`] has streams other
    /// than 0, which are distributed over several connections.
    fn send(&self, to: NodeId, channel: Channel, stream: u8, frame: Bytes)
    -> Result<(), SendError>;

    /// Sends a frame on a message path. Uses stream 0 of [`Channel::Messages`] instead if the peer doesn't support
    /// message paths, or if the transport has no such worker.
    fn send_on_path(&self, to: NodeId, _path: MessagePath, frame: Bytes) -> Result<(), SendError> {
        self.send(to, Channel::Messages, 0, frame)
    }

    /// Makes the current tokio runtime drive the connections of the worker with this number. The runtime must poll the
    /// returned future, which completes after [`Transport::shut_down`].
    ///
    /// # Errors
    /// The worker's sockets cannot be created.
    fn attach_worker(&self, _number: u16) -> io::Result<BoxFuture<()>> {
        Ok(Box::pin(async {}))
    }

    /// Opens a byte stream to `to`. The peer is notified when the first byte arrives. Fails with
    /// [`io::ErrorKind::QuotaExceeded`] if too many streams are open. Requires a tokio runtime with time enabled.
    fn open(&self, to: NodeId) -> BoxFuture<io::Result<LinkStream>>;

    /// Opens a byte stream with a large flow-control window, for bulk data. Only a few such streams may be open at a
    /// time.
    fn open_bulk(&self, to: NodeId) -> BoxFuture<io::Result<LinkStream>> {
        self.open(to)
    }

    /// Returns the status of all peers, ordered by node ID.
    fn status(&self) -> Vec<PeerStatus>;

    /// Returns the peers to which this node has a link. Periodic checks use this instead of [`Transport::status`], which
    /// locks every connection.
    fn connected_peers(&self) -> BTreeSet<NodeId> {
        let connected = self
            .status()
            .into_iter()
            .filter(|peer| peer.address.is_some());
        connected.map(|peer| peer.node).collect()
    }

    /// Returns whether a peer has refused its last link because this node was removed from the cluster.
    fn is_refused_as_removed(&self) -> bool {
        self.status()
            .iter()
            .any(|peer| peer.refusal == Some(PeerRefusal::Removed))
    }

    /// Closes all links after the peers have received all frames, or after one second, then stops all threads. The
    /// transport cannot be used afterwards.
    fn shut_down(&self) -> BoxFuture<()>;
}

/// Handles events of the links to other nodes. All methods are called on the transport's own threads, so they must
/// return quickly.
pub trait LinkHandler: Send + Sync + 'static {
    /// A link to `peer` was established. Frames and streams can be sent from now on.
    fn connected(&self, peer: NodeId);

    /// The link to `peer` ended. Frames in flight may be lost. `reason` is for display.
    fn disconnected(&self, peer: NodeId, reason: &str);

    /// A frame arrived, in order within its channel and stream. It may be a slice of a larger buffer, so copy data that
    /// is kept.
    fn frame_received(&self, from: NodeId, channel: Channel, frame: Bytes);

    /// A datagram with this [`ExitSecret`] arrived, which means that the node process with this secret has exited.
    /// Anyone can send such datagrams, so check the secret.
    fn process_exited(&self, _secret: &ExitSecret) {}

    /// The peer opened a byte stream.
    fn stream_opened(&self, from: NodeId, stream: LinkStream);
}

/// Handles the frames that arrive on message paths on one thread.
pub trait PathHandler: Send + Sync + 'static {
    /// Handles a frame that has arrived on a [`MessagePath`] connection: either one that the peer has opened, or one of
    /// this node, on which the peer has replied through its [`ReturnPath`]. Called within the thread's tokio runtime,
    /// so it must return quickly.
    fn frame_received(&self, from: NodeId, frame: Bytes, reply: &Arc<dyn ReturnPath>);

    /// Called when a large frame begins to arrive. The connection isn't read until the returned future completes, so its
    /// flow control slows down the peer. `None` lets the frame arrive at once.
    fn admit_large_frame(&self, _frame_bytes: usize) -> Option<BoxFuture<FramePermit>> {
        None
    }
}

/// Result of [`PathHandler::admit_large_frame`], which is dropped after the frame was handled or its connection has ended.
pub type FramePermit = Box<dyn Send>;

/// Handlers of all threads that run message paths.
pub struct PathHandlers {
    /// One handler for each worker.
    pub workers: Vec<Arc<dyn PathHandler>>,
    /// Handler for [`MessagePath::Large`].
    pub large: Arc<dyn PathHandler>,
}

/// Handle for replying to a frame on the same connection ([`MessagePath`]) on which that frame has arrived.
pub trait ReturnPath: Send + Sync + 'static {
    /// Sends a reply. Fails with [`SendError::NotConnected`] after the connection's link has ended.
    fn send(&self, frame: Bytes) -> Result<(), SendError>;

    /// Returns the round-trip time of the connection.
    fn round_trip(&self) -> Duration;
}

/// Status of another node and of the link to it. Counters start at 0 when the local process adds the peer, and never
/// decrease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// ID of the peer.
    pub node: NodeId,
    /// Address of the peer. `None` if there is no link.
    pub address: Option<SocketAddr>,
    /// Software version of the peer, as reported when the last link started.
    pub software: String,
    /// Number of links established with the peer, whichever node initiated them.
    pub links: u64,
    /// Time since the last link to the peer ended, or since the peer was added if there was no link yet. `None` while
    /// there is a link.
    pub disconnected_for: Option<Duration>,
    /// Why the last attempt to connect failed or the last link ended, and in some cases what to do about it. Reset to
    /// `None` when a link is established.
    pub last_error: Option<String>,
    /// Refusal that has caused `last_error`, if this node has to act on it.
    pub refusal: Option<PeerRefusal>,
    /// Number of frames and bytes sent and received on each channel, in the order of [`Channel::ALL`].
    pub channels: [ChannelCounts; 3],
    /// Number of QUIC packets sent to the peer.
    pub packets_sent: u64,
    /// Number of QUIC packets to the peer that were lost.
    pub packets_lost: u64,
    /// Round-trip time to the peer. `None` if there is no link.
    pub round_trip: Option<Duration>,
    /// Largest UDP payload in bytes that is currently sent to the peer. `None` if there is no link. Links need at
    /// least 1,200 bytes.
    pub path_mtu: Option<u16>,
    /// Whether many path MTU probes larger than `path_mtu` were lost. If not, a small `path_mtu` only means that the
    /// link is new or has recently lost packets.
    pub drops_larger_packets: bool,
}

/// Traffic with a peer on one [`Channel`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChannelCounts {
    /// Number of bytes in the frames accepted for sending.
    pub bytes_sent: u64,
    /// Number of bytes in the frames received.
    pub bytes_received: u64,
    /// Number of frames refused, because too many bytes were already queued or the frame was too large.
    pub refused: u64,
}
