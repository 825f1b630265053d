//! Implements [`Transport`], with which nodes communicate, on the simulated network.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use dunlin_meta::NodeId;
use dunlin_peer::{BoxFuture, Channel, LinkStream, MessagePath, PeerStatus, SendError, Transport};
use parking_lot::Mutex;

use crate::bug::{Bug, TamperedFrame};
use crate::network::pipe::{Pipe, Side};
use crate::network::state::{Event, NetworkState};
use crate::network::stream::SimulatedStream;

/// Connection of a process to the simulated network.
pub struct SimulatedTransport {
    pub node: NodeId,
    pub network: Arc<Mutex<NetworkState>>,
}

impl Transport for SimulatedTransport {
    fn set_peer(&self, node: NodeId, _: Vec<String>) {
        let mut state = self.network.lock();
        let Some(endpoint) = state.nodes.get_mut(&self.node) else {
            return;
        };
        if node != self.node && endpoint.peers.insert(node) {
            let delay = state.conditions.delay;
            state.schedule(delay, Event::TryLink(self.node, node));
        }
    }

    fn remove_peer(&self, node: NodeId) {
        let mut state = self.network.lock();
        if let Some(endpoint) = state.nodes.get_mut(&self.node) {
            endpoint.peers.remove(&node);
            let max_delay = state.conditions.delay;
            state.end_link(self.node, node, max_delay);
        }
    }

    fn send(
        &self,
        to: NodeId,
        channel: Channel,
        stream: u8,
        frame: Bytes,
    ) -> Result<(), SendError> {
        let mut state = self.network.lock();
        let direction = (self.node, to);
        let Some(bug) = state.bug else {
            return state.send(direction, channel, stream, frame);
        };
        let (frame, reply) = match bug.tamper(channel, frame) {
            TamperedFrame::Frame(frame) => (Some(frame), None),
            TamperedFrame::WithReply(frame, reply) => (Some(frame), Some(reply)),
            TamperedFrame::ReplyOnly(reply) => (None, Some(reply)),
            TamperedFrame::Dropped => (None, None),
        };
        let is_affected = channel == Channel::Messages && state.rng.one_in(20);
        if let Some(frame) = frame {
            match bug {
                Bug::FrameLost if is_affected => return Ok(()),
                Bug::FrameDuplicated if is_affected => {
                    state.send(direction, channel, stream, frame.clone())?;
                }
                _ => {}
            }
            state.send(direction, channel, stream, frame)?;
        }
        match reply {
            Some(reply) => state.send((to, self.node), channel, 1, reply),
            None => Ok(()),
        }
    }

    fn send_on_path(&self, to: NodeId, path: MessagePath, frame: Bytes) -> Result<(), SendError> {
        // Streams 0 and 1 are the shared connections.
        let stream = match path {
            MessagePath::Large => 2,
            MessagePath::Worker(number) => 3 + number as u8,
        };
        self.send(to, Channel::Messages, stream, frame)
    }

    fn open(&self, to: NodeId) -> BoxFuture<io::Result<LinkStream>> {
        let direction = (self.node, to);
        let mut state = self.network.lock();
        let sender = state.direction_state(direction);
        let link = sender.link;
        if !sender.is_up {
            return Box::pin(async { Err(io::ErrorKind::NotConnected.into()) });
        }
        let [outgoing, incoming]: [Arc<Pipe>; 2] = Default::default();
        sender.pipes.push((outgoing.clone(), Side::Writer));
        sender.pipes.push((incoming.clone(), Side::Reader));
        let pipes = [outgoing.clone(), incoming.clone()];
        state.schedule_in_order(direction, |direction| Event::Stream {
            direction,
            link,
            pipes,
        });
        drop(state);
        let stream = SimulatedStream {
            network: self.network.clone(),
            direction,
            link,
            outgoing,
            incoming,
        };
        Box::pin(async move { Ok(Box::new(stream) as LinkStream) })
    }

    fn status(&self) -> Vec<PeerStatus> {
        Vec::new()
    }

    fn shut_down(&self) -> BoxFuture<()> {
        let (network, node) = (self.network.clone(), self.node);
        Box::pin(async move {
            let endpoint = network.lock().stop(node);
            drop(endpoint);
        })
    }
}
