//! A simulation run: starts a cluster, connects clients, injects faults, and repairs them.

mod accounts;
mod clients;
mod damage;
mod device;
mod drops;
mod faults;
mod features;
mod feed_clients;
mod full_disks;
mod hardware;
mod integrity;
mod mix;
mod recovery;
mod scenario;
mod stores;
mod unrecorded_retained;
mod watchers;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bug::Bug;
use crate::checker::Checker;
use crate::cluster::{Cluster, SimulatedNode};
use crate::counts::{EventCounts, EventHash};
use crate::device_log::DeviceLog;
use crate::environment::Environment;
use crate::features::Features;
use crate::feed_log::FeedLog;
use crate::panics;
use crate::process::Process;
use crate::rng::Rng;
use crate::session_stores::SessionStores;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind, Violations};
use accounts::TenantUsageChecker;
use clients::{Clients, TOPICS};
use device::Device;
use drops::Drops;
use faults::Faults;
use features::Workloads;
use feed_clients::FeedClient;
use full_disks::FullDisks;
use scenario::Scenario;
use stores::Stores;
use watchers::Watchers;
use world::{WATCHER_COUNT, World};

/// Parameters of a simulation run. Everything else is determined by the seed.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    /// Injected bug that the run should detect.
    pub bug: Option<Bug>,
    /// Bug for which the features and faults are chosen, instead of independently.
    pub suited_to: Option<Bug>,
    /// Whether to print all events of the run.
    pub verbose: bool,
}

/// Result of a simulation run.
#[derive(Debug)]
pub struct Outcome {
    pub counts: EventCounts,
    /// The first violation of each kind. Empty if the run was successful.
    pub violations: Vec<Violation>,
    /// Hash of all events, which is equal for identical runs.
    pub trace: EventHash,
}

/// Number of devices in each run.
const DEVICE_COUNT: usize = 4;

/// Time limit for the cluster to recover after all faults were repaired.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Time within which all MQTT messages must arrive after the cluster has recovered.
const SETTLE_TIME: Duration = Duration::from_secs(5);

impl Plan {
    pub fn new(seed: u64) -> Self {
        Plan {
            seed,
            bug: None,
            suited_to: None,
            verbose: false,
        }
    }

    /// Plans a run with an injected bug, and with the features and faults that reveal it.
    pub fn with_bug(seed: u64, bug: Bug) -> Self {
        Plan {
            bug: Some(bug),
            suited_to: Some(bug),
            ..Plan::new(seed)
        }
    }

    /// Runs the simulation.
    pub fn run(self) -> Outcome {
        let mut run = Run::new(self);
        if let Err(violation) = panics::catch(|| run.execute()) {
            run.world.violations.add(violation);
        }
        let mut world = run.world;
        world.trace.merge(world.cluster.network.trace());
        let recalls = world.cluster.environment.recalls.get();
        (world.checker.counts).add_many("batches recalled from readers", recalls);
        let failed_starts = world.cluster.environment.failed_starts.get();
        world
            .checker
            .counts
            .add_many("failed starts", failed_starts);
        let covered_stores = world.cluster.environment.covered_stores.get();
        let counts = &mut world.checker.counts;
        counts.add_many("stores covered from replicas", covered_stores);
        Outcome {
            counts: world.checker.counts,
            violations: world.violations.into_vec(),
            trace: world.trace,
        }
    }
}

struct Run {
    world: World,
    clients: Clients,
    devices: Vec<Device>,
    watchers: Watchers,
    feed_clients: Vec<FeedClient>,
    workloads: Workloads,
    /// Whether this is a run with fault injection. Stays `true` in the final phase, when all faults have been repaired.
    has_faults: bool,
    faults: Faults,
    stores: Stores,
    accounts: TenantUsageChecker,
}

impl Run {
    fn new(plan: Plan) -> Self {
        let mut rng = Rng::new(plan.seed);
        let scenario = match plan.suited_to {
            Some(bug) => Scenario::revealing(&mut rng, bug),
            None => Scenario::random(&mut rng, Features::of_seed(plan.seed)),
        };
        let Scenario {
            machines,
            settings,
            conditions,
            ..
        } = scenario;
        let has_faults = !scenario.mix.is_empty();
        let mut cluster = Cluster::new(
            machines,
            Environment::new(plan.seed, settings, conditions, plan.bug),
        );
        cluster.verbose = plan.verbose;
        cluster.log(|| format!("{scenario:?}"));
        let max_members = machines - usize::from(rng.one_in(3));
        let faults = Faults::new(plan.seed, scenario.mix, scenario.may_overlap);
        let mut world = World {
            cluster,
            rng,
            checker: Checker::default(),
            devices: DeviceLog::default(),
            feeds: FeedLog::default(),
            full_disks: FullDisks::default(),
            drops: Drops::default(),
            violations: Violations::default(),
            trace: EventHash::default(),
            max_members,
            watchers_subscribed_at: [SimTime::MAX; WATCHER_COUNT],
            sessions_begun_at: BTreeMap::new(),
            rolled_back_sessions: BTreeSet::new(),
            accepted_at: BTreeMap::new(),
            session_stores: SessionStores::default(),
            rollbacks: Vec::new(),
            unrecorded_retained: Vec::new(),
            leaving: None,
        };
        Run {
            devices: (0..DEVICE_COUNT)
                .map(|index| Device::new(index, &mut world))
                .collect(),
            world,
            clients: Clients::default(),
            watchers: Watchers::default(),
            feed_clients: FeedClient::all(settings.features),
            workloads: Workloads::new(plan.seed, settings.features),
            has_faults,
            faults,
            stores: Stores::default(),
            accounts: TenantUsageChecker::default(),
        }
    }

    fn execute(&mut self) -> Result<(), Violation> {
        let has_faults = self.has_faults;
        if self.world.cluster.environment.settings.features.is_restored {
            self.workloads.restore(&mut self.world);
        }
        self.world.cluster.bootstrap()?;
        self.wait_until_joined()?;
        // Faults that don't overlap need more time.
        let min_steps = if has_faults && !self.faults.may_overlap {
            100
        } else {
            20
        };
        for _ in 0..min_steps + self.world.rng.below(200) {
            let world = &mut self.world;
            self.faults.run_due_repairs(world);
            for _ in 0..world.rng.below(4) {
                self.clients.random_action(world);
            }
            (self.feed_clients.iter_mut()).for_each(|it| it.random_action(world));
            self.watchers.reconnect(world);
            if self.watchers.are_subscribed() {
                self.devices
                    .iter_mut()
                    .for_each(|device| device.random_action(world));
            }
            if world.max_members < world.cluster.machines.len() && world.rng.one_in(50) {
                world.checker.counts.add("late joins");
                world.max_members += 1;
            }
            world.join_machines();
            self.faults.maybe_back_up_data_directory(world);
            if self.faults.may_inject(world) && world.rng.one_in(12) {
                self.faults.inject(world);
            }
            self.workloads.random_action(world);
            let millis = world.rng.pick(&[0, 1, 5, 50, 300, 1_000]);
            self.run_for(Duration::from_millis(millis))?;
        }
        self.recover()?;
        stores::check_transfers(&mut self.world);
        let world = &mut self.world;
        world.devices.check(
            WATCHER_COUNT,
            &world.cluster.incidents,
            &mut world.violations,
        );
        self.world.checker.check(!has_faults)?;
        self.world
            .checker
            .check_shared(&self.world.cluster.incidents, !has_faults)?;
        self.workloads.check(&self.world)?;
        self.fetch_retained()?;
        self.check_retained()?;
        self.check_feeds()?;
        self.check_copies()?;
        self.check_accounts()
    }

    /// Checks that the accounts of all tenants are exact once no message or session is on its way.
    fn check_accounts(&mut self) -> Result<(), Violation> {
        let end = self.world.cluster.now + SETTLE_TIME;
        while let Err(violation) = accounts::check_all(&self.world.cluster) {
            if self.world.cluster.now > end {
                return Err(violation);
            }
            self.run_for(Duration::from_millis(370))?;
        }
        Ok(())
    }

    /// Checks that all current copies of all logs are intact, or become so without help.
    fn check_copies(&mut self) -> Result<(), Violation> {
        let end = self.world.cluster.now + RECOVERY_TIMEOUT;
        for log in integrity::all_logs(&self.world.cluster) {
            while let Err(problem) = integrity::check(&self.world.cluster, log) {
                if self.world.cluster.now > end {
                    return Err(ViolationKind::NotRepaired.because(problem));
                }
                self.run_for(Duration::from_millis(370))?;
            }
        }
        Ok(())
    }

    /// Checks the queue and the stream. Their consumers get time for the jobs that have piled up during the faults.
    fn check_feeds(&mut self) -> Result<(), Violation> {
        if self.feed_clients.is_empty() {
            return Ok(());
        }
        let end = self.world.cluster.now + RECOVERY_TIMEOUT;
        loop {
            let world = &mut self.world;
            (self.feed_clients.iter_mut()).for_each(|it| it.reconnect(world));
            let node = world.random_ready_machine();
            let process = node.and_then(|it| world.cluster.nodes[it].running());
            let inspection = process.map(Process::inspect_queue);
            self.run_for(SETTLE_TIME)?;
            let World { feeds, checker, .. } = &mut self.world;
            let result = match inspection.and_then(|it| it.take()) {
                Some(report) => (feeds.check_queue(&report, self.has_faults))
                    .and_then(|()| feeds.check_stream())
                    .map(|()| {
                        (checker.counts).add_many("dead letters", report.dead_letters.len() as u64)
                    }),
                None => Err(ViolationKind::NotRecovered.because("the queue does not answer")),
            };
            if result.is_ok() || self.world.cluster.now > end {
                return result;
            }
        }
    }

    /// Lets all nodes that lack retained messages fetch those of the checked topics, as they would for a subscriber.
    fn fetch_retained(&mut self) -> Result<(), Violation> {
        let end = self.world.cluster.now + RECOVERY_TIMEOUT;
        loop {
            let mut missing = 0;
            for process in self
                .world
                .cluster
                .nodes
                .iter()
                .filter_map(SimulatedNode::running)
            {
                if process.serves_retained() {
                    missing += TOPICS
                        .iter()
                        .filter(|topic| !process.has_fetched(topic))
                        .count();
                }
            }
            if missing == 0 {
                return Ok(());
            }
            if self.world.cluster.now > end {
                return Err(ViolationKind::RetainedWrong.because("a fetch does not end"));
            }
            self.run_for(Duration::from_millis(370))?;
        }
    }

    /// Checks that all nodes have the same retained messages, and that these are the newest.
    fn check_retained(&self) -> Result<(), Violation> {
        let nodes = self
            .world
            .cluster
            .nodes
            .iter()
            .filter_map(SimulatedNode::running);
        let nodes = nodes.filter(|process| process.serves_retained());
        for topic in TOPICS {
            let mut values = nodes.clone().map(|process| process.retained(topic));
            let first = values.next().flatten();
            if let Some(other) = values.find(|value| *value != first) {
                return Err(ViolationKind::RetainedWrong.because(format!(
                    "nodes retain different messages for {topic}: {first:?} and {other:?}"
                )));
            }
            self.world.checker.check_retained(topic, first)?;
        }
        Ok(())
    }

    /// Checks that no node retains an outdated will. Nodes may lack the newest retained message during faults.
    fn check_retained_wills(&mut self) {
        let world = &mut self.world;
        for process in world
            .cluster
            .nodes
            .iter()
            .filter_map(SimulatedNode::running)
        {
            if process.serves_retained() && process.router.may_lack_retained() {
                world
                    .checker
                    .counts
                    .add("samples with retained messages on demand");
            }
        }
        if !world.cluster.is_healthy() {
            return;
        }
        for (node, member) in world.cluster.nodes.iter().enumerate() {
            for device in &self.devices {
                if let Some(process) = member.running().filter(|it| it.serves_retained())
                    && process.has_fetched(&device.status_topic)
                    && let Some(number) = process.retained(&device.status_topic)
                    && let Err(violation) = world.devices.check_retained(node, number)
                {
                    world.violations.add(violation);
                }
            }
        }
    }

    /// Waits until all nodes have joined the cluster. Clients already connect in the meantime.
    fn wait_until_joined(&mut self) -> Result<(), Violation> {
        let mut end = self.world.cluster.now + RECOVERY_TIMEOUT;
        while !self.world.all_ready() {
            let world = &mut self.world;
            // Injected crashes may delay the start of nodes, so the time limit starts again after their repair.
            if self.faults.are_active() {
                end = world.cluster.now + RECOVERY_TIMEOUT;
            }
            if world.cluster.now > end {
                return Err(ViolationKind::NotRecovered
                    .because("joining nodes are not ready after a minute"));
            }
            self.faults.run_due_repairs(world);
            world.join_machines();
            self.clients.random_action(world);
            self.workloads.act_while_joining(world);
            (self.feed_clients.iter_mut()).for_each(|it| it.random_action(world));
            self.run_for(Duration::from_millis(200))?;
        }
        Ok(())
    }

    /// Runs nodes and clients for the given time.
    fn run_for(&mut self, duration: Duration) -> Result<(), Violation> {
        let end = self.world.cluster.now + duration;
        loop {
            // This precedes the step, in which a node that a fault has just ended may already start again.
            self.world.observe_unrecorded_retained();
            let has_advanced = self.world.cluster.step(end)?;
            self.world.observe_drops();
            self.world.observe_wills();
            self.faults
                .maybe_break_link_between_batch_confirmations(&mut self.world);
            self.faults.inject_during_store_moves(&mut self.world);
            let mut has_progress = self.watchers.poll(&mut self.world)?;
            for device in &mut self.devices {
                has_progress |= device.poll(&mut self.world)?;
            }
            for client in &mut self.feed_clients {
                has_progress |= client.poll(&mut self.world, self.has_faults)?;
            }
            has_progress |= self.workloads.poll(&mut self.world)?;
            has_progress |= self.clients.poll(&mut self.world, &mut self.faults)?;
            if !has_advanced && !has_progress {
                return self.check_invariants();
            }
        }
    }

    /// Checks the delivery guarantees that must hold at any time, even during faults.
    fn check_invariants(&mut self) -> Result<(), Violation> {
        let world = &mut self.world;
        world.locate_sessions();
        let nodes = world.cluster.regular_nodes();
        let members = nodes[..world.max_members].iter();
        let nodes_down = members
            .filter(|it| it.running().is_none_or(Process::is_store_copier_process))
            .count();
        // In a cluster of up to three nodes, a single remaining node has no majority and doesn't serve clients.
        if world.max_members > 3 && nodes_down * 2 >= world.max_members {
            world.checker.record_half_of_nodes_down();
        }
        let refused = world.clients_that_may_be_refused();
        world
            .devices
            .record_refusable(&world.clients_with_full_budget());
        world.checker.disk_full(&refused);
        world.feeds.disk_full(&refused);
        let machines = nodes
            .iter()
            .zip(&world.cluster.machines)
            .map(|(node, machine)| {
                if node.is_running() {
                    machine.healthy_since
                } else {
                    SimTime::MAX
                }
            });
        // While a node doesn't respond, other nodes queue acknowledged messages for it. Only messages since the last
        // fault must arrive in time.
        let since = machines.max().max(Some(world.cluster.connected_since));
        let since = since.unwrap_or(SimTime::MAX);
        self.clients.check_delivery(world, since)?;
        world
            .checker
            .finish_delivery_check(since, world.cluster.now);
        self.clients.check_owners(world)?;
        if let Err(violation) = world.full_disks.check_reports(&world.cluster) {
            world.violations.add(violation);
        }
        self.faults.damage.observe(world);
        self.stores.check(world);
        self.accounts.check_usage_counters_if_due(world);
        self.clients.forget_closed(world);
        self.check_retained_wills();
        Ok(())
    }
}
