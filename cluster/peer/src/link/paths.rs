//! State of the message paths of a link: one QUIC connection for each worker of each node, and one per node for large
//! messages.
//!
//! The paths connect after the link is up, because the link must not depend on threads that serve clients. Until then,
//! their frames wait in outboxes. If a path fails, the link ends, so frames are only lost together with the link.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use parking_lot::Mutex;
use quinn::Connection;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::endpoints::close_reason::{CloseReason, LinkError};
use crate::endpoints::connection::{WORKER_CONNECTION_NUMBER, max_buffered_bytes};
use crate::link::outbox::Outbox;
use crate::transport::{ChannelCounts, MessagePath, ReturnPath, SendError};

/// Maximum number of path connections of a link, in both directions together.
const MAX_CONNECTIONS: usize = 4096;

/// How long the end of a link waits for workers to handle the frames that they have already received.
const RECEIVED_FRAMES_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Message paths to a peer, over all its links.
#[derive(Default)]
pub(crate) struct PeerPaths {
    /// Paths of the current link, if there is one. Every sent frame reads them, so reading doesn't lock.
    pub current: ArcSwapOption<LinkPaths>,
    started: watch::Sender<()>,
    /// Traffic on the paths of earlier links.
    earlier: Mutex<PathTraffic>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct PathTraffic {
    pub frames: ChannelCounts,
    pub packets_sent: u64,
    pub packets_lost: u64,
}

impl PeerPaths {
    pub fn start(&self, paths: Arc<LinkPaths>) {
        self.current.store(Some(paths));
        self.started.send_replace(());
    }

    pub fn end(&self) {
        let mut earlier = self.earlier.lock();
        if let Some(paths) = self.current.swap(None) {
            paths.add_traffic(&mut earlier);
        }
    }

    /// Waits until the link with this ID is up. The peer may consider it up a moment before this node.
    pub async fn wait_for_link(&self, link: u64) -> Arc<LinkPaths> {
        let mut started = self.started.subscribe();
        loop {
            if let Some(paths) = self.current.load_full().filter(|it| it.link == link) {
                return paths;
            }
            // The sender is a field of `self`, so the channel is open.
            let _ = started.changed().await;
        }
    }

    pub fn traffic(&self) -> PathTraffic {
        let earlier = self.earlier.lock();
        let mut traffic = *earlier;
        if let Some(paths) = &*self.current.load() {
            paths.add_traffic(&mut traffic);
        }
        traffic
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Open,
    /// No more frames are accepted. Queued frames are still sent.
    Flushing,
    /// The connections are closed. Frames that have arrived are still handled.
    Closed,
    /// The link has ended. Frames that are still buffered must be discarded, because a new link to the same peer could
    /// already be delivering later frames.
    Ended,
}

/// Message paths of one link.
pub(crate) struct LinkPaths {
    /// Random ID of the link.
    pub link: u64,
    /// Address of the peer.
    pub address: SocketAddr,
    /// Outbox for large messages, then one for each local worker. Empty unless both nodes support message paths.
    outboxes: Vec<Arc<Outbox>>,
    connections: Mutex<Vec<Arc<PathConnection>>>,
    /// Current phase of the paths. Each task of a path holds a receiver until it has handled its last frame.
    pub phase: watch::Sender<Phase>,
    /// Channel that closes when all writers are done. Each task of a path holds a receiver until the peer has
    /// acknowledged the task's last frame.
    pub writing: watch::Sender<()>,
    failure: watch::Sender<Option<LinkError>>,
}

/// QUIC connection of a message path, opened by either node.
pub(crate) struct PathConnection {
    pub connection: Connection,
    pub outbox: Arc<Outbox>,
    pub received_bytes: AtomicU64,
    /// Whether the peer opened the connection. The outbox then contains only replies.
    is_accepted: bool,
}

impl ReturnPath for PathConnection {
    fn send(&self, frame: Bytes) -> Result<(), SendError> {
        self.outbox.send(frame)
    }

    fn round_trip(&self) -> Duration {
        self.connection.rtt()
    }
}

impl LinkPaths {
    /// Creates the paths of a link for this many local workers. With 0 workers, the link has no paths.
    pub fn new(link: u64, address: SocketAddr, workers: u16) -> Self {
        let outboxes = (0..=workers).filter(|_| workers > 0);
        Self {
            link,
            address,
            outboxes: outboxes.map(|_| open_outbox()).collect(),
            connections: Mutex::default(),
            phase: watch::Sender::new(Phase::Open),
            writing: watch::Sender::new(()),
            failure: watch::Sender::new(None),
        }
    }

    /// Returns the paths on which this node sends, with their outboxes.
    pub fn outgoing(&self) -> impl Iterator<Item = (MessagePath, &Arc<Outbox>)> {
        let workers = (0..).map(MessagePath::Worker);
        let paths = [MessagePath::Large].into_iter().chain(workers);
        paths.zip(&self.outboxes)
    }

    /// Returns the outbox of a path, or `None` if the link doesn't have this path.
    pub fn outbox(&self, path: MessagePath) -> Option<&Arc<Outbox>> {
        self.outboxes.get(match path {
            MessagePath::Large => 0,
            MessagePath::Worker(number) => usize::from(number) + 1,
        })
    }

    /// Adds a connection, which is then closed with the link. `outbox` is `None` if the peer opened the connection.
    /// Returns `None` if the link is closed or has too many connections.
    pub fn add(
        &self,
        connection: &Connection,
        outbox: Option<Arc<Outbox>>,
    ) -> Option<Arc<PathConnection>> {
        let mut connections = self.connections.lock();
        let phase = *self.phase.borrow();
        let is_accepted = outbox.is_none();
        if phase >= Phase::Closed || connections.len() == MAX_CONNECTIONS {
            return None;
        }
        let outbox = outbox.unwrap_or_else(open_outbox);
        if phase == Phase::Flushing {
            outbox.close();
        }
        connections.push(Arc::new(PathConnection {
            connection: connection.clone(),
            outbox,
            received_bytes: AtomicU64::default(),
            is_accepted,
        }));
        connections.last().cloned()
    }

    /// Reports that a path has failed, which ends the link.
    pub fn fail(&self, reason: LinkError) {
        self.failure.send_modify(|first| {
            first.get_or_insert(reason);
        });
    }

    /// Waits until a path fails, and returns the reason.
    pub async fn failed(&self) -> LinkError {
        let mut failure = self.failure.subscribe();
        let reason = failure.wait_for(Option::is_some).await;
        let reason = reason.ok().and_then(|it| it.clone());
        reason.expect("`self` has the sender, so the wait only ends with a failure")
    }

    /// Refuses further frames.
    pub fn stop_sending(&self) {
        let connections = self.connections.lock();
        self.outboxes.iter().for_each(|outbox| outbox.close());
        connections.iter().for_each(|it| it.outbox.close());
        self.phase.send_replace(Phase::Flushing);
    }

    /// Closes all connections, and waits briefly until the frames that have arrived are handled.
    pub async fn close(&self, reason: CloseReason) {
        self.phase.send_replace(Phase::Closed);
        let connections = self.connections.lock().clone();
        connections
            .iter()
            .for_each(|it| reason.close(&it.connection));
        let _ = timeout(RECEIVED_FRAMES_DRAIN_TIMEOUT, self.phase.closed()).await;
        self.phase.send_replace(Phase::Ended);
    }

    fn add_traffic(&self, traffic: &mut PathTraffic) {
        let connections = self.connections.lock().clone();
        let accepted = connections.iter().filter(|it| it.is_accepted);
        for outbox in self.outboxes.iter().chain(accepted.map(|it| &it.outbox)) {
            let sent = outbox.counts();
            traffic.frames.bytes_sent += sent.bytes;
            traffic.frames.refused += sent.refused;
        }
        for path in &connections {
            traffic.frames.bytes_received += path.received_bytes.load(Relaxed);
            let packets = path.connection.stats().path;
            traffic.packets_sent += packets.sent_packets;
            traffic.packets_lost += packets.lost_packets;
        }
    }
}

fn open_outbox() -> Arc<Outbox> {
    let outbox = Outbox::new(max_buffered_bytes(WORKER_CONNECTION_NUMBER));
    outbox.open();
    Arc::new(outbox)
}
