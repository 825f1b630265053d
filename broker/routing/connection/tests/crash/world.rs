//! Simulation of clients that act randomly.

use std::time::Duration;

use dunlin_codec::{PropertiesBuf, Property, Qos, Version};
use dunlin_log::CommitError;
use dunlin_session::client::Will;
use dunlin_session::{Message, MessageParts, SessionId};

use crate::broker::Broker;
use crate::client::{ClientEvent, Profile, TestClient};
use crate::messages::Published;
use crate::model::{ClientIndex, Model, will};
use crate::rng::Rng;
use crate::wire::Wire;

/// Session expiry for sessions that never expire.
const NO_EXPIRY: u32 = u32::MAX;

/// Simulated clients, which publish and subscribe. The last two have clean sessions.
const CLIENTS: [Profile; 6] = [
    profile("five", Version::Mqtt5, NO_EXPIRY, 3),
    profile("three", Version::Mqtt311, NO_EXPIRY, 100),
    profile("brief", Version::Mqtt5, 20, 100),
    profile("long", Version::Mqtt5, 3600, 2),
    profile("clean MQTT 5", Version::Mqtt5, 0, 100),
    profile("clean MQTT 3", Version::Mqtt311, 0, 100),
];

pub const fn profile(
    name: &'static str,
    version: Version,
    expiry: u32,
    receive_maximum: u16,
) -> Profile {
    Profile {
        name,
        version,
        expiry,
        receive_maximum,
    }
}

pub const TOPICS: [&str; 6] = ["a/0", "a/1", "b/0", "s/0", "s/1", "u/0"];
/// Topic filters. Shared subscriptions overlap with no other filter, because clients could then legitimately receive
/// several copies of a message.
const FILTERS: [&str; 8] = [
    "a/0",
    "a/+",
    "b/#",
    "a/#",
    "r/+",
    "w/#",
    "$share/g/s/#",
    "$share/h/u/0",
];
const QOS: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];

/// Error: the disk has failed, and the broker must stop.
#[derive(Debug)]
pub struct DiskFailed;

impl From<CommitError> for DiskFailed {
    fn from(_: CommitError) -> Self {
        DiskFailed
    }
}

pub struct World {
    pub rng: Rng,
    pub model: Model,
    pub peers: Vec<TestClient>,
    /// Streams of abandoned connections, which the broker may still consider alive.
    abandoned: Vec<Wire>,
}

impl World {
    pub fn new(seed: u64) -> Self {
        World {
            rng: Rng::new(seed),
            model: Model::new(&CLIENTS),
            peers: CLIENTS.map(TestClient::new).into(),
            abandoned: Vec::new(),
        }
    }

    /// Drops all connections without DISCONNECT.
    pub fn lose_connections(&mut self) {
        self.abandoned.clear();
        for peer in &mut self.peers {
            peer.drop_connection();
        }
    }

    /// Connects most clients to a broker that has just started.
    pub fn arrive(&mut self, broker: &Broker) {
        for client in 0..self.peers.len() {
            if self.rng.below(3) > 0 {
                self.connect(broker, client);
            }
        }
    }

    /// Performs one random action of a client, the disk or the clock.
    pub async fn step(&mut self, broker: &Broker) -> Result<(), DiskFailed> {
        let client = self.rng.below(CLIENTS.len() as u64) as usize;
        match self.rng.below(100) {
            0..35 => self.publish(broker, client),
            35..42 => self.subscribe(broker, client),
            42..44 => self.unsubscribe(broker, client),
            44..55 => self.connect(broker, client),
            55..56 => self.disconnect(broker, client),
            56..57 => self.drop_connection(broker, client),
            57..70 => drop(broker.commit()?),
            70..73 => drop(broker.compact()),
            73..75 => self.pass(broker).await,
            75..77 => self.settle(broker).await?,
            _ => drop(self.handle_input(broker, client)),
        }
        broker.run(self.rng.below(6)).await;
        Ok(())
    }

    fn publish(&mut self, broker: &Broker, client: ClientIndex) {
        if !self.peers[client].is_online() {
            return;
        }
        let rng = &mut self.rng;
        let retain = rng.one_in(5);
        let topic = if retain {
            format!("r/{client}")
        } else {
            rng.pick(&TOPICS).to_owned()
        };
        let expires = CLIENTS[client].version.has_properties() && rng.one_in(6);
        let now = broker.now();
        // Each client uses only one QoS above 0 for retained messages. Otherwise, a retransmitted QoS 1 message could
        // replace a newer QoS 2 message.
        let qos = if retain {
            rng.pick(&[Qos::AtMostOnce, QOS[1 + client % 2]])
        } else {
            rng.pick(&QOS)
        };
        let published = Published {
            topic,
            qos,
            retain,
            sent: 0,
            sent_at: now.wall,
            accepted: None,
            expiry: expires.then(|| rng.pick(&[2, 30, 600])),
            empty: retain && rng.one_in(3),
            void: false,
        };
        let bytes = rng.pick(&[1, 20, 20, 300, 900]);
        self.send(broker, client, published, bytes);
    }

    pub fn send(
        &mut self,
        broker: &Broker,
        client: ClientIndex,
        published: Published,
        bytes: usize,
    ) {
        let now = broker.now();
        let number = self.model.sending(published);
        let published = self.model.messages.get(number);
        let payload = published.payload(number, bytes);
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: published.qos,
            retain: published.retain,
            expires: published
                .expiry
                .map(|seconds| now.wall + Duration::from_secs(seconds.into())),
            topic: &published.topic,
            forwarded: &[],
            provenance: &[],
            payload: &payload,
        };
        let message = Message::new(parts, &mut Vec::new());
        let (topic, retain) = (published.topic.clone(), published.retain);
        if self.peers[client].publish(now, message, number) && retain {
            self.model.retained.sent(&topic, number);
        }
    }

    fn subscribe(&mut self, broker: &Broker, client: ClientIndex) {
        if !self.peers[client].is_online() {
            return;
        }
        // Only persistent sessions join shared subscriptions. Otherwise, a crash could remove all members, and no
        // delivery could be expected.
        let filters = if self.peers[client].is_persistent() {
            &FILTERS[..]
        } else {
            &FILTERS[..6]
        };
        let (filter, qos) = (self.rng.pick(filters), self.rng.pick(&QOS));
        let qos = if crate::sessions::is_shared(filter) {
            qos.max(Qos::AtLeastOnce)
        } else {
            qos
        };
        let tick = self.model.tick();
        self.model
            .log(|| format!("client {client} subscribes to {filter} {qos:?}"));
        self.model.sessions[client].subscribing(filter, qos, tick);
        self.peers[client].subscribe(broker.now(), filter, qos);
    }

    fn unsubscribe(&mut self, broker: &Broker, client: ClientIndex) {
        if !self.peers[client].is_online() {
            return;
        }
        let filter = self.rng.pick(&FILTERS);
        self.model
            .log(|| format!("client {client} unsubscribes from {filter}"));
        self.model.sessions[client].unsubscribing(filter);
        self.peers[client].unsubscribe(broker.now(), filter);
    }

    fn connect(&mut self, broker: &Broker, client: ClientIndex) {
        // Occasionally, a client abandons a connection that the broker still considers alive.
        if !self.peers[client].is_offline() {
            if !self.rng.one_in(8) {
                return;
            }
            self.abandoned.extend(self.peers[client].drop_connection());
            self.model.abandoned(client, broker.now().wall);
        }
        let clean = self.rng.one_in(12);
        let will = self.rng.one_in(2);
        self.connect_as(broker, client, clean, will);
    }

    pub fn connect_as(
        &mut self,
        broker: &Broker,
        client: ClientIndex,
        clean: bool,
        has_will: bool,
    ) {
        let now = broker.now();
        let will = has_will.then(|| self.will(broker, client));
        let (will, tracked) = will.unzip();
        // Wills of clean sessions are lost if the broker crashes, so the model doesn't track them.
        let tracked = tracked.filter(|_| self.peers[client].is_persistent());
        let clean = self.peers[client].starts_clean(clean);
        let over = self.model.sessions[client].may_be_over(now.wall);
        self.model.connecting(client, clean, tracked, now.wall);
        self.peers[client].connect(now, broker.accept(), (clean, over), will);
    }

    fn will(&mut self, broker: &Broker, client: ClientIndex) -> (Will, crate::wills::Will) {
        let delay = if CLIENTS[client].version.has_properties() {
            self.rng.pick(&[0, 0, 3, 30])
        } else {
            0
        };
        let qos = self.rng.pick(&QOS);
        let number = self.model.sending(Published {
            topic: format!("w/{client}"),
            qos,
            retain: false,
            sent: 0,
            sent_at: broker.now().wall,
            accepted: None,
            expiry: None,
            empty: false,
            void: false,
        });
        let mut properties = PropertiesBuf::new();
        if delay > 0 {
            let delay = Property::WillDelayInterval(delay);
            properties.push(delay).expect("a short property");
        }
        let published = self.model.messages.get(number);
        let requested = Will {
            qos,
            retain: false,
            topic: published.topic.clone(),
            payload: published.payload(number, 10),
            properties,
        };
        let delay = Duration::from_secs(delay.into());
        (requested, will(number, delay, CLIENTS[client].expiry))
    }

    fn disconnect(&mut self, broker: &Broker, client: ClientIndex) {
        if !self.peers[client].is_online() {
            return;
        }
        let can = CLIENTS[client].version.has_properties() && self.peers[client].is_persistent();
        let ends = can && self.rng.one_in(4);
        let has_disconnected = self.peers[client].disconnect(ends);
        self.model
            .disconnected(client, broker.now().wall, has_disconnected, ends);
    }

    fn drop_connection(&mut self, broker: &Broker, client: ClientIndex) {
        if self.peers[client].drop_connection().is_some() {
            self.model
                .disconnected(client, broker.now().wall, false, false);
        }
    }

    async fn pass(&mut self, broker: &Broker) {
        // Lets the broker handle earlier events before the clock advances.
        broker.run(20).await;
        let millis = self.rng.pick(&[10, 500, 1500, 7000, 40_000]);
        broker.advance(Duration::from_millis(millis)).await;
    }

    /// Lets a client read and handle packets. Returns whether there was any activity.
    fn handle_input(&mut self, broker: &Broker, client: ClientIndex) -> bool {
        let now = broker.now();
        let mut events = Vec::new();
        let had_activity = self.peers[client].handle_input(now, &mut events);
        for event in events {
            self.handle_event(broker, client, event);
        }
        had_activity
    }

    fn handle_event(&mut self, broker: &Broker, client: ClientIndex, event: ClientEvent) {
        let wall = broker.now().wall;
        if let ClientEvent::Subscribed { .. }
        | ClientEvent::Unsubscribed { .. }
        | ClientEvent::Answered { .. } = event
        {
            self.model.log(|| format!("client {client} {event:?}"));
        }
        let model = &mut self.model;
        match event {
            ClientEvent::Connected { present } => {
                model.connected(client, present, wall);
                if !self.peers[client].is_persistent() {
                    self.subscribe(broker, client);
                }
            }
            ClientEvent::Closed => model.disconnected(client, wall, false, false),
            ClientEvent::Answered { number, taken } => {
                if taken {
                    model.accepted(number, wall)
                } else {
                    model.counts.refused += 1
                }
            }
            ClientEvent::Subscribed { filter, granted } => {
                let tick = model.tick();
                if granted {
                    model.sessions[client].subscribed(filter, tick);
                }
            }
            ClientEvent::Unsubscribed { filter } => {
                let tick = model.tick();
                model.sessions[client].unsubscribed(filter, tick);
            }
            ClientEvent::Message(received) => model.received(client, &received, wall),
            ClientEvent::Broken(what) => {
                let what = format!("client {client}: {what}");
                model.violations.push(crate::model::Violation::Other(what));
            }
        }
    }

    /// Runs the broker and its clients until no packets are left and all changes are committed, or the disk is full.
    pub async fn settle(&mut self, broker: &Broker) -> Result<(), DiskFailed> {
        let mut quiet = 0;
        while quiet < 3 {
            broker.run(8).await;
            quiet += 1;
            while broker.commit()? {
                quiet = 0;
            }
            for client in 0..self.peers.len() {
                if self.handle_input(broker, client) {
                    quiet = 0;
                }
            }
            if quiet == 2 {
                broker.advance(Duration::ZERO).await;
            }
        }
        if broker.is_committed() {
            self.model.settled(broker.now().wall);
        }
        Ok(())
    }
}
