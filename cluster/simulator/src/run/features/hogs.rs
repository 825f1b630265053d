//! Clients that use up the disk budget and a quota, and the check that the backlogs stay bounded nevertheless.

use std::collections::BTreeSet;

use dunlin_codec::Qos;
use dunlin_meta::StoreId;
use dunlin_router::Partition;
use dunlin_topic::tenant;

use super::roaming::RoamingClient;
use super::workload::Workload;
use crate::checker::Retain;
use crate::client::ClientEvent;
use crate::features::{DISK_BUDGET_BYTES, TENANTS};
use crate::process::Process;
use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::{Violation, ViolationKind};

/// Topics with which a client without a tenant fills the disk budget. Their messages pile up, respectively, in sessions
/// whose clients never return, in a declared queue without a consumer, and in the stream that the tenants also use.
const NON_TENANT_TOPICS: [&str; 3] = ["$hog/abandoned", "$hog/unread", "$hog/log"];

/// Topics of the tenant that exceeds its quota: for an abandoned session, the shared queue, the shared stream, and a client
/// that hangs.
const TENANT_TOPICS: [&str; 4] = ["abandoned", "task", "log", "live"];

/// Client IDs of the abandoned sessions outside the tenants.
const ABANDONED_CLIENT_IDS: [&str; 3] = ["abandoned-0", "abandoned-1", "abandoned-2"];

/// Message number in the payload of all messages that fill the budget. No other client uses it.
const MESSAGE_NUMBER: u64 = u64::MAX;

/// Maximum disk use of a store in bytes. It is above the budget, because a store must still accept messages that other
/// nodes have already acknowledged.
const MAX_USED_BYTES: u64 = 2 * DISK_BUDGET_BYTES;

pub struct BudgetFillingClients {
    /// Each publisher with its topics.
    publishers: [(RoamingClient, Vec<&'static str>); 2],
    /// Clients that leave for good once they have subscribed.
    leaving: Vec<RoamingClient>,
    /// A client with a clean session that acknowledges nothing.
    hanging: RoamingClient,
    /// Stores of removed nodes, whose sessions are moved into other stores. Each of these can bring a full disk
    /// budget's worth of messages along, so the check allows the receiving stores that much more disk use.
    dissolved: BTreeSet<StoreId>,
}

impl BudgetFillingClients {
    pub fn new(rng: &mut Rng) -> Self {
        let of_tenant = |name| tenant::client_id(TENANTS[1], name);
        // Each publisher uses only two random topics, so that the largest backlog differs between runs. A full disk
        // budget only drops from the largest backlog, so with all topics in use, the other kinds would never be tested.
        let mut publisher = |client_id: String, topics: &[&'static str]| {
            let chosen = vec![rng.pick(topics), rng.pick(topics)];
            (RoamingClient::new(client_id, None), chosen)
        };
        let outside = |name: &str| RoamingClient::new(name.into(), Some(NON_TENANT_TOPICS[0]));
        let mut leaving = Vec::from(ABANDONED_CLIENT_IDS.map(outside));
        leaving.push(RoamingClient::new(
            of_tenant("abandoned"),
            Some("abandoned"),
        ));
        BudgetFillingClients {
            publishers: [
                publisher("hog".into(), &NON_TENANT_TOPICS),
                publisher(of_tenant("hog"), &TENANT_TOPICS),
            ],
            leaving,
            hanging: RoamingClient::with_small_receive_maximum(of_tenant("hanging"), "live"),
            dissolved: BTreeSet::new(),
        }
    }

    fn check_budgets(&mut self, world: &mut World) {
        let cluster = &world.cluster;
        self.dissolved
            .extend(world.leaving.and_then(|node| cluster.store_of(node)));
        if let Some(state) = cluster.state() {
            let stores = state.stores().map(|(store, _)| store);
            self.dissolved
                .extend(stores.filter(|store| state.preferred_owner(*store).is_none()));
        }
        let max_bytes = MAX_USED_BYTES * (1 + self.dissolved.len() as u64);
        for (node, member) in cluster.nodes.iter().enumerate() {
            let Some(process) = member.running() else {
                continue;
            };
            let used = process
                .store()
                .map_or(0, |store| store.backlog_space().used);
            if used > max_bytes {
                world
                    .violations
                    .add(ViolationKind::BudgetExceeded.because(format!(
                    "the backlogs of node {node} use {used} of {DISK_BUDGET_BYTES} bytes at {:.3?}",
                    cluster.now
                )));
            }
            for (name, _) in budget_conditions(process)
                .into_iter()
                .filter(|(_, holds)| *holds)
            {
                world.checker.counts.add(name);
            }
        }
    }
}

impl Workload for BudgetFillingClients {
    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        for client in self.leaving.iter_mut().chain([&mut self.hanging]) {
            client.reconnect(world, rng);
        }
        for (publisher, topics) in &mut self.publishers {
            publisher.reconnect(world, rng);
            if rng.one_in(24) {
                publisher.close(world);
            } else if let Some((client, now)) = publisher.connected(world)
                && client.is_idle()
            {
                for _ in 0..=rng.below(3) {
                    client.padding_bytes = rng.pick(&[1_000, 4_000, 6_000]);
                    client.publish(
                        now,
                        rng.pick(topics),
                        Qos::AtLeastOnce,
                        Retain::No,
                        MESSAGE_NUMBER,
                    );
                }
            }
        }
        self.check_budgets(world);
    }

    fn reconnect(&mut self, world: &World, rng: &mut Rng) {
        self.hanging.close(world);
        for (publisher, _) in &mut self.publishers {
            publisher.reconnect(world, rng);
        }
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        let (mut has_progress, _) = self.hanging.poll(world)?;
        if let Some((client, _)) = self.hanging.connected(world) {
            client.hang();
        }
        for (publisher, _) in &mut self.publishers {
            has_progress |= publisher.poll(world)?.0;
        }
        for mut client in std::mem::take(&mut self.leaving) {
            let (has_received, events) = client.poll(world)?;
            has_progress |= has_received;
            if events
                .iter()
                .any(|event| matches!(event, ClientEvent::Subscribed { .. }))
            {
                client.close(world);
            } else {
                self.leaving.push(client);
            }
        }
        Ok(has_progress)
    }

    fn reason_not_yet_recovered(&self, _: &World) -> Option<String> {
        let mut publishers = self.publishers.iter();
        publishers.find_map(|(publisher, _)| publisher.reason_not_yet_recovered())
    }
}

/// Returns the signs that a process has run out of disk budget or quota, such as a full queue, each as its label in the
/// run's statistics and whether it applies now.
fn budget_conditions(process: &Process) -> [(&'static str, bool); 6] {
    let router = &process.router;
    let space = process.store().map(|store| store.backlog_space());
    let is_full = space.is_some_and(|space| space.used >= space.full_threshold_bytes());
    let partitions = |owner| {
        let sessions = process.sessions();
        sessions.filter(move |session| Partition::strip_from(&session.client_id) == owner)
    };
    let tenants = router.tenants().all();
    [
        ("samples with a full disk budget", is_full),
        (
            "samples with a full disk budget and partitions",
            is_full
                && partitions("$stream.log").any(|session| &*session.client_id != "$stream.log"),
        ),
        (
            "samples with a full tenant",
            tenants.iter().any(|(_, account)| account.is_full()),
        ),
        (
            "samples with a full queue",
            partitions("$queue.unread").any(|queue| {
                router
                    .outcome_if_queue_is_full(&queue, Qos::AtLeastOnce)
                    .is_some()
            }),
        ),
        (
            "samples with a shortened stream",
            partitions("$stream.log")
                .any(|stream| router.dropped_message_count(&stream.client_id) > 0),
        ),
        (
            "samples with a shortened session",
            ABANDONED_CLIENT_IDS
                .iter()
                .any(|client_id| router.queue_drops(client_id).is_some()),
        ),
    ]
}
