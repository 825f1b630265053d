//! Implements [`Transport`], with which nodes communicate, on the simulated network.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_meta::NodeId;
use dunlin_peer::{
    BoxFuture, Channel, LinkStream, MessagePath, PeerRefusal, PeerStatus, REMOVED_MESSAGE,
    SendError, Transport,
};
use parking_lot::Mutex;

use crate::bug::{Bug, TamperedFrame};
use crate::network::links::Departure;
use crate::network::pipe::{Pipe, Side};
use crate::network::state::{Event, NetworkState, Peer};
use crate::network::stream::SimulatedStream;

/// Connection of a process to the simulated network.
pub struct SimulatedTransport {
    pub node: NodeId,
    pub network: Arc<Mutex<NetworkState>>,
}

impl Transport for SimulatedTransport {
    fn set_peer(&self, node: NodeId, _: Vec<String>) {
        let mut state = self.network.lock();
        let peer = Peer {
            links: 0,
            disconnected_at: state.now,
        };
        let Some(endpoint) = state.nodes.get_mut(&self.node) else {
            return;
        };
        if node != self.node && !endpoint.peers.contains_key(&node) {
            endpoint.peers.insert(node, peer);
            let delay = state.conditions.delay;
            state.schedule(delay, Event::TryLink(self.node, node));
        }
    }

    fn remove_peer(&self, node: NodeId) {
        let mut state = self.network.lock();
        if let Some(endpoint) = state.nodes.get_mut(&self.node) {
            endpoint.peers.remove(&node);
            endpoint.removed.insert(node);
            let max_delay = state.conditions.delay;
            state.end_link(self.node, node, max_delay);
        }
    }

    fn peer_exited(&self, node: NodeId) {
        let mut state = self.network.lock();
        if state.direction_state((self.node, node)).is_up {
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
        if let Some(reply) = reply {
            let event = Event::ForgedReply((to, self.node), channel, reply);
            state.schedule(Duration::ZERO, event);
        }
        Ok(())
    }

    fn send_on_path(&self, to: NodeId, path: MessagePath, frame: Bytes) -> Result<(), SendError> {
        // Message paths use the streams from 2 on, because streams 0 and 1 are the connections that all threads share.
        let stream = match path {
            MessagePath::Large => 2,
            MessagePath::Worker(number) => 3 + number as u8,
        };
        self.send(to, Channel::Messages, stream, frame)
    }

    fn open(&self, to: NodeId) -> BoxFuture<io::Result<LinkStream>> {
        self.open_stream(to, false)
    }

    fn open_bulk(&self, to: NodeId) -> BoxFuture<io::Result<LinkStream>> {
        self.open_stream(to, true)
    }

    fn status(&self) -> Vec<PeerStatus> {
        let state = self.network.lock();
        let peers = state
            .nodes
            .get(&self.node)
            .into_iter()
            .flat_map(|it| &it.peers);
        let status = peers.map(|(&node, peer)| {
            let direction = state.directions.get(&(self.node, node));
            let is_up = direction.is_some_and(|it| it.is_up);
            let is_refused = !is_up
                && state
                    .nodes
                    .get(&node)
                    .is_some_and(|it| it.removed.contains(&self.node))
                && !state.is_blocked((self.node, node))
                && !state.is_blocked((node, self.node));
            PeerStatus {
                node,
                address: is_up.then_some(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))),
                software: String::new(),
                links: peer.links,
                disconnected_for: (!is_up).then(|| state.now - peer.disconnected_at),
                last_error: is_refused.then(|| REMOVED_MESSAGE.into()),
                refusal: is_refused.then_some(PeerRefusal::Removed),
                channels: Default::default(),
                packets_sent: 0,
                packets_lost: 0,
                round_trip: is_up.then(|| 2 * state.conditions.delay),
                path_mtu: None,
                drops_larger_packets: false,
            }
        });
        status.collect()
    }

    fn shut_down(&self) -> BoxFuture<()> {
        let (network, node) = (self.network.clone(), self.node);
        Box::pin(async move {
            let endpoint = network.lock().stop(node, Departure::Closed);
            drop(endpoint);
        })
    }
}

impl SimulatedTransport {
    fn open_stream(&self, to: NodeId, is_bulk: bool) -> BoxFuture<io::Result<LinkStream>> {
        let direction = (self.node, to);
        let mut state = self.network.lock();
        let sender = state.direction_state(direction);
        let link = sender.link;
        if !sender.is_up {
            return Box::pin(async { Err(io::ErrorKind::NotConnected.into()) });
        }
        let [outgoing, incoming] = [(); 2].map(|()| Arc::new(Pipe::new(is_bulk)));
        sender.pipes.push((outgoing.clone(), Side::Writer));
        sender.pipes.push((incoming.clone(), Side::Reader));
        let pipes = [outgoing.clone(), incoming.clone()];
        state.schedule_in_order(direction, is_bulk.then_some(0), |direction| Event::Stream {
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
}
