//! Removes running nodes as an operator does, destroys their disks, and lets their machines join again.

use std::pin::pin;
use std::task::{Context, Waker};

use dunlin_meta::{Command, StoreId};

use super::workload::Workload;
use crate::bug::Bug;
use crate::cluster::{Cluster, MachineLossEffect};
use crate::incidents::{GRACE_TIME, IncidentKind, MachineIndex};
use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::{Violation, ViolationKind};

/// Progress of the removal of [`World::leaving`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Removals {
    #[default]
    Idle,
    /// The node is still a member while the cluster copies its session store, which has this ID, to the remaining
    /// nodes.
    Copying(StoreId),
    Removed,
    Stopping,
}

impl Workload for Removals {
    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        if world.leaving.is_none()
            && world.max_members >= 3
            && world.all_ready()
            && world.cluster.damaged_logs().is_empty()
            && rng.one_in(40)
            && let machine = rng.below(world.max_members as u64) as usize
            && let Some(store) = world.cluster.store_of(machine)
        {
            *self = Removals::Copying(store);
            world
                .cluster
                .log(|| format!("operator removes node {machine}"));
            world.leaving = Some(machine);
            // The checks of a planned stop only apply while it is the only event in the cluster, so the removal ends
            // them.
            world.cluster.planned_stop = None;
        }
        self.reconnect(world, rng);
    }

    /// Sends the operator's command to remove the node again, unless the cluster has accepted it. Other workloads use
    /// this regular call to reconnect their clients, but this one has no clients.
    fn reconnect(&mut self, world: &World, rng: &mut Rng) {
        let cluster = &world.cluster;
        let via = rng.below(world.max_members as u64) as usize;
        if matches!(self, Removals::Copying(_))
            && let Some(node) = world.leaving.map(|machine| cluster.nodes[machine].id())
            && cluster.state().is_some_and(|state| !state.is_leaving(node))
            && let Some(process) = cluster.nodes[via].running()
        {
            let command = match cluster.environment.bug {
                Some(Bug::RemovalNotPrepared) => Command::Remove { node },
                _ => Command::SetLeaving {
                    node,
                    is_leaving: true,
                },
            };
            // The first poll sends the command. The leader completes the removal.
            let _ =
                pin!(process.node.propose(command)).poll(&mut Context::from_waker(Waker::noop()));
        }
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        let Some(machine) = world.leaving else {
            return Ok(false);
        };
        let id = world.cluster.nodes[machine].id();
        match *self {
            Removals::Copying(store)
                if world
                    .cluster
                    .state()
                    .is_some_and(|state| state.member(id).is_err()) =>
            {
                check_copies(&world.cluster, machine, store)?;
                *self = Removals::Removed;
            }
            Removals::Removed if may_exit(world, machine) => {
                world.cluster.stop(machine);
                // The checks of a planned stop assume that the node returns.
                world.cluster.planned_stop = None;
                *self = Removals::Stopping;
            }
            Removals::Stopping if world.cluster.nodes[machine].process.is_none() => {
                world.checker.counts.add("running nodes removed");
                world.cluster.lose_machine(machine, true);
                world.cluster.replace_lost_machine_with_empty_one(machine);
                world.leaving = None;
                *self = Removals::Idle;
            }
            _ => {}
        }
        Ok(false)
    }

    fn reason_not_yet_recovered(&self, world: &World) -> Option<String> {
        let machine = world.leaving?;
        Some(format!("the removal of node {machine} is not complete"))
    }
}

/// Checks that each store still has a current copy after the node of `machine` was removed. Unless there was an incident,
/// `store`, which belonged to that node, must have all its copies.
fn check_copies(cluster: &Cluster, machine: MachineIndex, store: StoreId) -> Result<(), Violation> {
    let members = cluster
        .machines
        .iter()
        .filter(|machine| machine.is_member());
    let wanted = cluster.environment.settings.replication.copies;
    let mut incidents = cluster
        .incidents
        .during(cluster.now.saturating_sub(GRACE_TIME), cluster.now);
    let is_disturbed = incidents.any(|incident| {
        // The node stops serving just before its removal.
        let is_removal = incident.kind == IncidentKind::Outage
            && cluster.nodes[incident.node].machine == machine
            && incident.start > cluster.now.saturating_sub(GRACE_TIME);
        incident.start < cluster.now && !is_removal
    });
    let needed = if is_disturbed {
        1
    } else {
        wanted.min(members.count() - 1)
    };
    let holders = cluster.machines_with(store);
    if holders.len() < needed
        || cluster.copies.effect_of_losing(cluster.nodes[machine].id()) != MachineLossEffect::None
    {
        return Err(ViolationKind::RemovedTooEarly.because(format!(
"a store lacks copies after the removal of node {machine}; its own is on the machines {holders:?}"
)));
    }
    Ok(())
}

/// Returns whether a removed node knows of its removal, or no other node needs its vote any more.
fn may_exit(world: &World, machine: MachineIndex) -> bool {
    let nodes = &world.cluster.nodes[..world.max_members];
    let removed = &nodes[machine];
    let mut others = nodes.iter().filter(|node| node.id() != removed.id());
    removed
        .running()
        .is_some_and(|process| process.node.is_removed())
        || others.all(|node| {
            node.running().is_some_and(|process| {
                process.is_ready() && !process.voters().contains(&removed.id())
            })
        })
}
