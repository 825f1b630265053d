//! State of a peer, which is another node of the cluster: its addresses, the frames queued for it and the status of the
//! link.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use dunlin_meta::NodeId;
use parking_lot::Mutex;
use quinn::Connection;
use tokio::sync::{Notify, mpsc, watch};

use crate::endpoints::close_reason::{CloseReason, PeerRefusal};
use crate::endpoints::connection::{
    CONTROL_CONNECTION, FRAME_CONNECTION_COUNT, channel_of, max_buffered_bytes,
};
use crate::link::link_connection::LinkConnection;
use crate::link::mtu_search::MtuSearch;
use crate::link::outbox::Outbox;
use crate::link::paths::PeerPaths;
use crate::transport::{Channel, ChannelCounts, PeerStatus};

/// Maximum number of earlier process IDs remembered per peer. If one of them returns, two processes use copies of the
/// same data directory.
const MAX_PREVIOUS_PROCESSES: usize = 64;
/// Maximum number of connection errors remembered per peer, so that alternating errors are logged only once.
const MAX_LOGGED_ERRORS: usize = 8;
/// Time without a link after which connection errors are logged as warnings. Until then, the peer is probably starting
/// or restarting, or doesn't know this node yet.
const WARNING_DELAY: Duration = Duration::from_secs(30);

pub(crate) struct Peer {
    pub node: NodeId,
    /// Queues of frames to be sent, one for each connection that carries frames, indexed by connection number.
    pub outboxes: [Outbox; FRAME_CONNECTION_COUNT],
    pub received_bytes: [AtomicU64; FRAME_CONNECTION_COUNT],
    pub paths: PeerPaths,
    /// Passes connections that the peer has initiated to the task that maintains the link.
    pub incoming: mpsc::Sender<LinkConnection>,
    /// Set when the link has to be closed and not established again.
    pub stop: watch::Sender<Option<StopReason>>,
    /// Notified when the peer's addresses change.
    pub addresses_changed: Notify,
    /// Notified when the peer's process has exited, which ends the current link.
    pub exited: Notify,
    // Status of the link to the peer. Not locked when frames are sent or received, so the lock is rarely contended.
    pub link_state: Mutex<LinkState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// The peer was removed from the cluster.
    Removed,
    /// The local node is shutting down.
    ShuttingDown,
}

#[derive(Default)]
pub(crate) struct LinkState {
    pub addresses: Vec<String>,
    /// QUIC connections of the link, indexed by connection number. `None` if there is no link.
    pub connections: Option<Vec<Connection>>,
    pub software: String,
    /// Random ID of the peer's process, which the peer sent when the last link started.
    pub process: Option<u64>,
    /// Random IDs of the peer's earlier processes, newest first.
    pub previous_processes: VecDeque<u64>,
    pub links: u64,
    pub last_error: Option<String>,
    /// Refusal that has caused `last_error`.
    pub refusal: Option<PeerRefusal>,
    /// Latest connection errors logged since the last link was established, which are not logged again. The flag is set
    /// for warnings.
    pub logged_errors: VecDeque<(String, bool)>,
    /// When the last link to the peer ended, or when the peer was added if there was no link yet. `None` while there is
    /// a link.
    pub disconnected_since: Option<Instant>,
    /// Number of packets sent and lost on earlier links to the peer, without the current one.
    pub packets: PacketCounts,
    /// Path MTU discovery on the control connection of the current link.
    mtu_search: MtuSearch,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PacketCounts {
    pub sent: u64,
    pub lost: u64,
}

impl PacketCounts {
    pub fn add(&mut self, connections: &[Connection]) {
        for connection in connections {
            let path = connection.stats().path;
            self.sent += path.sent_packets;
            self.lost += path.lost_packets;
        }
    }
}

impl Peer {
    pub fn new(node: NodeId, addresses: Vec<String>) -> (Self, mpsc::Receiver<LinkConnection>) {
        // The channel has room for the connections of a link, and for those of another link that replaces it.
        let (incoming, incoming_receiver) =
            mpsc::channel(2 * crate::endpoints::connection::CONNECTION_COUNT);
        let peer = Self {
            node,
            outboxes: std::array::from_fn(|number| Outbox::new(max_buffered_bytes(number as u8))),
            received_bytes: Default::default(),
            paths: PeerPaths::default(),
            incoming,
            stop: watch::Sender::new(None),
            addresses_changed: Notify::new(),
            exited: Notify::new(),
            link_state: Mutex::new(LinkState {
                addresses,
                disconnected_since: Some(Instant::now()),
                ..LinkState::default()
            }),
        };
        (peer, incoming_receiver)
    }

    /// Stores why connecting to the peer failed, for the status. Logs the error unless it is one of the latest errors
    /// logged since the last link was established.
    pub fn record_failure(&self, reason: String, refusal: Option<PeerRefusal>) {
        let mut progress = self.link_state.lock();
        let since = progress.disconnected_since;
        let is_warning = since.is_none_or(|since| since.elapsed() >= WARNING_DELAY);
        let entry = (reason.clone(), is_warning);
        // A failover instance has no address until it has started, and normally ends by being removed. Any removed
        // process logs why it exits.
        let is_expected = progress.addresses.is_empty() || refusal == Some(PeerRefusal::Removed);
        if !is_expected && !progress.logged_errors.contains(&entry) {
            let (node, addresses) = (self.node, &progress.addresses);
            if is_warning {
                tracing::warn!(%node, ?addresses, error = %reason, "cannot connect to another cluster node, retrying");
            } else {
                tracing::info!(%node, ?addresses, error = %reason, "not connected to another cluster node yet, retrying");
            }
            progress.logged_errors.truncate(MAX_LOGGED_ERRORS - 1);
            progress.logged_errors.push_front(entry);
        }
        progress.last_error = Some(reason);
        progress.refusal = refusal;
    }

    /// Refuses a connection from a process that was the peer earlier, before another process connected with the same
    /// node identity. Each start of a node picks a new random process ID. So if an earlier ID appears again, two
    /// processes are running with the same identity.
    pub fn refuse_replaced_process(&self, part: &LinkConnection) -> Result<(), String> {
        if !self
            .link_state
            .lock()
            .previous_processes
            .contains(&part.hello.process)
        {
            return Ok(());
        }
        CloseReason::Replaced.close(&part.connection);
        Err("two processes have the identity of this node: was its data directory copied? Stop one, and restart the other".into())
    }

    /// Updates the peer's status for a new link, and allows frames to be queued for the peer.
    pub fn link_established(&self, control: &LinkConnection, connections: &[Connection]) {
        let mut progress = self.link_state.lock();
        let process = control.hello.process;
        if let Some(earlier) = progress
            .process
            .replace(process)
            .filter(|last| *last != process)
        {
            progress
                .previous_processes
                .truncate(MAX_PREVIOUS_PROCESSES - 1);
            progress.previous_processes.push_front(earlier);
        }
        progress.software.clone_from(&control.hello.software);
        progress.connections = Some(connections.to_vec());
        progress.mtu_search = MtuSearch::default();
        progress.links += 1;
        progress.last_error = None;
        progress.refusal = None;
        progress.logged_errors.clear();
        progress.disconnected_since = None;
        drop(progress);
        self.outboxes.iter().for_each(Outbox::open);
    }

    /// Updates the peer's status after the link has ended.
    pub fn link_ended(&self, reason: &str, refusal: Option<PeerRefusal>) {
        let mut progress = self.link_state.lock();
        let connections = progress.connections.take().unwrap_or_default();
        progress.packets.add(&connections);
        progress.last_error = Some(reason.to_owned());
        progress.refusal = refusal;
        progress.disconnected_since = Some(Instant::now());
    }

    pub fn status(&self) -> PeerStatus {
        let paths = self.paths.traffic();
        let mut channels = Channel::ALL.map(|channel| match channel {
            Channel::Messages => paths.frames,
            _ => ChannelCounts::default(),
        });
        for (number, (outbox, received)) in
            self.outboxes.iter().zip(&self.received_bytes).enumerate()
        {
            let of = channel_of(number as u8);
            let index = Channel::ALL.iter().position(|channel| *channel == of);
            let counts = &mut channels[index.unwrap_or_default()];
            let sent = outbox.counts();
            counts.bytes_sent += sent.bytes;
            counts.refused += sent.refused;
            counts.bytes_received += received.load(Relaxed);
        }
        let progress = &mut *self.link_state.lock();
        let connections = progress.connections.as_deref().unwrap_or_default();
        let mut packets = progress.packets;
        packets.add(connections);
        let control = connections.get(usize::from(CONTROL_CONNECTION));
        let path = control.map(|control| control.stats().path);
        PeerStatus {
            node: self.node,
            address: control.map(Connection::remote_address),
            software: progress.software.clone(),
            links: progress.links,
            disconnected_for: progress.disconnected_since.map(|since| since.elapsed()),
            last_error: progress.last_error.clone(),
            refusal: progress.refusal,
            channels,
            packets_sent: packets.sent + paths.packets_sent,
            packets_lost: packets.lost + paths.packets_lost,
            round_trip: control.map(Connection::rtt),
            path_mtu: path.map(|path| path.current_mtu),
            drops_larger_packets: path
                .is_some_and(|it| progress.mtu_search.update_and_check_for_mtu_limit(&it)),
        }
    }
}
