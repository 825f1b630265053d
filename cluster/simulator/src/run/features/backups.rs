//! Makes backups with the steps of the server's `collect.rs`, restores them, and checks that they are complete.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use dunlin_backup::{BackupPart, Locations, Merge, Source};
use dunlin_log::MemoryDisk;
use dunlin_meta::{ClusterState, Incarnation, MemberStatus, NodeId, StoreId};
use dunlin_session::Message;
use dunlin_store::{PageReader, inspect};

use super::pair::PublisherSubscriberPair;
use super::workload::Workload;
use crate::bug::Bug;
use crate::cluster::Cluster;
use crate::incidents::MachineIndex;
use crate::process::{PinnedStore, Process};
use crate::rng::Rng;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

pub struct Backups {
    pair: PublisherSubscriberPair,
    running: Option<Backup>,
}

/// A backup that pins and then copies one store after another, while messages and sessions move between them.
struct Backup {
    /// Node that collects the backup.
    via: MachineIndex,
    stores: Vec<ServedStore>,
    /// Messages that were acknowledged and not delivered when the backup began.
    undelivered: BTreeSet<u64>,
    pins: Vec<PinnedStore>,
    locations: Locations,
    sources: Vec<Source>,
    next_step_at: SimTime,
}

#[derive(PartialEq, Eq)]
struct ServedStore {
    id: StoreId,
    owner: NodeId,
    incarnation: Incarnation,
}

impl Backups {
    pub fn new() -> Self {
        Backups {
            pair: PublisherSubscriberPair::new(
                ["recorder", "archive"].map(String::from),
                "$archive",
            ),
            running: None,
        }
    }

    fn check_complete(&self, world: &mut World, mut backup: Backup) -> Result<(), String> {
        if world.cluster.environment.has_bug(Bug::BackupLacksStore) {
            backup.sources.pop();
        }
        let restored = backup.restore(&self.pair.subscriber.client_id);
        let restored = restored.map_err(|error| format!("cannot restore a backup: {error}"))?;
        world.checker.counts.add("backups restored");
        for number in backup.undelivered.intersection(&self.pair.undelivered()) {
            if !restored.contains(number) {
                return Err(format!(
                    "a backup lacks message {number}, and has {restored:?}"
                ));
            }
            world.checker.counts.add("messages found in backups");
        }
        Ok(())
    }
}

impl Workload for Backups {
    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        self.pair.random_action(world, rng);
        let via = rng.below(world.max_members as u64) as usize;
        if self.running.is_none()
            && rng.one_in(12)
            && let Some(stores) = state_on(&world.cluster, via).and_then(served_stores)
        {
            world.cluster.log(|| format!("node {via} begins a backup"));
            self.running = Some(Backup {
                via,
                stores,
                undelivered: self.pair.undelivered(),
                pins: Vec::new(),
                locations: Locations::default(),
                sources: Vec::new(),
                next_step_at: world.cluster.now,
            });
        }
    }

    fn reconnect(&mut self, world: &World, rng: &mut Rng) {
        self.pair.reconnect(world, rng);
    }

    fn poll(&mut self, world: &mut World, rng: &mut Rng) -> Result<bool, Violation> {
        let has_progress = self.pair.poll(world, rng)?;
        let now = world.cluster.now;
        let Some(mut backup) = self.running.take_if(|backup| backup.next_step_at <= now) else {
            return Ok(has_progress);
        };
        if backup.step(&world.cluster).is_none() {
            world.checker.counts.add("backups failed");
        } else if backup.sources.len() < backup.stores.len() {
            backup.next_step_at = now + Duration::from_millis(rng.pick(&[0, 1, 20, 300]));
            self.running = Some(backup);
        } else {
            let result = self.check_complete(world, backup);
            result.map_err(|description| ViolationKind::BackupIncomplete.because(description))?;
        }
        Ok(has_progress)
    }

    fn reason_not_yet_recovered(&self, world: &World) -> Option<String> {
        self.pair.reason_not_yet_recovered(world)
    }

    fn check(&mut self, world: &World) -> Result<(), Violation> {
        self.pair.check(world)
    }
}

impl Backup {
    /// Runs one step of the backup. The first steps each stop one store from deleting its log segments, and the later
    /// steps each copy one store. Returns `None` if the real broker would abort the backup with an error.
    fn step(&mut self, cluster: &Cluster) -> Option<()> {
        let state = state_on(cluster, self.via)?;
        if served_stores(state)? != self.stores {
            return None;
        }
        let owner = |store: &ServedStore| cluster.nodes[cluster.index_of(store.owner)?].running();
        if let Some(store) = self.stores.get(self.pins.len()) {
            cluster.log(|| format!("backup pins store {}", store.id));
            self.pins.push(PinnedStore::new(owner(store)?.store()?));
            let sessions = state.sessions();
            self.locations = Locations {
                key: state.cluster()?.client_id_key,
                stores: sessions
                    .map(|(client, at)| (client.0, at.store.get()))
                    .collect(),
            };
        } else {
            let index = self.sources.len();
            let store = &self.stores[index];
            cluster.log(|| format!("backup copies store {}", store.id));
            let process = owner(store).filter(|process| process.may_serve())?;
            self.sources
                .push(self.pins[index].copy(store.id, process.store()?)?);
        }
        Some(())
    }

    /// Merges the stores, and returns the numbers of the messages that the result has for a client.
    fn restore(&self, client_id: &str) -> Result<BTreeSet<u64>, Box<dyn Error>> {
        let merge = Merge {
            sources: &self.sources,
            locations: &self.locations,
            part: BackupPart::WHOLE,
            keeps_tombstones: false,
            now_ms: 0,
        };
        let disk = MemoryDisk::default();
        merge.run(Some(Arc::new(disk.clone())), &mut |_| ())?;
        let state = inspect(&disk, &mut |_| ())?.state;
        let number = |message: &Message| {
            message
                .payload()
                .first_chunk()
                .copied()
                .map(u64::from_be_bytes)
        };
        let mut numbers = BTreeSet::new();
        for session in state
            .sessions
            .values()
            .filter(|session| *session.client_id == *client_id)
        {
            numbers.extend(
                session
                    .entries()
                    .filter_map(|entry| number(state.message(entry.message?)?)),
            );
            for page in session
                .backlog
                .iter()
                .flat_map(|backlog| backlog.pages.iter())
            {
                let entries = PageReader::default().read(&disk, page)?;
                numbers.extend(
                    entries
                        .iter()
                        .flatten()
                        .filter_map(|entry| number(&entry.message)),
                );
            }
        }
        Ok(numbers)
    }
}

/// Returns the cluster state on a node that is ready.
fn state_on(cluster: &Cluster, node: MachineIndex) -> Option<&ClusterState> {
    let process = cluster.nodes[node].running();
    process
        .filter(|process| process.is_ready())
        .and_then(Process::state)
}

/// Returns all stores, or `None` if one of them has no owner that is ready.
fn served_stores(state: &ClusterState) -> Option<Vec<ServedStore>> {
    let stores = state.stores().map(|(id, store)| {
        let owner = state.member(store.owner).ok()?;
        (owner.status == MemberStatus::Ready && owner.store == id).then_some(ServedStore {
            id,
            owner: store.owner,
            incarnation: store.incarnation,
        })
    });
    stores.collect()
}
