//! Data in flight between simulated nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_meta::NodeId;
use dunlin_peer::exit_notice::ExitSecret;
use dunlin_peer::{Channel, LinkHandler, SendError};

use crate::bug::Bug;
use crate::counts::EventHash;
use crate::incidents::MachineIndex;
use crate::network::pipe::{Pipe, Side};
use crate::rng::Rng;
use crate::time::SimTime;

/// Maximum number of bytes from the start of each frame that the simulator prints in its debug output.
const LOGGED_FRAME_BYTES: usize = 96;
/// Number of bytes of each write to a stream that are logged. They include the first records of a replicated batch.
const LOGGED_STREAM_BYTES: usize = 256;

/// One direction between two nodes: the sender, then the receiver.
pub type Direction = (NodeId, NodeId);

/// Properties of the simulated network.
#[derive(Clone, Copy, Debug)]
pub struct NetworkConditions {
    /// Minimum delay of a frame from one node to another.
    pub delay: Duration,
    /// Maximum number of frames in flight per connection. Further frames are refused, except on the control channel.
    pub max_frames_in_flight: usize,
    /// Bandwidth from one node to another for streams with bulk data, such as replicas.
    pub bulk_bytes_per_second: u32,
    /// Bandwidth of each connection for MQTT messages, or `None` if it is unlimited.
    pub message_bytes_per_second: Option<u32>,
}

pub struct NetworkState {
    pub now: SimTime,
    pub rng: Rng,
    pub conditions: NetworkConditions,
    /// Injected bug, if any.
    pub bug: Option<Bug>,
    pub nodes: BTreeMap<NodeId, Endpoint>,
    /// Machine of each node that has ever had a process.
    pub machines: BTreeMap<NodeId, MachineIndex>,
    /// State of the traffic between nodes, for each sender and receiver.
    pub directions: BTreeMap<Direction, DirectionState>,
    /// Pairs of machines of which the first cannot send to the second.
    pub blocked: BTreeSet<(MachineIndex, MachineIndex)>,
    /// Machines whose processes are suspended, so that they neither send nor receive.
    pub paused: BTreeSet<MachineIndex>,
    /// For each machine, the time before which none of the bulk data that it sends arrives.
    pub bulk_stalled_until: BTreeMap<MachineIndex, SimTime>,
    /// For a sending and a receiving machine, the time before which nothing arrives on their streams without bulk data.
    pub streams_stalled_until: BTreeMap<(MachineIndex, MachineIndex), SimTime>,
    /// Pairs of nodes with a link or an attempt to establish one. The lower ID comes first.
    pub linked: BTreeSet<Direction>,
    /// Scheduled events, ordered by time, then by the order in which they were scheduled.
    pub events: BTreeMap<(SimTime, u64), Event>,
    pub events_scheduled: u64,
    /// Sender and receiver of a batch of messages that was in flight when an earlier batch of its lane was confirmed.
    pub partly_confirmed: Option<Direction>,
    /// Time at which a link last refused a frame, because too many were in flight.
    pub congested_at: Option<SimTime>,
    /// Hash of all data that was sent over the network.
    pub trace: EventHash,
}

/// A node process that is connected to the simulated network.
pub struct Endpoint {
    pub receiver: Arc<dyn LinkHandler>,
    pub peers: BTreeMap<NodeId, Peer>,
    /// Former peers, which are told that they were removed from the cluster.
    pub removed: BTreeSet<NodeId>,
}

/// History of the links of a process to one of its peers.
pub struct Peer {
    /// Number of links so far.
    pub links: u64,
    /// When the last link ended, or when the peer was added.
    pub disconnected_at: SimTime,
}

/// State of the traffic from one node to another.
#[derive(Default)]
pub struct DirectionState {
    /// Number of links that the two nodes have had so far, which identifies the current link. It is the same for both
    /// directions.
    pub link: u64,
    /// Whether the sender considers the link as established.
    pub is_up: bool,
    /// For each connection, the arrival time of the last frame and the number of frames in flight.
    pub connections: BTreeMap<(u8, u8), (SimTime, usize)>,
    /// Events that are held back while the network blocks this direction.
    pub held_events: VecDeque<Event>,
    /// Pipes that form the byte streams of the link. The sender of this direction is the reader or the writer of each
    /// pipe.
    pub pipes: Vec<(Arc<Pipe>, Side)>,
}

pub enum Event {
    Frame {
        direction: Direction,
        link: u64,
        connection: (u8, u8),
        channel: Channel,
        frame: Bytes,
    },
    /// The second node receives a frame that an injected bug has made up. The frame doesn't cross the network, so it also
    /// arrives if the first node is unreachable.
    ForgedReply(Direction, Channel, Bytes),
    /// Data arrives on a byte stream.
    Bytes {
        direction: Direction,
        link: u64,
        pipe: Arc<Pipe>,
        bytes: Bytes,
    },
    /// A node has opened a byte stream, which consists of one pipe per direction.
    Stream {
        direction: Direction,
        link: u64,
        pipes: [Arc<Pipe>; 2],
    },
    /// The second node is notified that the process of the first one has exited.
    ExitNotice(Direction, ExitSecret),
    /// Two nodes try to establish a link.
    TryLink(NodeId, NodeId),
    Connected {
        direction: Direction,
        link: u64,
    },
    /// The first node notices that its link to the second has ended.
    Disconnected {
        direction: Direction,
        link: u64,
    },
    /// The link ends if this direction is still blocked. Scheduled when the block began.
    IdleTimeout {
        direction: Direction,
        link: u64,
    },
}

/// A network event that the handler of a node is notified of.
pub enum Notification {
    Frame(NodeId, Channel, Bytes),
    /// Another node has opened a byte stream. Contains that node, the number of the link, and one pipe per direction.
    Stream(NodeId, u64, [Arc<Pipe>; 2]),
    Connected(NodeId),
    Disconnected(NodeId),
    ProcessExited(ExitSecret),
    /// Data of a byte stream arrived, and its reader was woken.
    Bytes,
}

impl NetworkState {
    pub fn new(seed: u64, conditions: NetworkConditions, bug: Option<Bug>) -> Self {
        NetworkState {
            now: SimTime::ZERO,
            rng: Rng::new(seed),
            conditions,
            bug,
            nodes: BTreeMap::new(),
            machines: BTreeMap::new(),
            directions: BTreeMap::new(),
            blocked: BTreeSet::new(),
            paused: BTreeSet::new(),
            bulk_stalled_until: BTreeMap::new(),
            streams_stalled_until: BTreeMap::new(),
            linked: BTreeSet::new(),
            events: BTreeMap::new(),
            events_scheduled: 0,
            congested_at: None,
            partly_confirmed: None,
            trace: EventHash::default(),
        }
    }

    pub fn schedule(&mut self, delay: Duration, event: Event) {
        self.events_scheduled += 1;
        self.events
            .insert((self.now + delay, self.events_scheduled), event);
    }

    /// Sends a frame if there is a link with free capacity.
    pub fn send(
        &mut self,
        direction: Direction,
        channel: Channel,
        stream: u8,
        frame: Bytes,
    ) -> Result<(), SendError> {
        let delay = self.rng.delay(self.conditions.delay);
        let (now, capacity) = (self.now, self.conditions.max_frames_in_flight);
        let transfer_time = match self.conditions.message_bytes_per_second {
            Some(rate) if channel == Channel::Messages => {
                Duration::from_secs(frame.len() as u64) / rate
            }
            _ => Duration::ZERO,
        };
        let from = self.directions.entry(direction).or_default();
        if !from.is_up {
            return Err(SendError::NotConnected);
        }
        // Each stream has its own connection. Only the channel for MQTT messages has more than one.
        let connection = (channel as u8, stream);
        let (last, in_flight) = from.connections.entry(connection).or_default();
        if *in_flight >= capacity && channel != Channel::Control {
            self.congested_at = Some(now);
            return Err(SendError::Full);
        }
        *in_flight += 1;
        *last = match self.bug {
            Some(Bug::FramesReordered) => now + delay,
            _ => (now + delay).max(*last) + transfer_time,
        };
        let (at, link) = (*last, from.link);
        self.trace.add(&at.as_micros().to_le_bytes());
        self.trace.hash_length_and_first_bytes(&frame);
        let start = &frame[..frame.len().min(LOGGED_FRAME_BYTES)];
        tracing::trace!(?now, to = %direction.1, ?channel, stream, "frame {}", start.escape_ascii());
        let event = Event::Frame {
            direction,
            link,
            connection,
            channel,
            frame,
        };
        self.events_scheduled += 1;
        self.events.insert((at, self.events_scheduled), event);
        Ok(())
    }

    /// Schedules an event of a byte stream, which arrives after all earlier events of streams of the same kind in this
    /// direction. `bulk_bytes` is the size of the event if the stream is for bulk data.
    pub fn schedule_in_order(
        &mut self,
        direction: Direction,
        bulk_bytes: Option<usize>,
        event: impl FnOnce(Direction) -> Event,
    ) {
        let connection = (u8::MAX, u8::from(bulk_bytes.is_some()));
        let transfer_time = Duration::from_secs(bulk_bytes.unwrap_or(0) as u64)
            / self.conditions.bulk_bytes_per_second;
        let delay = self.rng.delay(self.conditions.delay);
        let stalled_until = if bulk_bytes.is_some() {
            let machine = self.machines.get(&direction.0);
            machine.and_then(|machine| self.bulk_stalled_until.get(machine))
        } else {
            let machines = self.machines_of(direction);
            machines.and_then(|machines| self.streams_stalled_until.get(&machines))
        };
        let earliest = self.now.max(stalled_until.copied().unwrap_or_default()) + delay;
        let (last, _) = self
            .direction_state(direction)
            .connections
            .entry(connection)
            .or_default();
        *last = earliest.max(*last) + transfer_time;
        let at = *last;
        self.events_scheduled += 1;
        self.events
            .insert((at, self.events_scheduled), event(direction));
    }

    pub fn is_blocked(&self, direction: Direction) -> bool {
        if self.blocked.is_empty() && self.paused.is_empty() {
            return false;
        }
        self.machines_of(direction).is_some_and(|(from, to)| {
            self.blocked.contains(&(from, to))
                || self.paused.contains(&from)
                || self.paused.contains(&to)
        })
    }

    /// Returns the machines of a sender and a receiver, if both have had a process.
    pub fn machines_of(&self, (from, to): Direction) -> Option<(MachineIndex, MachineIndex)> {
        Some((*self.machines.get(&from)?, *self.machines.get(&to)?))
    }

    /// Returns what the process of the first node knows about the second one.
    pub fn peer(&mut self, (node, peer): Direction) -> Option<&mut Peer> {
        self.nodes.get_mut(&node)?.peers.get_mut(&peer)
    }

    pub fn direction_state(&mut self, direction: Direction) -> &mut DirectionState {
        self.directions.entry(direction).or_default()
    }

    /// Sends data on a byte stream between nodes. The data is lost if the nodes have a new link before it arrives.
    pub fn send_stream_bytes(
        &mut self,
        direction: Direction,
        link: u64,
        pipe: &Arc<Pipe>,
        bytes: Bytes,
    ) {
        if self.direction_state(direction).link == link {
            self.trace.hash_length_and_first_bytes(&bytes);
            let start = &bytes[..bytes.len().min(LOGGED_STREAM_BYTES)];
            tracing::trace!(now = ?self.now, to = %direction.1, "stream {}", start.escape_ascii());
            let pipe = pipe.clone();
            let bulk_bytes = pipe.is_bulk.then_some(bytes.len());
            self.schedule_in_order(direction, bulk_bytes, |direction| Event::Bytes {
                direction,
                link,
                pipe,
                bytes,
            });
        }
    }
}
