//! A simulated device: a client with a will that publishes, changes nodes, and abandons slow connection attempts.

use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_session::client::Will;
use tokio::io::DuplexStream;

use crate::bug::Bug;
use crate::checker::Retain;
use crate::client::{Client, ClientEvent, ClosingConnection, SavedSession};
use crate::device_log::{Connection, ConnectionIndex, Content, Ending};
use crate::incidents::MachineIndex;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::Violation;

const QOS: [Qos; 2] = [Qos::AtLeastOnce, Qos::ExactlyOnce];
/// Milliseconds for which a device waits for CONNACK before it tries another node.
const CONNECT_TIMEOUTS_MS: [u64; 6] = [1, 100, 500, 2_000, 2_000, 30_000];
/// Milliseconds between the end of a connection and the next attempt.
const RECONNECT_DELAYS_MS: [u64; 6] = [0, 0, 0, 100, 2_000, 12_000];
/// Time for which a device waits for the broker to close the connection after DISCONNECT.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Device {
    index: usize,
    client_id: String,
    /// Topic of the will and of the "online" message.
    pub status_topic: String,
    /// QoS of the will and of the "online" message.
    status_qos: Qos,
    is_persistent: bool,
    /// State of a persistent session while there is no connection.
    saved_session: SavedSession,
    state: State,
    /// Time at which the device's current wait ends: the pause before its next connection attempt, the wait for
    /// CONNACK, or the wait for its connection to close.
    deadline: SimTime,
    last_node: Option<MachineIndex>,
    /// Connections that the device has given up without closing them, as if it had lost power.
    unclosed: Vec<DuplexStream>,
}

enum State {
    Offline,
    /// The device has sent CONNECT, and may have received CONNACK.
    Open(ConnectionIndex, Box<Client>),
    /// The device has sent DISCONNECT.
    Closing(ConnectionIndex, ClosingConnection),
}

impl Device {
    pub fn new(index: usize, world: &mut World) -> Self {
        Device {
            index,
            client_id: format!("device-{index}"),
            status_topic: format!("$device/{index}/status"),
            status_qos: world.rng.pick(&[QOS[0], QOS[1], QOS[1]]),
            is_persistent: world.rng.one_in(5),
            saved_session: SavedSession::default(),
            state: State::Offline,
            deadline: SimTime::ZERO,
            last_node: None,
            unclosed: Vec::new(),
        }
    }

    /// Sometimes publishes a message or ends the connection, at random. Then, if the device's deadline has passed,
    /// starts a new connection attempt or gives up the current wait.
    pub fn random_action(&mut self, world: &mut World) {
        if let State::Open(index, client) = &self.state
            && client.is_connected()
        {
            match world.rng.below(48) {
                0..8 => {
                    let qos = world.rng.pick(&QOS);
                    self.publish(world, Content::Data, qos);
                }
                8 | 9 => drop(self.end(world, Ending::Vanished)),
                10 => {
                    world.devices.record_abandoned_without_close(*index);
                    let stream = self.end(world, Ending::Vanished);
                    self.unclosed.extend(stream);
                }
                11 => drop(self.end(world, Ending::DisconnectSent)),
                _ => {}
            }
        }
        self.handle_deadline(world, true);
    }

    /// Stops waiting if the deadline has passed, and connects again. New attempts only get a short timeout if
    /// `is_impatient` is set.
    pub fn handle_deadline(&mut self, world: &mut World, is_impatient: bool) {
        if world.cluster.now < self.deadline {
            return;
        }
        match &self.state {
            State::Open(_, client) if client.is_connected() => return,
            State::Open(..) => {
                world.checker.counts.add("connection attempts abandoned");
                let stream = self.end(world, Ending::Vanished);
                if world.cluster.environment.bug == Some(Bug::CloseNotNoticed) {
                    self.unclosed.extend(stream);
                }
            }
            State::Offline | State::Closing(..) => self.state = State::Offline,
        }
        let timeout = if is_impatient {
            world.rng.pick(&CONNECT_TIMEOUTS_MS)
        } else {
            CONNECT_TIMEOUTS_MS[CONNECT_TIMEOUTS_MS.len() - 1]
        };
        self.connect(world, Duration::from_millis(timeout));
    }

    /// Connects to another node than last time, if possible. The node may be suspended or cut off.
    fn connect(&mut self, world: &mut World, timeout: Duration) {
        let machines = world.cluster.regular_nodes();
        let nodes = (0..machines.len()).filter(|node| {
            let process = machines[*node].process.as_ref();
            process.is_some_and(|process| process.is_listening())
        });
        let mut nodes: Vec<_> = nodes.collect();
        match nodes.len() {
            0 => return,
            1 => {}
            _ => nodes.retain(|node| Some(*node) != self.last_node),
        }
        let (node, now) = (world.rng.pick(&nodes), world.cluster.now);
        let Some(process) = &machines[node].process else {
            return;
        };
        let connection = Connection::new(self.index, self.is_persistent, node, now);
        let (index, number) = world
            .devices
            .record_connection_attempt_and_will(connection, self.status_qos);
        let will = Will {
            qos: self.status_qos,
            retain: true,
            topic: self.status_topic.clone(),
            payload: number.to_be_bytes().to_vec(),
            ..Will::default()
        };
        let client_id = self.client_id.clone();
        world.cluster.log(|| {
            format!("{client_id} opens connection {index} to node {node} with Will {number}")
        });
        let saved = std::mem::take(&mut self.saved_session);
        let saved = self.is_persistent.then_some(saved);
        let stream = process.accept();
        let mut client = Client::connect(client_id, saved, Some(will), process.now(), stream);
        // The operating system accepts the CONNECT packet even if the process doesn't run.
        client.write();
        self.state = State::Open(index, Box::new(client));
        (self.deadline, self.last_node) = (now + timeout, Some(node));
    }

    fn publish(&mut self, world: &mut World, content: Content, qos: Qos) {
        let State::Open(index, client) = &mut self.state else {
            return;
        };
        let node = world.devices.connection(*index).node;
        let Some(process) = &world.cluster.nodes[node].process else {
            return;
        };
        let (topic, retain) = match content {
            Content::Data => (format!("$device/{}/data", self.index), Retain::No),
            Content::Online | Content::Will => (self.status_topic.clone(), Retain::Set),
        };
        let now = world.cluster.now;
        let number = world.devices.record_publish(*index, content, qos, now);
        client.publish(process.now(), &topic, qos, retain, number);
        client.write();
        world.checker.counts.add("messages published by devices");
        let (client_id, cluster) = (&self.client_id, &world.cluster);
        cluster
            .log(|| format!("{client_id} at node {node} publishes {content:?} {number} {qos:?}"));
    }

    /// Ends the open connection. Returns its stream, unless the device waits for the broker to close it.
    fn end(&mut self, world: &mut World, how: Ending) -> Option<DuplexStream> {
        let State::Open(index, mut client) = std::mem::replace(&mut self.state, State::Offline)
        else {
            return None;
        };
        let (now, client_id) = (world.cluster.now, &self.client_id);
        let cluster = &world.cluster;
        cluster.log(|| format!("{client_id} ends connection {index}: {how:?}"));
        let owner = &cluster.nodes[world.devices.connection(index).owner];
        let owner_serves = owner.is_running() && !owner.has_outage;
        world.devices.ended(index, how, now, owner_serves);
        if how == Ending::DisconnectSent {
            client.send_disconnect(match cluster.environment.bug {
                Some(Bug::DisconnectKeepsWill) => ReasonCode::DisconnectWithWillMessage,
                _ => ReasonCode::Success,
            });
        }
        let (saved_session, stream) = client.disconnect();
        self.saved_session = saved_session;
        if how == Ending::DisconnectSent {
            self.state = State::Closing(index, ClosingConnection::new(stream));
            self.deadline = now + CLOSE_TIMEOUT;
            return None;
        }
        self.deadline = now + Duration::from_millis(world.rng.pick(&RECONNECT_DELAYS_MS));
        Some(stream)
    }

    /// Sends and receives packets. Returns whether there were any.
    pub fn poll(&mut self, world: &mut World) -> Result<bool, Violation> {
        match &mut self.state {
            State::Offline => Ok(false),
            State::Closing(index, connection) => {
                if let Some(is_confirmed) = connection.poll() {
                    if is_confirmed {
                        world.checker.counts.add("wills discarded by DISCONNECT");
                        world
                            .devices
                            .disconnect_confirmed(*index, world.cluster.now);
                    }
                    (self.state, self.deadline) = (State::Offline, world.cluster.now);
                }
                Ok(false)
            }
            State::Open(index, client) => {
                let (index, mut events) = (*index, Vec::new());
                let node = world.devices.connection(index).node;
                let process = world.cluster.nodes[node].process.as_ref();
                if client.is_connected() && process.is_some_and(|it| it.serves(&self.client_id)) {
                    world.devices.record_not_relayed(index);
                }
                let has_progress = world.poll_client(node, client, &mut events);
                for event in events {
                    world.record_and_check_client_event(
                        format_args!("{}", self.client_id),
                        &self.client_id,
                        self.is_persistent,
                        node,
                        &event,
                    )?;
                    self.handle_event(world, index, &event);
                }
                Ok(has_progress)
            }
        }
    }

    fn handle_event(&mut self, world: &mut World, index: ConnectionIndex, event: &ClientEvent) {
        match *event {
            ClientEvent::Connected { .. } => {
                world.checker.counts.add("connections with a will");
                let owner = world
                    .cluster
                    .node_with_session(&self.client_id, self.is_persistent);
                world.devices.accepted(index, owner, world.cluster.now);
                self.publish(world, Content::Online, self.status_qos);
            }
            ClientEvent::Acknowledged {
                number,
                accepted: true,
            } => world.devices.acknowledged(number, world.cluster.now),
            ClientEvent::Disconnected(ReasonCode::SessionTakenOver) => {
                world
                    .violations
                    .add(world.devices.takeover_violation(index));
            }
            ClientEvent::Closed => drop(self.end(world, Ending::Closed)),
            _ => {}
        }
    }

    /// Returns what the device still waits for after a recovery, or `None` if it is connected and idle.
    pub fn reason_not_yet_recovered(&self) -> Option<String> {
        let problem = match &self.state {
            State::Open(_, client) if !client.is_connected() => "waits for CONNACK",
            State::Open(_, client) if !client.is_idle() => "waits for an acknowledgement",
            State::Open(..) => return None,
            State::Offline | State::Closing(..) => "is not connected",
        };
        Some(format!("{} {problem}", self.client_id))
    }

    /// Ends the pause of a device that is offline.
    pub fn end_pause(&mut self, now: SimTime) {
        if matches!(self.state, State::Offline) {
            self.deadline = now;
        }
    }
}
