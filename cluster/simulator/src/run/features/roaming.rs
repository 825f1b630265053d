//! A client that connects to a random node each time.

use dunlin_codec::Qos;
use dunlin_time::Now;
use dunlin_topic::tenant;

use crate::client::{Client, ClientEvent, SavedSession};
use crate::features::MANAGED_LISTENER;
use crate::incidents::MachineIndex;
use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::Violation;

pub struct RoamingClient {
    /// The broker's name for the client, which includes the tenant.
    pub client_id: String,
    /// Filter to which the client subscribes on each connection.
    filter: Option<&'static str>,
    connection: Option<(MachineIndex, Client)>,
    /// `None` for a clean session.
    saved_session: Option<SavedSession>,
    /// Whether the client logs in as the managed user with the name of its client ID.
    is_user: bool,
    /// Whether the session may end, because its user may have been deleted.
    pub may_lose_session: bool,
}

impl RoamingClient {
    /// Creates a client with a persistent session.
    pub fn new(client_id: String, filter: Option<&'static str>) -> Self {
        RoamingClient {
            client_id,
            filter,
            connection: None,
            saved_session: Some(SavedSession::default()),
            is_user: false,
            may_lose_session: false,
        }
    }

    /// Creates a client with a clean session and a small Receive Maximum.
    pub fn with_small_receive_maximum(client_id: String, filter: &'static str) -> Self {
        RoamingClient {
            saved_session: None,
            ..Self::new(client_id, Some(filter))
        }
    }

    /// Creates a client with a clean session and no subscription.
    pub fn clean(client_id: String) -> Self {
        RoamingClient {
            saved_session: None,
            ..Self::new(client_id, None)
        }
    }

    /// Creates the client of a managed user.
    pub fn of_user(name: String, filter: &'static str, is_persistent: bool) -> Self {
        RoamingClient {
            is_user: true,
            saved_session: is_persistent.then(SavedSession::default),
            ..Self::new(name, Some(filter))
        }
    }

    /// Tries to connect if the client is offline.
    pub fn reconnect(&mut self, world: &World, rng: &mut Rng) {
        let node = rng.below(world.max_members as u64) as usize;
        self.reconnect_to(world, node);
    }

    /// Tries to connect to one node if the client is offline.
    pub fn reconnect_to(&mut self, world: &World, node: MachineIndex) {
        if self.is_offline() && world.is_ready(node) {
            self.connect_to(world, node);
        }
    }

    /// Connects to a node that may still be starting.
    pub fn connect_to(&mut self, world: &World, node: MachineIndex) {
        let Some(process) = &world.cluster.nodes[node].process else {
            return;
        };
        world
            .cluster
            .log(|| format!("{} connects to node {node}", self.client_id));
        let listener = if self.is_user {
            Some(MANAGED_LISTENER)
        } else {
            tenant::of(&self.client_id)
        };
        let stream = process.accept_for(listener);
        let client_id = tenant::local(&self.client_id).into();
        let client = match self.saved_session.as_mut().map(std::mem::take) {
            saved if self.is_user => Client::log_in(client_id, saved, process.now(), stream),
            None => Client::connect_slow(client_id, None, process.now(), stream),
            saved => Client::connect(client_id, saved, None, process.now(), stream),
        };
        self.connection = Some((node, client));
    }

    pub fn is_offline(&self) -> bool {
        self.connection.is_none()
    }

    /// Returns whether the current connection waits for an acknowledgement.
    pub fn is_waiting(&self) -> bool {
        self.connection
            .as_ref()
            .is_some_and(|(_, client)| !client.is_idle())
    }

    /// Ends the connection without DISCONNECT.
    pub fn close(&mut self, world: &World) {
        if let Some((_, client)) = self.connection.take() {
            world
                .cluster
                .log(|| format!("{} is offline", self.client_id));
            let (saved, _) = client.disconnect();
            self.saved_session = self.saved_session.take().and(Some(saved));
        }
    }

    /// Returns the MQTT client and the current clock reading of the node that it is connected to, or `None` unless the
    /// client has received CONNACK.
    pub fn connected(&mut self, world: &World) -> Option<(&mut Client, Now)> {
        let (node, client) = self.connection.as_mut()?;
        let now = world.cluster.nodes[*node].process.as_ref()?.now();
        client.is_connected().then_some((client, now))
    }

    /// Sends and receives packets. Returns whether there were any, and their events.
    pub fn poll(&mut self, world: &mut World) -> Result<(bool, Vec<ClientEvent>), Violation> {
        let mut events = Vec::new();
        let Some((node, client)) = &mut self.connection else {
            return Ok((false, events));
        };
        let has_progress = world.poll_client(*node, client, &mut events);
        let client_id = &self.client_id;
        let is_persistent = self.saved_session.is_some();
        for event in &events {
            let is_expected = match event {
                ClientEvent::Refused { .. } => self.is_user,
                ClientEvent::SessionLost => self.may_lose_session,
                _ => false,
            };
            if is_expected {
                world
                    .cluster
                    .log(|| format!("{client_id} at node {node}: {event:?}"));
                continue;
            }
            world.record_and_check_client_event(
                format_args!("{client_id}"),
                client_id,
                is_persistent,
                *node,
                event,
            )?;
        }
        if events.contains(&ClientEvent::Closed) {
            self.close(world);
        } else if events
            .iter()
            .any(|event| matches!(event, ClientEvent::Connected { .. }))
            && let Some(filter) = self.filter
            && let Some((client, now)) = self.connected(world)
        {
            client.subscribe(now, filter, Qos::ExactlyOnce);
        }
        Ok((has_progress, events))
    }

    pub fn reason_not_yet_recovered(&self) -> Option<String> {
        match &self.connection {
            Some((_, client)) if client.is_connected() && client.is_idle() => None,
            _ => Some(format!(
                "{} waits for CONNACK or an acknowledgement",
                self.client_id
            )),
        }
    }
}
