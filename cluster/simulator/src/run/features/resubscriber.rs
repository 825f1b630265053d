//! A client that subscribes again while its node catches up after a silence, and must end with the newest retained message.

use std::time::Duration;

use dunlin_codec::Qos;

use super::roaming::RoamingClient;
use super::workload::Workload;
use crate::checker::Retain;
use crate::client::ClientEvent;
use crate::features::{QUEUEING_MACHINE, SILENT_MACHINE};
use crate::rng::Rng;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

const TOPIC: &str = "$silence/state";
const SUBSCRIBER: &str = "state-subscriber";

/// Time in which the publisher's node learns that the topic has no subscriber.
const ROUTE_REMOVAL_TIME: Duration = Duration::from_millis(500);

pub struct Resubscriber {
    publisher: RoamingClient,
    /// Has a persistent session, because the route to a clean one would outlast the catch-up.
    subscriber: RoamingClient,
    stage: Stage,
    /// Number of the newest published message.
    newest: u64,
    /// When the first message of this round was published.
    began_at: SimTime,
    last_received: Option<u64>,
}

/// The stages of one round. Each lasts at least until both clients have all acknowledgements.
#[derive(Clone, Copy)]
enum Stage {
    Start,
    Subscribed,
    Silent,
    FirstRetained,
    Unsubscribed(SimTime),
    SecondRetained,
    SubscribedAgain,
    CaughtUp(SimTime),
}

impl Resubscriber {
    pub fn new() -> Self {
        Resubscriber {
            publisher: RoamingClient::clean("state-publisher".into()),
            subscriber: RoamingClient::new(SUBSCRIBER.into(), None),
            stage: Stage::Start,
            newest: 0,
            began_at: SimTime::ZERO,
            last_received: None,
        }
    }

    /// Takes the next step of the round if it is due, and returns the new stage.
    fn advance(&mut self, world: &mut World) -> Option<Stage> {
        let (publisher, publisher_now) = self.publisher.connected(world)?;
        let (subscriber, subscriber_now) = self.subscriber.connected(world)?;
        if !publisher.is_idle() || !subscriber.is_idle() {
            return None;
        }
        let now = world.cluster.now;
        let node = &world.cluster.nodes[SILENT_MACHINE];
        let mut retain_next = || {
            self.newest += 1;
            let qos = Qos::AtLeastOnce;
            publisher.publish(publisher_now, TOPIC, qos, Retain::Set, self.newest);
        };
        Some(match self.stage {
            Stage::Start if node.running()?.has_persistent_session(SUBSCRIBER) => {
                subscriber.subscribe(subscriber_now, TOPIC, Qos::AtLeastOnce);
                Stage::Subscribed
            }
            Stage::Subscribed if node.is_paused => Stage::Silent,
            Stage::Silent if !node.is_paused => {
                retain_next();
                self.began_at = now;
                Stage::FirstRetained
            }
            Stage::FirstRetained => {
                subscriber.unsubscribe(subscriber_now, TOPIC);
                Stage::Unsubscribed(now)
            }
            Stage::Unsubscribed(at) if now >= at + ROUTE_REMOVAL_TIME => {
                retain_next();
                Stage::SecondRetained
            }
            Stage::SecondRetained => {
                subscriber.subscribe(subscriber_now, TOPIC, Qos::AtLeastOnce);
                if self.last_received != Some(self.newest - 1) {
                    world.checker.counts.add("subscriptions during a catch-up");
                }
                Stage::SubscribedAgain
            }
            Stage::SubscribedAgain if !has_queued_messages(world)? => Stage::CaughtUp(now),
            Stage::CaughtUp(at) if now > world.cluster.incidents.settled_after(at) => {
                self.check_newest(world);
                Stage::Start
            }
            _ => return None,
        })
    }

    fn check_newest(&self, world: &mut World) {
        if world.may_be_rolled_back(self.began_at) {
            return;
        }
        let counts = &mut world.checker.counts;
        counts.add("retained messages checked after a silence");
        let last = self.last_received;
        let newest = self.newest;
        if last != Some(newest) {
            let reason = format!("{SUBSCRIBER} ends with {last:?}, but {TOPIC} retains {newest}");
            let violation = ViolationKind::RetainedWrong.because(reason);
            world.violations.add(violation);
        }
    }
}

impl Workload for Resubscriber {
    fn random_action(&mut self, world: &mut World, _: &mut Rng) {
        self.publisher.reconnect_to(world, QUEUEING_MACHINE);
        self.subscriber.reconnect_to(world, SILENT_MACHINE);
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        let (has_published, of_publisher) = self.publisher.poll(world)?;
        let (has_received, of_subscriber) = self.subscriber.poll(world)?;
        for event in of_publisher.into_iter().chain(of_subscriber) {
            match event {
                ClientEvent::Closed
                | ClientEvent::Acknowledged {
                    accepted: false, ..
                }
                | ClientEvent::Subscribed { granted: false, .. } => self.stage = Stage::Start,
                // A message of an abandoned round may come late, from the store of a removed node.
                ClientEvent::Message { number, .. } if number + 1 >= self.newest => {
                    self.last_received = Some(number);
                }
                _ => {}
            }
        }
        // A removal moves sessions and queues to other stores.
        let next = if world.leaving.is_some() {
            self.stage = Stage::Start;
            None
        } else {
            self.advance(world)
        };
        self.stage = next.unwrap_or(self.stage);
        Ok(has_published || has_received || next.is_some())
    }

    fn reason_not_yet_recovered(&self, _: &World) -> Option<String> {
        let is_waiting = self.publisher.is_waiting() || self.subscriber.is_waiting();
        is_waiting.then(|| format!("a client of {TOPIC} waits for an acknowledgement"))
    }
}

/// Returns whether the publisher's node has messages for the subscriber's node, or `None` if one of them is missing.
fn has_queued_messages(world: &World) -> Option<bool> {
    let store = world.cluster.store_of(SILENT_MACHINE)?;
    let process = world.cluster.nodes[QUEUEING_MACHINE].running()?;
    Some(process.router.has_messages_for(store.get()))
}
