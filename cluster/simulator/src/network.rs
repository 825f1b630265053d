//! The simulated network between nodes. It provides only the guarantees of `dunlin_peer::Transport`.
//!
//! ```text
//!  SimulatedTransport::send ─▶ in order for each connection, after a delay ─▶ LinkHandler::frame_received
//!                                  │
//!                                  └─ while a direction is blocked, frames wait; after `IDLE_TIMEOUT` the link ends
//!                                     and they are lost
//! ```

mod delivery;
mod links;
mod pipe;
mod state;
mod stream;
mod transport;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::NodeId;
use dunlin_peer::{LinkHandler, Transport};
use parking_lot::Mutex;

use crate::bug::Bug;
use crate::counts::EventHash;
use crate::incidents::MachineIndex;
use crate::rng::Rng;
use crate::time::SimTime;
pub use links::Departure;
pub use state::NetworkConditions;
use state::{Endpoint, NetworkState, Notification};
use stream::SimulatedStream;
use transport::SimulatedTransport;

/// The simulated network, with the links between all nodes.
pub struct Network {
    // A single lock for the whole network. It is released while a node's handler is called, because the handler may
    // send frames.
    state: Arc<Mutex<NetworkState>>,
}

impl Network {
    pub fn new(seed: u64, conditions: NetworkConditions, bug: Option<Bug>) -> Arc<Self> {
        Arc::new(Network {
            state: Arc::new(Mutex::new(NetworkState::new(seed, conditions, bug))),
        })
    }

    /// Connects a new process of `node`, which runs on `machine`, to the network.
    pub fn start(
        &self,
        node: NodeId,
        machine: MachineIndex,
        receiver: Arc<dyn LinkHandler>,
    ) -> Arc<dyn Transport> {
        let endpoint = Endpoint {
            receiver,
            peers: BTreeMap::new(),
            removed: BTreeSet::new(),
        };
        let mut state = self.state.lock();
        state.nodes.insert(node, endpoint);
        state.machines.insert(node, machine);
        Arc::new(SimulatedTransport {
            node,
            network: self.state.clone(),
        })
    }

    /// Disconnects the process of `node` from the network. Other nodes notice later that their links have ended.
    pub fn stop(&self, node: NodeId, departure: Departure) {
        let endpoint = self.state.lock().stop(node, departure);
        drop(endpoint);
    }

    /// Returns the time of the next scheduled network event, such as the arrival of a frame.
    pub fn next_event_time(&self) -> Option<SimTime> {
        let state = self.state.lock();
        state.events.keys().next().map(|(time, _)| *time)
    }

    /// Processes all network events up to `now`, such as arriving frames. Returns the nodes that received something.
    /// `enter` is called before the handler of a node runs, and returns a guard that is held until the handler has returned.
    pub fn deliver<G>(&self, now: SimTime, enter: impl Fn(NodeId) -> G) -> BTreeSet<NodeId> {
        let mut receivers = BTreeSet::new();
        self.state.lock().now = now;
        loop {
            let mut state = self.state.lock();
            let due = state
                .events
                .first_entry()
                .filter(|event| event.key().0 <= now);
            let Some(event) = due.map(|event| event.remove()) else {
                return receivers;
            };
            for (node, notification) in state.handle(event) {
                let Some(endpoint) = state.nodes.get(&node) else {
                    continue;
                };
                let receiver = endpoint.receiver.clone();
                receivers.insert(node);
                let _entered = enter(node);
                parking_lot::MutexGuard::unlocked(&mut state, || match notification {
                    Notification::Frame(from, channel, frame) => {
                        receiver.frame_received(from, channel, frame)
                    }
                    Notification::Stream(from, link, [incoming, outgoing]) => {
                        let stream = SimulatedStream {
                            network: self.state.clone(),
                            direction: (node, from),
                            link,
                            outgoing,
                            incoming,
                        };
                        receiver.stream_opened(from, Box::new(stream));
                    }
                    Notification::Bytes => {}
                    Notification::ProcessExited(secret) => receiver.process_exited(&secret),
                    Notification::Connected(peer) => receiver.connected(peer),
                    Notification::Disconnected(peer) => receiver.disconnected(peer, "simulated"),
                });
            }
        }
    }

    /// Returns the sender and receiver of a link on which one batch of messages was confirmed while a later batch of
    /// the same ordered sequence (lane) was still in flight. Returns `None` if that hasn't happened since the last
    /// call.
    pub fn take_link_with_unconfirmed_later_batch(&self) -> Option<(NodeId, NodeId)> {
        self.state.lock().partly_confirmed.take()
    }

    /// Returns the most bytes that one node has on their way to another, in batches that need a confirmation.
    pub fn max_batch_bytes_in_flight(&self) -> usize {
        self.state.lock().max_batch_bytes_in_flight()
    }

    /// Returns a hash of all data that was sent over the network.
    pub fn trace(&self) -> EventHash {
        self.state.lock().trace
    }

    /// Returns the time at which a link last refused a frame, because too many were in flight.
    pub fn congested_at(&self) -> Option<SimTime> {
        self.state.lock().congested_at
    }

    /// Returns the longest time that a frame and its response need on a link without faults or congestion.
    pub fn max_round_trip(&self) -> Duration {
        2 * Rng::max_delay(self.state.lock().conditions.delay)
    }

    /// Returns whether two nodes have a link that works in both directions.
    pub fn is_linked(&self, one: NodeId, other: NodeId) -> bool {
        let state = self.state.lock();
        let works = |direction| {
            let is_up = state.directions.get(&direction).is_some_and(|it| it.is_up);
            is_up && !state.is_blocked(direction)
        };
        let has_link = state.linked.contains(&(one.min(other), one.max(other)));
        has_link && works((one, other)) && works((other, one))
    }

    /// Blocks all data that machine `from` sends to machine `to`, until [`Network::heal`] is called.
    pub fn block(&self, from: MachineIndex, to: MachineIndex) {
        let mut state = self.state.lock();
        if state.blocked.insert((from, to)) {
            state.start_idle_timeouts(|machines| machines == (from, to));
        }
    }

    /// Ends all blocks between machines, and delivers the data that was held back, except to and from suspended machines.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.blocked.clear();
        state.release_held_events();
    }

    /// Blocks all data that a machine sends or receives, until [`Network::resume`] is called.
    pub fn pause(&self, machine: MachineIndex) {
        let mut state = self.state.lock();
        state.paused.insert(machine);
        state.start_idle_timeouts(|(from, to)| from == machine || to == machine);
    }

    pub fn resume(&self, machine: MachineIndex) {
        let mut state = self.state.lock();
        state.paused.remove(&machine);
        state.release_held_events();
    }

    /// Holds back all bulk data that a machine sends before `until`. Its other traffic is not affected.
    pub fn stall_bulk_data(&self, machine: MachineIndex, until: SimTime) {
        self.state.lock().bulk_stalled_until.insert(machine, until);
    }

    /// Holds back what machine `from` sends to machine `to` before `until` on streams without bulk data.
    pub fn stall_streams(&self, from: MachineIndex, to: MachineIndex, until: SimTime) {
        let mut state = self.state.lock();
        state.streams_stalled_until.insert((from, to), until);
    }

    /// Breaks the link between two nodes. Frames in flight may be lost.
    pub fn break_link(&self, one: NodeId, other: NodeId) {
        self.state.lock().end_link(one, other, Duration::ZERO);
    }
}
