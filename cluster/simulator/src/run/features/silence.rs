//! Subscribers on a node that is sometimes silent, and the checks that they get each QoS 1 message exactly once.

use std::collections::BTreeSet;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_meta::StoreId;

use super::roaming::RoamingClient;
use super::workload::Workload;
use crate::checker::Retain;
use crate::client::ClientEvent;
use crate::features::{QUEUEING_MACHINE, SILENT_MACHINE};
use crate::rng::Rng;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

const TOPIC: &str = "$silence/data";

/// Delay from which a message counts as delayed in the statistics.
const MIN_DELAY: Duration = Duration::from_secs(2);

pub struct SilentSubscribers {
    /// Has a clean session, so it never sends a message again.
    publisher: RoamingClient,
    readers: [Reader; 2],
    /// All published messages, by their numbers.
    sent: Vec<Sent>,
    /// Number of the first message on the publisher's current connection.
    first_of_connection: u64,
    /// The first store of the subscribers' machine.
    store: Option<StoreId>,
}

struct Sent {
    at: SimTime,
    /// Number of the first message on the same connection.
    first_of_connection: u64,
}

/// A subscriber, and what it has received on its current connection.
struct Reader {
    client: RoamingClient,
    qos: Qos,
    subscribed_at: Option<SimTime>,
    received: BTreeSet<u64>,
    /// Acknowledged messages that were published after SUBACK, and have not arrived.
    due: BTreeSet<u64>,
    /// Whether the session may have moved to another store, which doesn't know the numbers of the first one.
    may_have_moved: bool,
}

impl SilentSubscribers {
    pub fn new() -> Self {
        let clean = RoamingClient::clean("silence-clean".into());
        let persistent = RoamingClient::new("silence-persistent".into(), None);
        SilentSubscribers {
            publisher: RoamingClient::clean("silence-publisher".into()),
            readers: [
                Reader::new(clean, Qos::AtMostOnce),
                Reader::new(persistent, Qos::AtLeastOnce),
            ],
            sent: Vec::new(),
            first_of_connection: 0,
            store: None,
        }
    }

    fn acknowledged(&mut self, number: u64) {
        let sent_at = self.sent[number as usize].at;
        for reader in &mut self.readers {
            let is_subscribed = reader.subscribed_at.is_some_and(|at| at < sent_at);
            if is_subscribed && !reader.received.contains(&number) {
                reader.due.insert(number);
            }
        }
    }
}

impl Workload for SilentSubscribers {
    fn random_action(&mut self, world: &mut World, _: &mut Rng) {
        self.publisher.reconnect_to(world, QUEUEING_MACHINE);
        for reader in &mut self.readers {
            reader.client.reconnect_to(world, SILENT_MACHINE);
        }
        if let Some((client, now)) = self.publisher.connected(world) {
            let number = self.sent.len() as u64;
            client.publish(now, TOPIC, Qos::AtLeastOnce, Retain::No, number);
            self.sent.push(Sent {
                at: world.cluster.now,
                first_of_connection: self.first_of_connection,
            });
        }
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        let (mut has_progress, events) = self.publisher.poll(world)?;
        for event in events {
            match event {
                ClientEvent::Closed => self.first_of_connection = self.sent.len() as u64,
                ClientEvent::Acknowledged { number, accepted } if accepted => {
                    self.acknowledged(number);
                    if world.cluster.nodes[SILENT_MACHINE].is_paused {
                        world.checker.counts.add("messages accepted in a silence");
                    }
                }
                _ => {}
            }
        }
        let store = world.cluster.store_of(SILENT_MACHINE);
        self.store = self.store.or(store);
        let is_removed = store != self.store || world.leaving == Some(SILENT_MACHINE);
        for reader in &mut self.readers {
            // Only the persistent session outlives its node.
            reader.may_have_moved |= is_removed && reader.qos == Qos::AtLeastOnce;
            has_progress |= reader.poll(world, &self.sent)?;
        }
        Ok(has_progress)
    }

    fn reason_not_yet_recovered(&self, _: &World) -> Option<String> {
        let is_waiting = self.publisher.is_waiting();
        is_waiting.then(|| "silence-publisher waits for an acknowledgement".into())
    }

    fn check(&mut self, world: &World) -> Result<(), Violation> {
        for reader in &self.readers {
            for number in &reader.due {
                reader.check_missing(world, *number, &self.sent)?;
            }
        }
        Ok(())
    }
}

impl Reader {
    fn new(client: RoamingClient, qos: Qos) -> Self {
        Reader {
            client,
            qos,
            subscribed_at: None,
            received: BTreeSet::new(),
            due: BTreeSet::new(),
            may_have_moved: false,
        }
    }

    fn poll(&mut self, world: &mut World, sent: &[Sent]) -> Result<bool, Violation> {
        let (has_progress, events) = self.client.poll(world)?;
        for event in events {
            match event {
                ClientEvent::Connected { .. } => {
                    if let Some((client, now)) = self.client.connected(world) {
                        client.subscribe(now, TOPIC, self.qos);
                    }
                }
                ClientEvent::Subscribed { granted: true, .. } => {
                    self.subscribed_at = Some(world.cluster.now);
                }
                ClientEvent::Closed => {
                    self.subscribed_at = None;
                    self.received.clear();
                    self.due.clear();
                }
                ClientEvent::Message { number, .. } => self.receive(world, number, sent)?,
                _ => {}
            }
        }
        Ok(has_progress)
    }

    /// Checks that a message is new, and that no earlier message from its connection is missing.
    fn receive(&mut self, world: &mut World, number: u64, sent: &[Sent]) -> Result<(), Violation> {
        let message = &sent[number as usize];
        if !self.received.insert(number) && !self.is_excused(world, message) {
            let client_id = &self.client.client_id;
            let description = format!("{client_id} got message {number} twice on one connection");
            return Err(ViolationKind::MessageTwice.because(description));
        }
        for earlier in self.due.range(message.first_of_connection..number) {
            self.check_missing(world, *earlier, sent)?;
        }
        let is_delayed = self.due.remove(&number) && world.cluster.now > message.at + MIN_DELAY;
        if is_delayed && self.must_get(world, message) {
            world.checker.counts.add(match self.qos {
                Qos::AtMostOnce => "delayed messages checked with QoS 0",
                _ => "delayed messages checked with QoS 1",
            });
        }
        Ok(())
    }

    fn check_missing(&self, world: &World, number: u64, sent: &[Sent]) -> Result<(), Violation> {
        if !self.must_get(world, &sent[number as usize]) {
            return Ok(());
        }
        let client_id = &self.client.client_id;
        let description = format!("{client_id} stayed connected, but has missed message {number}");
        Err(ViolationKind::MessageLost.because(description))
    }

    /// Returns whether the guarantees cover the delivery of a message that is due.
    fn must_get(&self, world: &World, message: &Sent) -> bool {
        let node = &world.cluster.nodes[SILENT_MACHINE];
        let was_down = node.is_marked_down || Some(node.marked_down_at) >= self.subscribed_at;
        !was_down && !self.is_excused(world, message)
    }

    fn is_excused(&self, world: &World, message: &Sent) -> bool {
        self.may_have_moved || world.may_be_rolled_back(message.at)
    }
}
