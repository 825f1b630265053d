//! Both ends of relayed connections, for moving a session to the node of its client while the client stays connected.
//!
//! ```text
//!  client ◀──▶ relay: pauses between two packets ◀── stream ──▶ connection: parks when it has handled them all
//!                └─ continues as a connection, if the session moves      └─ ends without a will, if the session moves
//! ```

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dunlin_router::Session;
use dunlin_session::Outbound;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Minimum time between two attempts to move the session of a relayed client.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Number of waiting relays from which the list is swept for relays that have ended.
const MIN_RELAYS_BEFORE_REMOVING_ENDED: usize = 64;

/// Relayed connections of persistent sessions from and to this node.
pub struct Relays {
    next_id: AtomicU64,
    /// Relays of this node's clients that wait for their session to be moved to this node. Index 0 has new relays, and
    /// index 1 those for which an earlier move has failed.
    waiting: [Mutex<WaitingRelays>; 2],
    /// Connections that other nodes relay to this one, by the ID of their relay.
    served: Mutex<HashMap<u64, oneshot::Sender<ParkRequest>>>,
}

/// Relays in the order in which they began to wait.
#[derive(Default)]
struct WaitingRelays {
    /// Relays that wait for their session to be moved to this node, each with the time at which it began to wait. Ended
    /// relays are removed whenever the list has doubled in length.
    relays: VecDeque<(Instant, OpenRelay)>,
    len_after_sweep: usize,
}

/// Handle to pause a relay, which forwards a local client's packets to the node with its session, so that the session
/// can be moved to this node. If the handle is dropped unused, the relay registers again as a candidate for a move.
pub struct OpenRelay {
    pub client_id: Arc<str>,
    pause: oneshot::Sender<PauseRequest>,
}

pub(crate) type PauseRequest = oneshot::Sender<PausedRelay>;

/// Relay that has stopped forwarding its client's packets. If this value is dropped, the relay resumes forwarding.
pub struct PausedRelay {
    /// Number that identifies the relay in the cluster.
    pub id: u64,
    /// Number of the client's bytes that were forwarded to the node with the session.
    pub forwarded_bytes: u64,
    pub(crate) outcome: oneshot::Sender<(ConnectionState, oneshot::Sender<()>)>,
}

/// State of a connection that must move with it, because neither its CONNECT nor its session contains it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionState {
    /// Number of bytes that were sent to the relay.
    pub sent_bytes: u64,
    /// Topic aliases that the client has set.
    pub aliases: Vec<(u16, String)>,
}

pub(crate) struct ParkRequest {
    pub forwarded_bytes: u64,
    pub reply: oneshot::Sender<ParkedConnection>,
}

/// Relayed connection that neither reads nor writes. It continues if this value is dropped.
pub struct ParkedConnection {
    /// Number that identifies the connection's relay in the cluster.
    pub relay_id: u64,
    pub session: Arc<Session>,
    /// Messages that the client hasn't fully acknowledged.
    pub inflight: Outbound,
    pub state: ConnectionState,
    pub(crate) has_moved: oneshot::Sender<()>,
}

impl Relays {
    /// Creates an empty list. `first_id` must be random, so that the relays of all nodes have different IDs.
    pub fn new(first_id: u64) -> Self {
        Relays {
            next_id: AtomicU64::new(first_id),
            waiting: Default::default(),
            served: Mutex::default(),
        }
    }

    /// Returns whether a relay may be waiting for its session to be moved.
    pub fn has_waiting(&self) -> bool {
        self.waiting
            .iter()
            .any(|waiting| !waiting.lock().relays.is_empty())
    }

    /// Removes and returns up to `limit` relays that have waited for at least `time`.
    pub fn take_waiting(&self, time: Duration, limit: usize) -> Vec<OpenRelay> {
        let mut taken = Vec::new();
        for (waiting, time) in self.waiting.iter().zip([time, time.max(RETRY_INTERVAL)]) {
            let relays = &mut waiting.lock().relays;
            while taken.len() < limit
                && let Some((_, relay)) = relays.pop_front_if(|(since, _)| since.elapsed() >= time)
            {
                taken.extend(Some(relay).filter(|it| !it.pause.is_closed()));
            }
        }
        taken
    }

    /// Asks the connection behind a relay of another node to park, once it has handled `forwarded_bytes` and sent all its
    /// output. The result fails if the connection has ended. Dropping it withdraws the request.
    pub fn park(&self, id: u64, forwarded_bytes: u64) -> oneshot::Receiver<ParkedConnection> {
        let (reply, parked) = oneshot::channel();
        if let Some(connection) = self.served.lock().remove(&id) {
            let _ = connection.send(ParkRequest {
                forwarded_bytes,
                reply,
            });
        }
        parked
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Registers the relay of a local client as a candidate for moving its session to this node. When the move begins,
    /// the returned receiver gets a request to stop forwarding the client's packets.
    pub(crate) fn register_for_session_move(
        &self,
        client_id: Arc<str>,
        is_retry: bool,
    ) -> oneshot::Receiver<PauseRequest> {
        let (pause, requests) = oneshot::channel();
        let mut waiting = self.waiting[usize::from(is_retry)].lock();
        if waiting.relays.len() >= MIN_RELAYS_BEFORE_REMOVING_ENDED.max(2 * waiting.len_after_sweep)
        {
            waiting.relays.retain(|(_, it)| !it.pause.is_closed());
            waiting.len_after_sweep = waiting.relays.len();
        }
        waiting
            .relays
            .push_back((Instant::now(), OpenRelay { client_id, pause }));
        requests
    }

    /// Registers a connection that another node relays to this one. When the session is about to move to that node, the
    /// returned receiver gets a request to stop handling packets (to park).
    pub(crate) fn register_incoming_relay(&self, id: u64) -> oneshot::Receiver<ParkRequest> {
        let (sender, requests) = oneshot::channel();
        self.served.lock().insert(id, sender);
        requests
    }

    /// Unregisters a relayed connection, if it has dropped the receiver that [`Relays::register_incoming_relay`]
    /// returned.
    pub(crate) fn forget(&self, id: u64) {
        let mut served = self.served.lock();
        // Don't remove the entry of a newer connection: a relay keeps its ID if it sends CONNECT again on a new stream.
        if served.get(&id).is_some_and(oneshot::Sender::is_closed) {
            served.remove(&id);
        }
    }
}

impl OpenRelay {
    /// Asks the relay to pause after the client's current packet. The result fails if the relay has ended or can't be
    /// continued by this node. Dropping it withdraws the request.
    pub fn pause(self) -> oneshot::Receiver<PausedRelay> {
        let (reply, paused) = oneshot::channel();
        let _ = self.pause.send(reply);
        paused
    }
}

impl PausedRelay {
    /// Turns the relay into a connection to the client's session, which is on this node now. Returns whether it has
    /// attached to the session. Otherwise the client is disconnected.
    pub async fn continue_locally(self, state: ConnectionState) -> bool {
        let (attached, has_attached) = oneshot::channel();
        let _ = self.outcome.send((state, attached));
        has_attached.await.is_ok()
    }

    /// Disconnects the client.
    pub fn close(self) {
        let _ = self
            .outcome
            .send((ConnectionState::default(), oneshot::channel().0));
    }
}

impl ParkedConnection {
    /// Ends the connection without a packet to the client and without touching its session, which has moved.
    pub fn close_after_session_moved(self) {
        let _ = self.has_moved.send(());
    }
}
