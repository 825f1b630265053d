//! Establishes and ends links between simulated nodes.

use std::time::Duration;

use dunlin_meta::NodeId;
use dunlin_peer::exit_notice::ExitSecret;

use crate::incidents::MachineIndex;
use crate::network::state::{
    Direction, DirectionState, Endpoint, Event, NetworkState, Notification,
};
use crate::time::SimTime;

/// A link between two nodes ends if one of them receives nothing for this long, as with QUIC.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// Minimum interval between two attempts to establish a link between two nodes.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time for which a process that closes its links waits until its peers have received all data.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The way in which a process leaves the network.
#[derive(Clone, Copy)]
pub enum Departure {
    /// The process closes its links after its peers have received all data.
    Closed,
    /// The process has ended, and its machine reports this to the peers with the secret of the process.
    Exited(ExitSecret),
    /// The machine has failed, or has killed all its processes.
    Vanished,
}

impl NetworkState {
    /// Establishes a link between two nodes that are peers of each other. If they cannot reach each other, schedules
    /// another attempt.
    pub fn try_link(&mut self, one: NodeId, other: NodeId) -> Vec<(NodeId, Notification)> {
        let pair = (one.min(other), one.max(other));
        if !self.are_peers(one, other) || self.linked.contains(&pair) {
            // If only one of the nodes has added the other as a peer so far, `set_peer` on the other node causes
            // another attempt.
            return Vec::new();
        }
        let blocked = [(one, other), (other, one)].map(|direction| self.is_blocked(direction));
        if blocked != [false, false] {
            let retry_delay = self.rng.delay(RETRY_INTERVAL);
            self.schedule(retry_delay, Event::TryLink(one, other));
            return Vec::new();
        }
        self.linked.insert(pair);
        let mut notifications = Vec::new();
        let link = self.direction_state((one, other)).link + 1;
        // Use the same delay for both nodes, so that neither can receive a frame before it has been told that the link
        // is up.
        let delay = self.rng.delay(self.conditions.delay);
        for (at, peer) in [(one, other), (other, one)] {
            let direction = self.direction_state((at, peer));
            direction
                .pipes
                .drain(..)
                .for_each(|(pipe, side)| pipe.disconnect(side));
            let was_up = direction.is_up;
            *direction = DirectionState {
                link,
                ..DirectionState::default()
            };
            let direction = (at, peer);
            if was_up {
                // Node `at` still thinks that the previous link is up, so report that link's end before the new link.
                self.record_disconnect(direction);
                notifications.push((at, Notification::Disconnected(peer)));
            }
            self.schedule(delay, Event::Connected { direction, link });
        }
        notifications
    }

    fn are_peers(&self, one: NodeId, other: NodeId) -> bool {
        let knows = |node: &NodeId, peer| {
            let endpoint = self.nodes.get(node);
            endpoint.is_some_and(|endpoint| endpoint.peers.contains_key(peer))
        };
        knows(&one, &other) && knows(&other, &one)
    }

    /// Records that the first node has noticed the end of its link to the second one.
    pub fn record_disconnect(&mut self, direction: Direction) {
        let now = self.now;
        if let Some(peer) = self.peer(direction) {
            peer.disconnected_at = now;
        }
    }

    /// Ends a link. Node `one` notices it immediately, `other` after at most `max_delay`.
    pub fn end_link(&mut self, one: NodeId, other: NodeId, max_delay: Duration) {
        let link = self.direction_state((one, other)).link;
        self.linked.remove(&(one.min(other), one.max(other)));
        let millis = self.rng.below(max_delay.as_millis() as u64 + 1);
        let delay = Duration::from_millis(millis);
        self.schedule(
            Duration::ZERO,
            Event::Disconnected {
                direction: (one, other),
                link,
            },
        );
        self.schedule(
            delay,
            Event::Disconnected {
                direction: (other, one),
                link,
            },
        );
        let retry_delay = delay + self.rng.delay(RETRY_INTERVAL);
        self.schedule(retry_delay, Event::TryLink(one, other));
    }

    /// Disconnects the process of `node` from the network. Other nodes notice later that their links have ended.
    ///
    /// Returns the process's endpoint, which must be dropped after unlocking the network: its handler may still send
    /// frames.
    #[must_use]
    pub fn stop(&mut self, node: NodeId, departure: Departure) -> Option<Endpoint> {
        let endpoint = self.nodes.remove(&node)?;
        if let Departure::Exited(secret) = departure {
            for peer in endpoint.peers.keys() {
                let delay = self.rng.delay(self.conditions.delay);
                self.schedule(delay, Event::ExitNotice((node, *peer), secret));
            }
        }
        self.linked
            .retain(|(one, other)| *one != node && *other != node);
        let directions = self.directions.keys().copied();
        let directions: Vec<_> = directions.filter(|(from, _)| *from == node).collect();
        for (from, to) in directions {
            // Unless the node closes its links, the data that it sent last is lost. If its traffic to the other node is
            // blocked, all data in flight is lost.
            let is_blocked = self.is_blocked((from, to));
            let is_closed = matches!(departure, Departure::Closed) && !is_blocked;
            let (now, direction) = (self.now, self.direction_state((from, to)));
            let last_delivered = if !direction.held_events.is_empty() {
                SimTime::ZERO
            } else if is_closed {
                let arrivals = direction.connections.values().map(|(last, _)| *last);
                arrivals.fold(now, SimTime::max).min(now + CLOSE_TIMEOUT)
            } else {
                now + self.rng.delay(self.conditions.delay)
            };
            self.events.retain(|(time, _), event| match event {
                Event::Frame { direction, .. }
                | Event::Bytes { direction, .. }
                | Event::Stream { direction, .. } => {
                    *direction != (from, to) || *time <= last_delivered
                }
                _ => true,
            });
            let direction = self.direction_state((from, to));
            let link = direction.link;
            direction.is_up = false;
            direction.held_events.clear();
            // A peer notices the end of a link that was not closed when the machine rejects its packets, or after a timeout.
            let delay = if is_closed {
                last_delivered.saturating_sub(now)
            } else if self.rng.one_in(2) {
                IDLE_TIMEOUT
            } else {
                Duration::from_millis(1)
            };
            self.schedule(
                delay,
                Event::Disconnected {
                    direction: (to, from),
                    link,
                },
            );
        }
        Some(endpoint)
    }

    /// Schedules checks that end the links between some machines if these are still blocked after [`IDLE_TIMEOUT`].
    /// `is_affected` gets the machines of the sender and the receiver.
    pub fn start_idle_timeouts(
        &mut self,
        is_affected: impl Fn((MachineIndex, MachineIndex)) -> bool,
    ) {
        let directions = self
            .directions
            .iter()
            .map(|(direction, state)| (*direction, state.link));
        let affected = directions.filter(|(it, _)| self.machines_of(*it).is_some_and(&is_affected));
        for (direction, link) in affected.collect::<Vec<_>>() {
            self.schedule(IDLE_TIMEOUT, Event::IdleTimeout { direction, link });
        }
    }

    /// Delivers the data that was held back in directions that are no longer blocked.
    pub fn release_held_events(&mut self) {
        let directions: Vec<_> = self.directions.keys().copied().collect();
        for direction in directions
            .into_iter()
            .filter(|direction| !self.is_blocked(*direction))
            .collect::<Vec<_>>()
        {
            for event in std::mem::take(&mut self.direction_state(direction).held_events) {
                // Data that was held back arrives before all data that is still in flight.
                self.schedule(Duration::ZERO, event);
            }
        }
    }
}
