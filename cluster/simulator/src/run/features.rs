//! Uses and checks client events, tenants, quotas, managed users, plugins, floods, silences, backups and the removal of
//! nodes, in the runs that have them.

mod access;
mod backups;
mod catalog_changes;
mod deployments;
mod flood;
mod hogs;
mod leaving_tenant;
mod modest_tenant;
mod pair;
mod presence;
mod removals;
mod resubscriber;
mod roaming;
mod silence;
mod workload;

use std::sync::Arc;

use dunlin_catalog::Catalog;
use dunlin_catalog::files::CatalogFiles;

use crate::features::Features;
use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::Violation;
use access::ManagedClients;
use backups::Backups;
use deployments::Deployments;
use flood::Flood;
use hogs::BudgetFillingClients;
use leaving_tenant::LeavingTenant;
use modest_tenant::TenantWithinQuota;
use pair::PublisherSubscriberPair;
use presence::Presence;
use removals::Removals;
use resubscriber::Resubscriber;
use silence::SilentSubscribers;
use workload::Workload;

/// Version of the catalog in the backup from which some runs start.
const RESTORED_VERSION: u64 = 7;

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
        if features.has_plugins {
            all.push(Box::new(Deployments::default()));
        }
        if features.has_tenant_deletion {
            all.push(Box::new(LeavingTenant::new()));
        }
        if features.has_flood {
            all.push(Box::new(Flood::new()));
        }
        if features.has_silences {
            all.push(Box::new(SilentSubscribers::new()));
            all.push(Box::new(Resubscriber::new()));
        }
        let rng = Rng::new(seed.rotate_left(28));
        Workloads { all, rng }
    }

    /// Writes the catalog of a backup to the first machine, before its node starts.
    pub fn restore(&mut self, world: &mut World) {
        let mut catalog = Catalog {
            version: RESTORED_VERSION,
            ..Catalog::default()
        };
        catalog.change_head(|head| head.origin = "backup".into());
        for workload in &mut self.all {
            workload.add_to_backup(&mut catalog, world, &mut self.rng);
        }
        let disk = world.cluster.machines[0]
            .machine
            .data
            .borrow()
            .catalog
            .clone();
        CatalogFiles::new(Arc::new(disk))
            .save(catalog)
            .expect("the disk has no fault yet");
        world
            .cluster
            .environment
            .acknowledge_version(RESTORED_VERSION);
        world.checker.counts.add("restores");
    }

    pub fn act_while_joining(&mut self, world: &mut World) {
        for workload in &mut self.all {
            workload.act_while_joining(world, &mut self.rng);
        }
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
