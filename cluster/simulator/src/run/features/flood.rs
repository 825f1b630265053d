//! Publishers that are faster than the link to another node, and the checks that they wait and delay nobody else.

use std::time::Duration;

use dunlin_codec::Qos;

use super::roaming::RoamingClient;
use super::workload::Workload;
use crate::checker::Retain;
use crate::client::ClientEvent;
use crate::features::SLOW_LINK_BYTES_PER_SECOND;
use crate::incidents::MachineIndex;
use crate::rng::Rng;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

const TOPIC: &str = "$flood/data";
const PUBLISHER_MACHINE: MachineIndex = 0;
const SUBSCRIBER_MACHINE: MachineIndex = 1;

/// Shape of one flood, which has 2.5 MB.
const PUBLISHERS: usize = 8;
const MESSAGES_PER_PUBLISHER: u64 = 20;
const MESSAGE_BYTES: usize = 16_000;
/// Maximum number of floods in a run, which keeps its stores small.
const MAX_FLOODS: u32 = 3;

/// Maximum bytes of batches on one link: its window, a round of turns, and the batches that threads are collecting.
const MAX_LINK_BYTES: usize = 1 << 20;
/// Interval between the bystander's messages during a flood.
const BYSTANDER_INTERVAL: Duration = Duration::from_millis(50);
/// Time after a fault in which the bounds aren't checked. Closing connections don't wait, and queues must drain first.
const SETTLE_TIME: Duration = Duration::from_secs(10);

pub struct Flood {
    publishers: Vec<RoamingClient>,
    bystander: RoamingClient,
    subscriber: RoamingClient,
    floods: u32,
    bystander_sent_at: SimTime,
}

impl Flood {
    pub fn new() -> Self {
        let publisher = |number| RoamingClient::clean(format!("flood-{number}"));
        Flood {
            publishers: (0..PUBLISHERS).map(publisher).collect(),
            bystander: RoamingClient::clean("flood-bystander".into()),
            subscriber: RoamingClient::with_small_receive_maximum("flood-sink".into(), TOPIC),
            floods: 0,
            bystander_sent_at: SimTime::ZERO,
        }
    }

    fn is_active(&self) -> bool {
        self.publishers.iter().any(RoamingClient::is_waiting)
    }

    /// Lets the bystander publish if its next message is due. Returns whether it has.
    fn publish_as_bystander(&mut self, world: &World) -> bool {
        if world.cluster.now >= self.bystander_sent_at + BYSTANDER_INTERVAL
            && let Some((client, now)) = self.bystander.connected(world)
            && client.is_idle()
        {
            client.publish(now, TOPIC, Qos::AtLeastOnce, Retain::No, 0);
            self.bystander_sent_at = world.cluster.now;
            return true;
        }
        false
    }

    /// Checks the delay of the bystander's message, which has just been acknowledged.
    fn check_delay(&self, world: &mut World) {
        if !is_undisturbed_since(world, self.bystander_sent_at) {
            return;
        }
        world.checker.counts.add("messages that passed a flood");
        let now = world.cluster.now;
        let delay = now - self.bystander_sent_at;
        let transfer = Duration::from_secs(MAX_LINK_BYTES as u64) / SLOW_LINK_BYTES_PER_SECOND;
        if delay > transfer + 4 * world.cluster.network.max_round_trip() {
            let reason = format!("a flood has delayed a bystander by {delay:.3?} at {now:.3?}");
            world
                .violations
                .add(ViolationKind::Overloaded.because(reason));
        }
    }
}

impl Workload for Flood {
    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        self.subscriber.reconnect_to(world, SUBSCRIBER_MACHINE);
        for client in self.publishers.iter_mut().chain([&mut self.bystander]) {
            client.reconnect_to(world, PUBLISHER_MACHINE);
        }
        if self.floods == MAX_FLOODS || self.is_active() || !rng.one_in(40) {
            return;
        }
        self.floods += 1;
        for publisher in &mut self.publishers {
            let Some((client, now)) = publisher.connected(world) else {
                continue;
            };
            client.padding_bytes = MESSAGE_BYTES;
            for number in 0..MESSAGES_PER_PUBLISHER {
                client.publish(now, TOPIC, Qos::AtLeastOnce, Retain::No, number);
            }
        }
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        let (mut has_progress, events) = self.bystander.poll(world)?;
        let is_ack = |event: &ClientEvent| matches!(event, ClientEvent::Acknowledged { .. });
        if events.iter().any(is_ack) {
            self.check_delay(world);
        }
        for client in self.publishers.iter_mut().chain([&mut self.subscriber]) {
            has_progress |= client.poll(world)?.0;
        }
        if self.is_active() {
            has_progress |= self.publish_as_bystander(world);
            check_link_bytes(world);
        }
        Ok(has_progress)
    }

    fn reason_not_yet_recovered(&self, _: &World) -> Option<String> {
        let is_waiting = self.is_active() || self.bystander.is_waiting();
        is_waiting.then(|| "a publisher of the flood waits for an acknowledgement".into())
    }
}

fn check_link_bytes(world: &mut World) {
    let now = world.cluster.now;
    let bytes = world.cluster.network.max_batch_bytes_in_flight();
    if bytes > MAX_LINK_BYTES && is_undisturbed_since(world, now) {
        let reason = format!("a node has sent {bytes} unconfirmed bytes to another at {now:.3?}");
        world
            .violations
            .add(ViolationKind::Overloaded.because(reason));
    }
}

/// Returns whether no node has had a fault, and no link has refused a frame, since shortly before `since`.
fn is_undisturbed_since(world: &World, since: SimTime) -> bool {
    let cluster = &world.cluster;
    let from = since.saturating_sub(SETTLE_TIME);
    cluster.incidents.during(from, cluster.now).next().is_none()
        && cluster.network.congested_at().is_none_or(|at| at < from)
}
