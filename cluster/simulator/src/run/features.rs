//! Uses and checks client events, tenants, quotas, managed users, backups and the removal of nodes, in the runs that have them.

mod access;
mod backups;
mod catalog_changes;
mod hogs;
mod modest_tenant;
mod pair;
mod presence;
mod removals;
mod roaming;
mod workload;

use crate::features::Features;
use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::Violation;
use access::ManagedClients;
use backups::Backups;
use hogs::BudgetFillingClients;
use modest_tenant::TenantWithinQuota;
use pair::PublisherSubscriberPair;
use presence::Presence;
use removals::Removals;
use workload::Workload;

/// The clients and operators of all optional features of a run.
pub struct Workloads {
    all: Vec<Box<dyn Workload>>,
    rng: Rng,
}

impl Workloads {
    pub fn new(seed: u64, features: Features) -> Self {
        let mut all = Vec::<Box<dyn Workload>>::new();
        if features.has_presence {
            all.push(Box::new(Presence::new()));
        }
        if features.uses_tenants() {
            all.push(Box::new(PublisherSubscriberPair::of_tenant(0)));
        }
        if features.has_tenants {
            all.push(Box::new(PublisherSubscriberPair::of_tenant(1)));
        }
        if features.has_quotas {
            let mut rng = Rng::new(seed.rotate_left(36));
            all.push(Box::new(TenantWithinQuota::new()));
            all.push(Box::new(BudgetFillingClients::new(&mut rng)));
        }
        if features.has_backups {
            all.push(Box::new(Backups::new()));
        }
        if features.has_removals {
            all.push(Box::new(Removals::default()));
        }
        if features.has_catalog {
            all.push(Box::new(ManagedClients::new(seed)));
        }
        let rng = Rng::new(seed.rotate_left(28));
        Workloads { all, rng }
    }

    pub fn random_action(&mut self, world: &mut World) {
        for workload in &mut self.all {
            workload.random_action(world, &mut self.rng);
        }
    }

    pub fn reconnect(&mut self, world: &World) {
        for workload in &mut self.all {
            workload.reconnect(world, &mut self.rng);
        }
    }

    pub fn poll(&mut self, world: &mut World) -> Result<bool, Violation> {
        let mut has_progress = false;
        for workload in &mut self.all {
            has_progress |= workload.poll(world, &mut self.rng)?;
        }
        Ok(has_progress)
    }

    pub fn reason_not_yet_recovered(&self, world: &World) -> Option<String> {
        let mut all = self.all.iter();
        all.find_map(|workload| workload.reason_not_yet_recovered(world))
    }

    pub fn check(&mut self, world: &World) -> Result<(), Violation> {
        let mut all = self.all.iter_mut();
        all.try_for_each(|workload| workload.check(world))
    }
}
