//! An operator who deploys plugins, and sometimes one that a stopped node cannot start with.
//!
//! A deployment has the steps of the admin API: upload to one node, check on all reachable nodes, and commit.

use std::convert::Infallible;
use std::task::Poll;
use std::time::Duration;

use dunlin_catalog::Catalog;
use dunlin_meta::StoreId;
use dunlin_reconciler::files_lack_majority;

use super::workload::Workload;
use crate::incidents::{MachineIndex, NodeIndex};
use crate::plugin::Plugin;
use crate::process::Response;
use crate::rng::Rng;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

/// Time after which the operator gives up waiting for the checks of the nodes.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Deployments {
    /// Number of the newest plugin.
    newest: u64,
    /// Number of each acknowledged plugin, with its version of the catalog. Oldest first.
    acknowledged: Vec<(u64, u64)>,
    running: Option<Deployment>,
    conflict: Option<Conflict>,
}

struct Deployment {
    plugin: Plugin,
    via: MachineIndex,
    step: Step,
}

enum Step {
    /// The checks that have no result yet, and their deadline.
    Checking(Vec<Response<bool>>, SimTime),
    /// The response is the new version of the catalog.
    Committing(Response<Option<u64>>),
}

/// A deployed plugin that the configuration of one node forbids.
struct Conflict {
    machine: MachineIndex,
    /// Time from which the operator resolves the conflict.
    resolve_at: SimTime,
    /// Failover that has to last, until it has a fault or the operator begins to resolve the conflict.
    failover: Option<Failover>,
}

struct Failover {
    store: StoreId,
    instance: NodeIndex,
    /// Whether the node that cannot start has caught up with the instance.
    was_follower: bool,
}

impl Deployments {
    /// Uploads a new plugin to a random node, and has all nodes that it reaches check it.
    fn begin(&mut self, world: &mut World, rng: &mut Rng) {
        let Some(via) = world.random_ready_machine() else {
            return;
        };
        let cluster = &world.cluster;
        self.newest += 1;
        let plugin = Plugin::random(self.newest, cluster.now, rng);
        let settings = plugin.settings();
        cluster.machines[via]
            .machine
            .data
            .borrow_mut()
            .add_upload(plugin.file());
        let own = &cluster.nodes[via];
        let (Some(process), Some(state)) = (own.running(), cluster.state()) else {
            return;
        };
        let members = state
            .members()
            .filter(|member| state.failover_parent(member.node.id).is_none());
        let nodes = cluster.regular_nodes().iter();
        let linked = nodes
            .filter(|node| node.id() == own.id() || cluster.network.is_linked(own.id(), node.id()));
        let reachable: Vec<_> = linked
            .filter_map(|node| node.running())
            .filter(|process| process.is_listening())
            .collect();
        let current = process.catalog().settings.wanted();
        if files_lack_majority(&current, &settings, reachable.len(), members.count()) {
            return world.checker.counts.add("deployments without a majority");
        }
        cluster.log(|| format!("operator deploys {plugin:?} through node {via}"));
        let checks = reachable
            .iter()
            .map(|process| process.check_settings(settings.clone()));
        let step = Step::Checking(checks.collect(), cluster.now + CHECK_TIMEOUT);
        self.running = Some(Deployment { plugin, via, step });
    }

    /// Continues a deployment. Returns it unless it has ended.
    fn advance(
        &mut self,
        mut deployment: Deployment,
        world: &mut World,
        rng: &mut Rng,
    ) -> Option<Deployment> {
        let plugin = deployment.plugin;
        match &mut deployment.step {
            Step::Checking(checks, deadline) => {
                let mut has_failed = world.cluster.now > *deadline;
                checks.retain(|check| {
                    let Poll::Ready(is_valid) = check.poll() else {
                        return true;
                    };
                    has_failed |= is_valid != Some(true);
                    false
                });
                if has_failed {
                    return None;
                }
                if checks.is_empty() {
                    deployment.step = Step::Committing(commit(plugin, deployment.via, world)?);
                }
            }
            Step::Committing(response) => {
                if let Poll::Ready(version) = response.poll() {
                    self.record_success(plugin, version.flatten()?, world, rng);
                    return None;
                }
            }
        }
        Some(deployment)
    }

    /// Records an acknowledged deployment. If a node is down, its configuration often turns out to forbid the plugin.
    fn record_success(&mut self, plugin: Plugin, version: u64, world: &mut World, rng: &mut Rng) {
        world.checker.counts.add("plugins deployed");
        world.cluster.environment.acknowledge_version(version);
        self.acknowledged.push((plugin.number, version));
        self.conflict = None;
        let Some(machine) = stopped_machine(world).filter(|_| !rng.one_in(3)) else {
            return;
        };
        let cluster = &world.cluster;
        cluster.log(|| format!("node {machine} cannot start with plugin {}", plugin.number));
        cluster.machines[machine]
            .machine
            .forbidden_plugin
            .set(Some(plugin.number));
        self.conflict = Some(Conflict {
            machine,
            resolve_at: cluster.now + Duration::from_secs(5 + rng.below(25)),
            failover: Failover::of(machine, world),
        });
    }

    /// Changes the configuration of the node that cannot start.
    fn allow_plugin(&mut self, world: &World) {
        if let Some(Conflict { machine, .. }) = self.conflict.take() {
            world
                .cluster
                .log(|| format!("node {machine} allows all plugins"));
            world.cluster.machines[machine]
                .machine
                .forbidden_plugin
                .set(None);
        }
    }

    /// Checks that a node that cannot start leaves its sessions with a working failover instance.
    fn check_failover(&mut self, world: &mut World) -> Result<(), Violation> {
        let cluster = &world.cluster;
        let Some(Conflict {
            machine, failover, ..
        }) = &mut self.conflict
        else {
            return Ok(());
        };
        let Some(mut watched) = failover.take() else {
            return Ok(());
        };
        let owner = cluster.owner_of(watched.store);
        if owner == Some(*machine) && watched.was_follower {
            let description = format!(
                "node {machine} has taken store {} back, although it cannot start",
                watched.store
            );
            return Err(ViolationKind::FailedStartHarms.because(description));
        }
        watched.was_follower |= cluster.machines_with(watched.store).contains(machine);
        let instance = &cluster.nodes[watched.instance];
        if owner == Some(watched.instance) && !instance.has_fault && !instance.is_marked_down {
            *failover = Some(watched);
        }
        Ok(())
    }

    /// Checks that each node has started with the plugin that was deployed before, or with a later one.
    fn check_plugins(&self, world: &World) -> Result<(), Violation> {
        for (index, node) in world.cluster.regular_nodes().iter().enumerate() {
            let Some(process) = node.running().filter(|process| process.is_listening()) else {
                continue;
            };
            let mut deployed = self.acknowledged.iter().rev();
            if let Some((number, _)) =
                deployed.find(|(_, version)| *version <= process.version_at_start)
                && process.plugin() < *number
            {
                let description = format!("node {index} serves clients without plugin {number}");
                return Err(ViolationKind::AccessNotEnforced.because(description));
            }
        }
        Ok(())
    }
}

impl Failover {
    /// Returns the failover of a machine's store, unless that machine has a current replica.
    fn of(machine: MachineIndex, world: &World) -> Option<Self> {
        let cluster = &world.cluster;
        let store = cluster.store_of(machine)?;
        let instance = cluster.owner_of(store).filter(|owner| *owner != machine)?;
        let failover = Failover {
            store,
            instance,
            was_follower: false,
        };
        (!cluster.machines_with(store).contains(&machine)).then_some(failover)
    }
}

impl Workload for Deployments {
    fn add_to_backup(&mut self, catalog: &mut Catalog, world: &World, rng: &mut Rng) {
        self.newest += 1;
        let plugin = Plugin::random(self.newest, world.cluster.now, rng);
        plugin.add_to(catalog);
        world.cluster.machines[0]
            .machine
            .data
            .borrow_mut()
            .add_upload(plugin.file());
        self.acknowledged.push((plugin.number, catalog.version));
    }

    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        if self.running.is_some() {
            return;
        }
        match &mut self.conflict {
            Some(conflict) if world.cluster.now < conflict.resolve_at => {}
            Some(conflict) => {
                conflict.failover = None;
                if rng.one_in(3) {
                    self.allow_plugin(world);
                } else {
                    self.begin(world, rng);
                }
            }
            None => {
                let rarity = if stopped_machine(world).is_some() {
                    8
                } else {
                    40
                };
                if rng.one_in(rarity) {
                    self.begin(world, rng);
                }
            }
        }
    }

    fn reconnect(&mut self, world: &World, _: &mut Rng) {
        self.allow_plugin(world);
    }

    fn poll(&mut self, world: &mut World, rng: &mut Rng) -> Result<bool, Violation> {
        if let Some(deployment) = self.running.take() {
            self.running = self.advance(deployment, world, rng);
        }
        self.check_failover(world)?;
        self.check_plugins(world)?;
        Ok(false)
    }

    fn reason_not_yet_recovered(&self, world: &World) -> Option<String> {
        if self.running.is_some() || self.conflict.is_some() {
            return Some("a deployment has not ended".into());
        }
        let (newest, _) = self.acknowledged.last()?;
        let mut nodes = world.cluster.regular_nodes().iter();
        let index = nodes.position(|node| {
            node.running().is_some_and(|process| {
                process.plugin() < *newest || process.catalog().settings.is_pending()
            })
        })?;
        Some(format!("node {index} has not applied the newest plugin"))
    }
}

fn commit(plugin: Plugin, via: MachineIndex, world: &World) -> Option<Response<Option<u64>>> {
    let process = world.cluster.nodes[via]
        .running()
        .filter(|process| process.is_listening())?;
    let catalog = process.catalog().clone();
    let prepare = move |base: &Catalog| {
        let mut next = base.next();
        plugin.add_to(&mut next);
        Ok::<_, Infallible>(next)
    };
    Some(process.request(async move {
        let Ok((base, outcome)) = catalog.change(None, prepare).await;
        outcome.ok().map(|()| base.version + 1)
    }))
}

/// Returns a member on which no process runs.
fn stopped_machine(world: &World) -> Option<MachineIndex> {
    let cluster = &world.cluster;
    (0..world.max_members)
        .find(|index| cluster.machines[*index].is_member() && !cluster.nodes[*index].is_started())
}
