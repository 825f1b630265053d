//! Delivers the data in flight between simulated nodes.

use std::collections::BTreeMap;

use dunlin_meta::NodeId;
use dunlin_peer::Channel;

use crate::bug::{batch_sequence_id_of_batch, batch_sequence_id_of_confirmation};
use crate::network::links::IDLE_TIMEOUT;
use crate::network::pipe::Side;
use crate::network::state::{Direction, Event, NetworkState, Notification};

impl NetworkState {
    /// Handles an event that is due. Returns the nodes that notice it.
    pub fn handle(&mut self, event: Event) -> Vec<(NodeId, Notification)> {
        match event {
            Event::Frame { direction, .. }
            | Event::Bytes { direction, .. }
            | Event::Stream { direction, .. }
                if self.is_blocked(direction) =>
            {
                self.direction_state(direction).held_events.push_back(event);
                Vec::new()
            }
            Event::Frame {
                direction: (from, to),
                link,
                connection,
                channel,
                frame,
            } => {
                let direction = self.direction_state((from, to));
                if direction.link != link {
                    return Vec::new();
                }
                if let Some((_, in_flight)) = direction.connections.get_mut(&connection) {
                    *in_flight -= 1;
                }
                // The frame is dropped if the receiver has already noticed that the link ended.
                let reverse = self.direction_state((to, from));
                if reverse.is_up && reverse.link == link {
                    if channel == Channel::Messages
                        && let Some(batch_sequence_id) = batch_sequence_id_of_confirmation(&frame)
                        && self.has_batch_in_flight((to, from), batch_sequence_id)
                    {
                        self.partly_confirmed = Some((to, from));
                    }
                    vec![(to, Notification::Frame(from, channel, frame))]
                } else {
                    Vec::new()
                }
            }
            Event::ForgedReply((from, to), channel, frame) => {
                vec![(to, Notification::Frame(from, channel, frame))]
            }
            Event::Bytes {
                direction,
                link,
                pipe,
                bytes,
            } => {
                if self.direction_state(direction).link == link {
                    pipe.receive(&bytes);
                    vec![(direction.1, Notification::Bytes)]
                } else {
                    Vec::new()
                }
            }
            Event::Stream {
                direction: (from, to),
                link,
                pipes,
            } => {
                let reverse = self.direction_state((to, from));
                if !reverse.is_up || reverse.link != link {
                    return Vec::new();
                }
                let [into, out] = &pipes;
                reverse.pipes.push((into.clone(), Side::Reader));
                reverse.pipes.push((out.clone(), Side::Writer));
                vec![(to, Notification::Stream(from, link, pipes))]
            }
            Event::ExitNotice(direction, _) if self.is_blocked(direction) => Vec::new(),
            Event::ExitNotice((_, to), secret) => vec![(to, Notification::ProcessExited(secret))],
            Event::TryLink(one, other) => self.try_link(one, other),
            Event::Connected {
                direction: (node, peer),
                link,
            } => {
                let direction = self.direction_state((node, peer));
                if direction.link != link || direction.is_up {
                    return Vec::new();
                }
                direction.is_up = true;
                if let Some(peer) = self.peer((node, peer)) {
                    peer.links += 1;
                }
                vec![(node, Notification::Connected(peer))]
            }
            Event::Disconnected {
                direction: (node, peer),
                link,
            } => {
                let direction = self.direction_state((node, peer));
                if direction.link != link || !direction.is_up {
                    return Vec::new();
                }
                direction.is_up = false;
                direction
                    .pipes
                    .drain(..)
                    .for_each(|(pipe, side)| pipe.disconnect(side));
                self.record_disconnect((node, peer));
                vec![(node, Notification::Disconnected(peer))]
            }
            Event::IdleTimeout {
                direction: (from, to),
                link,
            } => {
                if self.is_blocked((from, to)) && self.direction_state((from, to)).link == link {
                    let max_delay = if self.is_blocked((to, from)) {
                        IDLE_TIMEOUT
                    } else {
                        self.conditions.delay
                    };
                    self.end_link(to, from, max_delay);
                }
                Vec::new()
            }
        }
    }

    pub fn max_batch_bytes_in_flight(&self) -> usize {
        let mut bytes = BTreeMap::<Direction, usize>::new();
        for event in self.events.values() {
            if let Event::Frame {
                direction,
                channel: Channel::Messages,
                frame,
                ..
            } = event
                && batch_sequence_id_of_batch(frame).is_some()
            {
                *bytes.entry(*direction).or_default() += frame.len();
            }
        }
        bytes.into_values().max().unwrap_or(0)
    }

    fn has_batch_in_flight(&self, between: Direction, batch_sequence_id: u64) -> bool {
        self.events.values().any(|event| {
            matches!(event, Event::Frame { direction, channel: Channel::Messages, frame, .. }
                if *direction == between && batch_sequence_id_of_batch(frame) == Some(batch_sequence_id))
        })
    }
}
