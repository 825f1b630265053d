//! The disks of a simulated machine, which outlive its processes.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_config::Sha256Digest;
use dunlin_log::{FaultyDisk, SyncPoint};
use dunlin_meta::{NodeId, NodeInfo, StoreId};
use dunlin_node::FailoverRecord;

use crate::bug::Bug;
use crate::environment::Environment;
use crate::plugin::digest_of;

/// Free space below which a node considers its disk full, like the server's `limits.disk_reserve`.
pub const DISK_RESERVE_BYTES: u64 = 64 << 20;

/// The data of a node or a failover instance.
#[derive(Clone)]
pub struct NodeDisks {
    pub info: NodeInfo,
    /// Members of the cluster when the node joined. Empty for the node that bootstraps the cluster.
    pub members: Vec<NodeInfo>,
    /// Disk with the Raft log of the cluster metadata.
    pub metadata: FaultyDisk,
    /// Disk with the node's MQTT sessions.
    pub store: FaultyDisk,
}

/// All data on a simulated machine. Each log is on a simulated disk of its own, and the disk with the node's own
/// session store (`own.store`) reports the free space for the whole machine. Moving a disk from one field to another
/// simulates an atomic, durable rename of a directory.
#[derive(Clone)]
pub struct DataDirectory {
    pub own: NodeDisks,
    /// Disk with `access.json` and `access.log`.
    pub catalog: FaultyDisk,
    /// Uploaded files, which are durable as soon as they are written.
    pub uploads: BTreeMap<Sha256Digest, Vec<u8>>,
    /// Numbers of the plugins whose compiled code is cached.
    pub compiled_plugins: BTreeSet<u64>,
    /// Set while a failover instance serves the store of the machine's node.
    pub failover: Option<FailoverRecord>,
    pub replicas: BTreeMap<StoreId, FaultyDisk>,
    pub instances: BTreeMap<NodeId, (StoreId, NodeDisks)>,
}

impl DataDirectory {
    pub fn new(info: NodeInfo, environment: &Environment) -> Self {
        let data = DataDirectory {
            own: NodeDisks {
                info,
                members: Vec::new(),
                metadata: FaultyDisk::new(environment.random()),
                store: FaultyDisk::new(environment.random()),
            },
            catalog: FaultyDisk::new(environment.random()),
            uploads: BTreeMap::new(),
            compiled_plugins: BTreeSet::new(),
            failover: None,
            replicas: BTreeMap::new(),
            instances: BTreeMap::new(),
        };
        data.plant_bug(environment.bug);
        data
    }

    pub fn add_upload(&mut self, content: Vec<u8>) {
        self.uploads.insert(digest_of(&content), content);
    }

    /// Returns the disks of the machine's node or of one of its failover instances.
    pub fn of(&self, node: NodeId) -> &NodeDisks {
        self.instances
            .get(&node)
            .map_or(&self.own, |(_, disks)| disks)
    }

    /// Returns the disk with the log of another node's store: that of its failover instance, or its replica.
    pub fn copy_of(&self, store: StoreId) -> Option<FaultyDisk> {
        let instance = self.instances.values().find(|(served, _)| *served == store);
        instance
            .map(|(_, disks)| &disks.store)
            .or(self.replicas.get(&store))
            .cloned()
    }

    /// Prepares the disks for the next process of the node. With `power_lost`, unsynced data is lost.
    pub fn restart(&mut self, power_lost: bool, environment: &Environment) {
        for disk in self.disks() {
            if power_lost {
                *disk = disk.rebooted(environment.random())
            } else {
                disk.restart()
            }
        }
        self.plant_bug(environment.bug);
    }

    /// Copies all files to new disks.
    pub fn copy(&self, environment: &Environment) -> Self {
        let mut copy = self.clone();
        for disk in copy.disks() {
            *disk = disk.copy(environment.random());
        }
        copy
    }

    fn disks(&mut self) -> impl Iterator<Item = &mut FaultyDisk> {
        let instances = self.instances.values_mut().map(|(_, disks)| disks);
        let nodes = instances.chain([&mut self.own]);
        let disks = nodes.flat_map(|disks| [&mut disks.metadata, &mut disks.store]);
        disks
            .chain(self.replicas.values_mut())
            .chain([&mut self.catalog])
    }

    /// Injects `bug` into the disks, if it is one that affects their syncs.
    pub fn plant_bug(&self, bug: Option<Bug>) {
        let in_replicas = |point| self.replicas.values().for_each(|it| it.ignore_sync(point));
        match bug {
            Some(Bug::VotesNotSynced) => self.own.metadata.ignore_sync(SyncPoint::Batch),
            Some(Bug::MessagesNotSynced) => self.own.store.ignore_sync(SyncPoint::Batch),
            Some(Bug::DirectoryNotSynced) => self.own.store.ignore_sync(SyncPoint::Created),
            Some(Bug::ReplicaNotSynced) => in_replicas(SyncPoint::Batch),
            Some(Bug::ReplicaDirectoryNotSynced) => in_replicas(SyncPoint::Created),
            _ => {}
        }
    }
}
