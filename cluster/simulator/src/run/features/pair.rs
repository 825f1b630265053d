//! A publisher, and a subscriber that is often offline and must get exactly the messages of this publisher.

use std::collections::BTreeSet;

use dunlin_codec::Qos;
use dunlin_topic::tenant;

use super::roaming::RoamingClient;
use super::workload::Workload;
use crate::checker::{Checker, Retain, SessionIndex};
use crate::client::ClientEvent;
use crate::features::TENANTS;
use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::{Violation, ViolationKind};

const PUBLISHER: SessionIndex = 0;
const SUBSCRIBER: SessionIndex = 1;

/// Size of the range of message numbers that each tenant has. Clients outside the tenants use the first range.
const MESSAGE_NUMBERS_PER_TENANT: u64 = 1_000_000;

pub struct PublisherSubscriberPair {
    publisher: RoamingClient,
    pub subscriber: RoamingClient,
    topic: &'static str,
    first_number: u64,
    checker: Checker,
    /// Number of the run's rollbacks that have been applied to `checker`.
    rollbacks: usize,
    /// Number of the run's reports of drops that have been applied to `checker`.
    drops: usize,
}

impl PublisherSubscriberPair {
    pub fn new([publisher, subscriber]: [String; 2], topic: &'static str) -> Self {
        let mut checker = Checker::default();
        checker.connected(&publisher, true);
        checker.connected(&subscriber, true);
        PublisherSubscriberPair {
            publisher: RoamingClient::new(publisher, None),
            subscriber: RoamingClient::new(subscriber, Some(topic)),
            topic,
            first_number: 0,
            checker,
            rollbacks: 0,
            drops: 0,
        }
    }

    /// Creates the clients of a tenant. Their client IDs and topic are also used by other tenants, and outside the tenants.
    pub fn of_tenant(index: usize) -> Self {
        let client_ids = ["client-1", "device-0"].map(|id| tenant::client_id(TENANTS[index], id));
        PublisherSubscriberPair {
            first_number: (index as u64 + 1) * MESSAGE_NUMBERS_PER_TENANT,
            ..PublisherSubscriberPair::new(client_ids, "a")
        }
    }

    /// Returns the numbers of the acknowledged messages that the subscriber must still get.
    pub fn undelivered(&self) -> BTreeSet<u64> {
        let numbers = self.checker.undelivered(SUBSCRIBER);
        numbers.map(|number| self.first_number + number).collect()
    }

    fn publish(&mut self, world: &World, rng: &mut Rng) {
        if let Some((client, now)) = self.publisher.connected(world) {
            let qos = rng.pick(&[Qos::AtLeastOnce, Qos::ExactlyOnce]);
            let retain = rng.pick(&[Retain::No, Retain::No, Retain::Set]);
            let sent_at = world.cluster.now;
            let number = self.first_number
                + self
                    .checker
                    .record_publish(PUBLISHER, self.topic, qos, retain, sent_at);
            client.publish(now, self.topic, qos, retain, number);
            let client_id = &self.publisher.client_id;
            world
                .cluster
                .log(|| format!("{client_id} publishes {number} {qos:?}, retained: {retain:?}"));
        }
    }

    fn handle_event(
        &mut self,
        world: &mut World,
        session: SessionIndex,
        event: &ClientEvent,
    ) -> Result<(), Violation> {
        let now = world.cluster.now;
        match *event {
            ClientEvent::Closed => self.checker.record_connection_lost(session),
            ClientEvent::Subscribed { filter, granted }
                if granted && !self.checker.subscribes_to(session, filter) =>
            {
                self.checker.subscribing(session, filter, Qos::ExactlyOnce);
                self.checker.subscribed(session, filter, now);
            }
            ClientEvent::Acknowledged { number, accepted } if accepted => {
                self.checker.acknowledged(number - self.first_number, now);
            }
            ClientEvent::Message {
                number,
                qos,
                retained,
            } => {
                if session != SUBSCRIBER
                    || number / MESSAGE_NUMBERS_PER_TENANT
                        != self.first_number / MESSAGE_NUMBERS_PER_TENANT
                {
                    let description =
                        format!("session {session} received the foreign message {number}");
                    return Err(ViolationKind::TenantsMixed.because(description));
                }
                if self.first_number > 0 {
                    world
                        .checker
                        .counts
                        .add("messages delivered within tenants");
                }
                self.checker
                    .received(session, number - self.first_number, qos, retained, now)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds the name of the subscriber to a violation, because sessions and messages are numbered for each pair.
    fn add_subscriber_name(&self, Violation { kind, description }: Violation) -> Violation {
        kind.because(format!("{}: {description}", self.subscriber.client_id))
    }
}

impl Workload for PublisherSubscriberPair {
    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        self.publisher.reconnect(world, rng);
        match rng.below(24) {
            0..8 => self.publish(world, rng),
            8 => {
                self.publisher.close(world);
                self.checker.record_connection_lost(PUBLISHER);
            }
            9..12 => self.subscriber.close(world),
            12..15 => self.subscriber.reconnect(world, rng),
            _ => {}
        }
        self.checker.disk_full(&world.clients_that_may_be_refused());
    }

    fn reconnect(&mut self, world: &World, rng: &mut Rng) {
        self.publisher.reconnect(world, rng);
        self.subscriber.reconnect(world, rng);
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        for rollback in &world.rollbacks[self.rollbacks..] {
            self.checker.roll_back(rollback);
        }
        self.rollbacks = world.rollbacks.len();
        for (_, recipient) in &world.drops.reports[self.drops..] {
            // A tenant within its quota loses nothing.
            if tenant::of(recipient) != Some(TENANTS[0]) {
                self.checker.record_drop(recipient);
            }
        }
        self.drops = world.drops.reports.len();
        let (has_published, of_publisher) = self.publisher.poll(world)?;
        let (has_received, of_subscriber) = self.subscriber.poll(world)?;
        for (session, events) in [(PUBLISHER, of_publisher), (SUBSCRIBER, of_subscriber)] {
            for event in &events {
                let result = self.handle_event(world, session, event);
                result.map_err(|violation| self.add_subscriber_name(violation))?;
            }
        }
        Ok(has_published || has_received)
    }

    fn reason_not_yet_recovered(&self, _: &World) -> Option<String> {
        let problem = self.publisher.reason_not_yet_recovered();
        problem.or_else(|| self.subscriber.reason_not_yet_recovered())
    }

    fn check(&mut self, _: &World) -> Result<(), Violation> {
        let result = self.checker.check(false);
        result.map_err(|violation| self.add_subscriber_name(violation))
    }
}
