//! A tenant within its quota, whose messages wait in a shared queue and a shared stream until the end of the run.

use std::collections::BTreeSet;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_router::is_feed_client_id;
use dunlin_topic::tenant;

use super::roaming::RoamingClient;
use super::workload::Workload;
use crate::checker::Retain;
use crate::client::ClientEvent;
use crate::features::TENANTS;
use crate::rng::Rng;
use crate::run::world::World;
use crate::session_stores::{Loss, Rollback};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

/// Maximum number of published tasks. With their padding, the copies in the queue and the stream together use less than
/// half of the quota.
const MAX_TASKS: usize = 60;
const PADDING_BYTES: usize = 200;

/// Time after the last fault for which the run waits for missing tasks.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(45);

pub struct TenantWithinQuota {
    publisher: RoamingClient,
    /// A worker and a reader, each with the numbers of the tasks that it has got.
    consumers: [(RoamingClient, BTreeSet<u64>); 2],
    /// All published tasks, by their number.
    tasks: Vec<Task>,
    /// Number of the run's rollbacks that `tasks` reflects.
    rollbacks: usize,
    /// Time at which the consumers have begun to connect.
    consuming_since: Option<SimTime>,
}

#[derive(Default)]
struct Task {
    acknowledged_at: Option<SimTime>,
    /// Whether the promotion of an outdated replica may have lost the task.
    is_rolled_back: bool,
}

impl TenantWithinQuota {
    pub fn new() -> Self {
        let client = |name, filter| RoamingClient::new(tenant::client_id(TENANTS[0], name), filter);
        let consumers = [
            client("worker", Some("$queue/tasks")),
            client("reader", Some("$stream/log@earliest")),
        ];
        TenantWithinQuota {
            publisher: client("publisher", None),
            consumers: consumers.map(|client| (client, BTreeSet::new())),
            tasks: Vec::new(),
            rollbacks: 0,
            consuming_since: None,
        }
    }

    fn roll_back(&mut self, rollback: &Rollback) {
        let is_involved =
            |client_id: &str| is_feed_client_id(client_id) || client_id == self.publisher.client_id;
        if rollback.loss == Loss::Changes
            && rollback
                .clients
                .iter()
                .any(|client_id| is_involved(client_id))
        {
            for task in &mut self.tasks {
                task.is_rolled_back |= task.acknowledged_at.is_none_or(|at| at >= rollback.since);
            }
        }
    }

    /// Describes the first test message (task) that the broker has acknowledged to the publisher but that one of the
    /// consumers has not received. Returns `None` if no message is missing.
    fn describe_missing_task(&self) -> Option<String> {
        let numbered = (0_u64..).zip(&self.tasks);
        let mut promised =
            numbered.filter(|(_, task)| task.acknowledged_at.is_some() && !task.is_rolled_back);
        promised.find_map(|(number, _)| {
            let (consumer, _) = self
                .consumers
                .iter()
                .find(|(_, got)| !got.contains(&number))?;
            Some(format!(
                "{} did not get the acknowledged task {number}",
                consumer.client_id
            ))
        })
    }
}

impl Workload for TenantWithinQuota {
    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        self.publisher.reconnect(world, rng);
        if rng.one_in(24) {
            self.publisher.close(world);
        } else if rng.one_in(3)
            && self.tasks.len() < MAX_TASKS
            && let Some((client, now)) = self.publisher.connected(world)
        {
            let number = self.tasks.len() as u64;
            self.tasks.push(Task::default());
            client.padding_bytes = PADDING_BYTES;
            client.publish(now, "task", Qos::AtLeastOnce, Retain::No, number);
            world.cluster.log(|| format!("task {number} published"));
        }
    }

    fn reconnect(&mut self, world: &World, rng: &mut Rng) {
        self.consuming_since.get_or_insert(world.cluster.now);
        self.publisher.reconnect(world, rng);
        for (consumer, _) in &mut self.consumers {
            consumer.reconnect(world, rng);
        }
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        for rollback in &world.rollbacks[self.rollbacks..] {
            self.roll_back(rollback);
        }
        self.rollbacks = world.rollbacks.len();
        let (mut has_progress, events) = self.publisher.poll(world)?;
        for event in events {
            match event {
                ClientEvent::Acknowledged { number, accepted } if accepted => {
                    self.tasks[number as usize].acknowledged_at = Some(world.cluster.now);
                }
                ClientEvent::Acknowledged { .. } => {
                    world.checker.counts.add("tasks refused within a quota")
                }
                _ => {}
            }
        }
        for (consumer, got) in &mut self.consumers {
            let (has_received, events) = consumer.poll(world)?;
            has_progress |= has_received;
            for event in events {
                let (ClientEvent::Job { number, .. } | ClientEvent::Replayed { number, .. }) =
                    event
                else {
                    continue;
                };
                if number >= self.tasks.len() as u64 {
                    let description =
                        format!("{} got the foreign message {number}", consumer.client_id);
                    return Err(ViolationKind::TenantsMixed.because(description));
                }
                got.insert(number);
                world.checker.counts.add("tasks delivered within a quota");
                if let ClientEvent::Job { ack, .. } = event
                    && let Some((client, _)) = consumer.connected(world)
                {
                    client.acknowledge(ack, ReasonCode::Success);
                }
            }
        }
        Ok(has_progress)
    }

    fn reason_not_yet_recovered(&self, world: &World) -> Option<String> {
        let consumers = self.consumers.iter().map(|(consumer, _)| consumer);
        let mut clients = consumers.chain([&self.publisher]);
        let may_wait =
            (self.consuming_since).is_none_or(|since| world.cluster.now < since + DELIVERY_TIMEOUT);
        let problem = clients.find_map(RoamingClient::reason_not_yet_recovered);
        problem.or_else(|| self.describe_missing_task().filter(|_| may_wait))
    }

    fn check(&mut self, _: &World) -> Result<(), Violation> {
        match self.describe_missing_task() {
            Some(description) => Err(ViolationKind::MessageLost.because(description)),
            None => Ok(()),
        }
    }
}
