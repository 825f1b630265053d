//! Actions and events of the simulated MQTT clients.

use std::task::Waker;
use std::time::Duration;

use dunlin_codec::Qos;
use tokio::io::DuplexStream;

use crate::checker::{Retain, SHARED_FILTER, SHARED_TOPIC, SessionIndex};
use crate::client::{Client, ClientEvent, SavedSession, read_available};
use crate::cluster::Cluster;
use crate::incidents::{MachineIndex, NodeIndex};
use crate::run::faults::Faults;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

/// Maximum number of clients at the same time.
const MAX_CLIENTS: usize = 12;

pub const TOPICS: [&str; 5] = ["a", "b/x", "b/y", "c", SHARED_TOPIC];
const FILTERS: [&str; 7] = ["a", "b/x", "b/+", "#", "c", "b/#", SHARED_FILTER];
const QOS: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];
const RETAIN: [Retain; 8] = {
    let mut all = [Retain::No; 8];
    (all[0], all[1], all[2]) = (Retain::Set, Retain::Set, Retain::Clear);
    all
};

/// The MQTT clients of a simulation run.
#[derive(Default)]
pub struct Clients {
    connected: Vec<ConnectedClient>,
    /// Clients without a connection, which will reconnect.
    offline: Vec<OfflineClient>,
    /// Connections that clients have abandoned to connect again. The broker has to close them.
    abandoned: Vec<AbandonedConnection>,
    /// Number of clients created so far.
    count: usize,
}

/// A simulated client that has a connection to a node.
struct ConnectedClient {
    node: MachineIndex,
    /// Node that had the session at CONNACK or at the latest message. It differs from `node` if the client is relayed.
    owner: Option<NodeIndex>,
    client_id: String,
    session: SessionIndex,
    client: Client,
    is_persistent: bool,
}

/// A simulated client that has no connection, but will reconnect.
struct OfflineClient {
    until: SimTime,
    client_id: String,
    /// The client's persistent session. `None` if the client will start a new, non-persistent session.
    saved_session: Option<(SessionIndex, SavedSession)>,
}

/// A connection that a client has abandoned without closing it.
struct AbandonedConnection {
    node: MachineIndex,
    session: SessionIndex,
    client_id: String,
    stream: DuplexStream,
    /// Whether the client has connected again, so that the broker must close this connection.
    is_replaced: bool,
}

impl ConnectedClient {
    /// Finds the node with the session, which can move during a connection. If no node serves the client, the packet
    /// that has just arrived is from the node that served it last.
    fn update_owner(&mut self, cluster: &Cluster) {
        let serving = cluster.node_with_session(&self.client_id, false);
        self.owner = serving.or(self.owner);
        if self.owner.is_none() && self.is_persistent {
            self.owner = cluster.node_with_session(&self.client_id, true);
        }
    }
}

impl Clients {
    /// Sends and receives the packets of all connected clients. Returns whether there were any.
    pub fn poll(&mut self, world: &mut World, faults: &mut Faults) -> Result<bool, Violation> {
        let mut has_progress = false;
        let mut at = 0;
        while at < self.connected.len() {
            let mut events = Vec::new();
            let connected = &mut self.connected[at];
            has_progress |= world.poll_client(connected.node, &mut connected.client, &mut events);
            let (node, session) = (connected.node, connected.session);
            for event in &events {
                if matches!(
                    event,
                    ClientEvent::Connected { .. } | ClientEvent::Message { .. }
                ) {
                    connected.update_owner(&world.cluster);
                    let owner = connected.owner.unwrap_or(node);
                    world.checker.record_nodes(session, node, owner);
                }
                world.record_and_check_client_event(
                    format_args!("session {session}"),
                    &connected.client_id,
                    connected.is_persistent,
                    node,
                    event,
                )?;
            }
            let mut is_open = true;
            for event in events {
                is_open &= self.handle_event(world, faults, node, session, event)?;
            }
            if is_open {
                at += 1
            } else {
                let connected = self.connected.remove(at);
                self.handle_disconnect(world, connected, false);
            }
        }
        Ok(has_progress)
    }

    /// Handles the end of a client's connection. Clients with persistent sessions always reconnect, others sometimes.
    fn handle_disconnect(
        &mut self,
        world: &mut World,
        connected: ConnectedClient,
        abandoned: bool,
    ) {
        let ConnectedClient {
            node,
            owner,
            client_id,
            session,
            client,
            is_persistent,
        } = connected;
        let (saved, stream) = client.disconnect();
        if is_persistent {
            world.checker.record_connection_lost(session)
        } else {
            // No node has the session any more if its node has crashed.
            let owner = world.cluster.node_with_session(&client_id, false).or(owner);
            world
                .checker
                .closed(session, owner.unwrap_or(node), world.cluster.now)
        }
        if abandoned {
            self.abandoned.push(AbandonedConnection {
                node,
                session,
                client_id: client_id.clone(),
                stream,
                is_replaced: false,
            });
        } else if !is_persistent && world.rng.one_in(2) {
            return;
        }
        let pause = if abandoned {
            0
        } else {
            world.rng.pick(&[0, 100, 2_000])
        };
        self.offline.push(OfflineClient {
            until: world.cluster.now + Duration::from_millis(pause),
            client_id,
            saved_session: is_persistent.then_some((session, saved)),
        });
    }

    /// Reconnects all offline clients whose pause is over, each to a random node.
    pub fn reconnect(&mut self, world: &mut World) {
        let now = world.cluster.now;
        let due = self.offline.extract_if(.., |client| client.until <= now);
        for client in due.collect::<Vec<_>>() {
            match world.random_ready_machine() {
                Some(node) => self.connect(world, node, client.client_id, client.saved_session),
                None => self.offline.push(OfflineClient {
                    until: now + Duration::from_secs(1),
                    ..client
                }),
            }
        }
    }

    /// Handles an event of a client. Returns `false` if the connection has ended.
    fn handle_event(
        &mut self,
        world: &mut World,
        faults: &mut Faults,
        node: MachineIndex,
        session: SessionIndex,
        event: ClientEvent,
    ) -> Result<bool, Violation> {
        match event {
            ClientEvent::Connected { .. } => {
                let is_own = |number| world.checker.publisher_of(number) == session;
                world.full_disks.reconnected(is_own);
                let mut connected = self.connected.iter();
                let connected = connected.find(|connected| connected.session == session);
                let own = |connection: &&mut AbandonedConnection| {
                    connected.is_some_and(|it| it.client_id == connection.client_id)
                };
                for connection in self.abandoned.iter_mut().filter(own) {
                    connection.is_replaced = true;
                }
            }
            ClientEvent::Refused { .. }
            | ClientEvent::SessionLost
            | ClientEvent::Disconnected(_)
            | ClientEvent::Presence(_)
            | ClientEvent::Job { .. }
            | ClientEvent::Replayed { .. }
            | ClientEvent::ProtocolError(_) => {}
            ClientEvent::Closed => return Ok(false),
            ClientEvent::Acknowledged { number, accepted } => {
                if accepted {
                    world.full_disks.check_accepted(&world.cluster, number)?;
                    world.checker.acknowledged(number, world.cluster.now);
                }
                // Sometimes crashes the node right after an acknowledgement, because acknowledged messages must survive
                // a crash.
                if faults.may_inject(world) && world.rng.one_in(100) {
                    faults.crash(world, node);
                }
            }
            ClientEvent::Subscribed { filter, granted } => {
                if granted {
                    world.checker.subscribed(session, filter, world.cluster.now);
                }
            }
            ClientEvent::Message {
                number,
                qos,
                retained,
            } => world
                .checker
                .received(session, number, qos, retained, world.cluster.now)?,
        }
        Ok(true)
    }

    /// Reconnects offline clients, then connects a new client or performs a random action of a connected one.
    pub fn random_action(&mut self, world: &mut World) {
        self.note_removed_members(world);
        self.reconnect(world);
        let count = self.connected.len() + self.offline.len();
        let is_new = count < 3 || world.rng.one_in(10);
        if is_new && count < MAX_CLIENTS {
            if let Some(node) = world.random_ready_machine() {
                let is_persistent = world.rng.one_in(2);
                self.count += 1;
                let client_id = format!("client-{}", self.count);
                let saved_session = is_persistent.then(|| {
                    (
                        world.checker.connected(&client_id, true),
                        SavedSession::default(),
                    )
                });
                self.connect(world, node, client_id, saved_session);
            }
            return;
        }
        if self.connected.is_empty() {
            return;
        }
        let index = world.rng.below(self.connected.len() as u64) as usize;
        let ConnectedClient {
            node,
            session,
            client,
            client_id,
            is_persistent,
            ..
        } = &mut self.connected[index];
        let (node, session, is_persistent) = (*node, *session, *is_persistent);
        let Some(process) = &world.cluster.nodes[node].process else {
            return;
        };
        if !client.is_connected() {
            return;
        }
        let now = process.now();
        let qos = world.rng.pick(&QOS);
        match world.rng.below(12) {
            0..3 => {
                let filter = world.rng.pick(&FILTERS);
                if !world.checker.subscribes_to(session, filter) {
                    // Members of the shared subscription don't subscribe with QoS 0, because QoS 0 messages may be lost
                    // if a member leaves.
                    let qos = match filter {
                        SHARED_FILTER => qos.max(Qos::AtLeastOnce),
                        _ => qos,
                    };
                    world.checker.subscribing(session, filter, qos);
                    client.subscribe(now, filter, qos);
                    world.cluster.log(|| {
                        format!("session {session} at node {node}: subscribing to {filter}")
                    });
                }
            }
            3 => {
                let filter = world.rng.pick(&FILTERS);
                if world.checker.subscribes_to(session, filter) && client.is_idle() {
                    world
                        .checker
                        .unsubscribing(session, filter, world.cluster.now);
                    client.unsubscribe(now, filter);
                    world.cluster.log(|| {
                        format!("session {session} at node {node}: unsubscribing from {filter}")
                    });
                }
            }
            4 if is_persistent || world.rng.one_in(4) => {
                let connected = self.connected.remove(index);
                let abandoned = world.rng.one_in(2);
                self.handle_disconnect(world, connected, abandoned);
            }
            _ => {
                for _ in 0..=world.rng.below(3) {
                    let topic = world.rng.pick(&TOPICS);
                    let retain = world.rng.pick(&RETAIN);
                    let number = world.checker.record_publish(
                        session,
                        topic,
                        qos,
                        retain,
                        world.cluster.now,
                    );
                    // A full disk lets clients clear retained messages, because that frees space.
                    if process.serves(client_id) && retain != Retain::Clear {
                        world
                            .full_disks
                            .record_publish(&world.cluster, node, number);
                    }
                    client.publish(now, topic, qos, retain, number);
                    world.cluster.log(|| {
                        format!(
                            "session {session} at node {node} publishes {number} to {topic} {qos:?}, retained: {retain:?}"
                        )
                    });
                }
            }
        }
    }

    /// Tells the checker which ended members of the shared subscription the nodes have removed.
    fn note_removed_members(&self, world: &mut World) {
        let nodes = &world.cluster.nodes;
        world.checker.note_removed_members(|client_id| {
            let mut clients = self.connected.iter();
            let has_reconnected = clients.any(|connected| {
                connected.client_id == client_id && connected.client.is_connected()
            });
            let processes = nodes.iter().filter_map(|node| node.process.as_ref());
            let mut holders = processes.filter(|process| process.has_session(client_id));
            // The ended session is gone if every node that still has a session with this client ID has a newer one.
            // That is the case if the client has reconnected and the node is serving it, because the reconnect replaced
            // the old session.
            holders.all(|process| has_reconnected && process.serves(client_id))
        });
    }

    /// Connects a client to a node, with its persistent session or with a new, non-persistent one.
    fn connect(
        &mut self,
        world: &mut World,
        node: MachineIndex,
        client_id: String,
        saved_session: Option<(SessionIndex, SavedSession)>,
    ) {
        let Some(process) = &world.cluster.nodes[node].process else {
            return;
        };
        let (session, saved) = match saved_session {
            Some((session, saved)) => (session, Some(saved)),
            None => (world.checker.connected(&client_id, false), None),
        };
        let is_persistent = saved.is_some();
        world.cluster.log(|| {
            format!("{client_id} connects to node {node} with session {session}, persistent: {is_persistent}")
        });
        let mut client = Client::connect(
            client_id.clone(),
            saved,
            None,
            process.now(),
            process.accept(),
        );
        client.padding_bytes = world.cluster.environment.settings.padding_bytes;
        client.message_expiry = world.cluster.environment.settings.max_age();
        self.connected.push(ConnectedClient {
            node,
            owner: None,
            session,
            client,
            client_id,
            is_persistent,
        });
    }

    /// Checks that connected clients with non-persistent sessions have received all messages in time. Messages from
    /// before `since` are ignored, because there was a fault until then.
    pub fn check_delivery(&self, world: &World, since: SimTime) -> Result<(), Violation> {
        // Clients with pending acknowledgements are not checked, because these may delay further messages.
        let clients = self.connected.iter();
        for connected in clients.filter(|it| !it.is_persistent && it.client.is_idle()) {
            let now = world.cluster.now;
            world
                .checker
                .check_delivery(connected.session, since, now)?;
        }
        Ok(())
    }

    /// Checks that at most one node serves each client ID.
    pub fn check_owners(&self, world: &World) -> Result<(), Violation> {
        for ConnectedClient { client_id, .. } in &self.connected {
            let nodes = &world.cluster.nodes;
            let serves = |node: &NodeIndex| {
                nodes[*node]
                    .running()
                    .is_some_and(|it| it.serves(client_id))
                    && world.cluster.is_reachable_for_clients(*node)
            };
            let owners: Vec<_> = (0..nodes.len()).filter(serves).collect();
            if owners.len() > 1 {
                let kind = if owners.iter().any(|node| nodes[*node].has_missed_lease_end) {
                    ViolationKind::SuspendedNodeServes
                } else {
                    ViolationKind::TwoOwners
                };
                return Err(kind.because(format!("several nodes serve {client_id}: {owners:?}")));
            }
        }
        Ok(())
    }

    /// Closes the abandoned connections, as a keep alive timeout would. Their shared messages must go to other members.
    pub fn close_abandoned(&mut self) {
        self.abandoned.clear();
    }

    /// Forgets the abandoned connections that the broker has closed.
    pub fn forget_closed(&mut self, world: &mut World) {
        self.abandoned.retain_mut(|connection| {
            world
                .checker
                .record_broker_may_still_hold_connection(connection.session, world.cluster.now);
            read_available(&mut connection.stream, &mut Vec::new(), Waker::noop())
        });
    }

    /// Returns which client still waits for the cluster after a recovery, or `None` if there is none.
    pub fn reason_not_yet_recovered(&self) -> Option<String> {
        if let Some(OfflineClient { client_id, .. }) = self.offline.first() {
            return Some(format!("{client_id} is not connected"));
        }
        let mut abandoned = self.abandoned.iter();
        if let Some(connection) = abandoned.find(|connection| connection.is_replaced) {
            let AbandonedConnection {
                client_id, node, ..
            } = connection;
            return Some(format!(
                "node {node} has not closed an abandoned connection of {client_id}"
            ));
        }
        let connecting = self.connected.iter().find(|it| !it.client.is_connected());
        if let Some(ConnectedClient { node, session, .. }) = connecting {
            return Some(format!(
                "session {session} waits for CONNACK from node {node}"
            ));
        }
        let waiting = self.connected.iter().find(|it| !it.client.is_idle());
        waiting.map(|ConnectedClient { node, session, .. }| {
            format!("session {session} waits for an acknowledgement from node {node}")
        })
    }
}
