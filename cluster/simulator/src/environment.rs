//! The settings of a simulation run, and the state that all its machines share.

use std::cell::{Cell, RefCell};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_failover::ReplicationSettings;
use dunlin_log::{FaultyDisk, segment_name, segment_numbers};
use dunlin_meta::{NodeId, NodeInfo, StoreId, Versions};
use dunlin_metrics::Registry;

use crate::bug::Bug;
use crate::features::Features;
use crate::incidents::MachineIndex;
use crate::network::{Network, NetworkConditions};
use crate::rng::Rng;
use crate::time::SimTime;

/// Configuration of all nodes in a run, and the properties of their session stores.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub replication: ReplicationSettings,
    /// Value of `cluster.takeover`.
    pub takeover: Duration,
    /// Size of the files of a session store. With small files, compaction deletes some before an offline replica has
    /// received them.
    pub segment_bytes: u64,
    /// Time that a process needs to load one MiB of a session store.
    pub load_time_per_mib: Duration,
    /// Number of bytes that clients add to each message, so that stores grow.
    pub padding_bytes: usize,
    pub features: Features,
}

impl Settings {
    pub fn random(rng: &mut Rng, features: Features) -> Self {
        let (copies, min_copies) = if features.has_default_settings || rng.one_in(4) {
            (3, None)
        } else {
            rng.pick(&[
                (1, None),
                (2, None),
                (2, Some(1)),
                (2, Some(1)),
                (2, Some(2)),
                (3, Some(1)),
                (3, Some(2)),
            ])
        };
        let (mut segment_bytes, mut load_millis, mut padding_bytes) = match rng.below(8) {
            0..2 => (16 << 20, 20, 0),
            2..7 => (rng.pick(&[2 << 10, 8 << 10]), rng.pick(&[100, 30_000]), 0),
            _ => (rng.pick(&[256 << 10, 16 << 20]), 1_000, 24 << 10),
        };
        if features.exhausts_disk_or_memory_limits() {
            segment_bytes = segment_bytes.max(64 << 10);
            load_millis = load_millis.min(1_000);
        }
        if features.has_quotas || features.has_flood {
            // Ten padded messages would exceed the whole disk budget, or the window of a link.
            padding_bytes = 0;
        }
        let takeover_seconds = if features.has_default_settings {
            1
        } else {
            rng.pick(&[1, 1, 5])
        };
        Settings {
            replication: ReplicationSettings {
                copies,
                min_copies,
                rebuild_after: Duration::from_secs(60),
                syncs: true,
            },
            takeover: Duration::from_secs(takeover_seconds),
            segment_bytes,
            load_time_per_mib: Duration::from_millis(load_millis),
            padding_bytes,
            features,
        }
    }

    /// Returns the age at which messages expire. No run is that long, so only a wrong clock could make them expire.
    pub fn max_age(&self) -> Option<Duration> {
        self.features
            .has_bad_hardware
            .then_some(Duration::from_secs(3600))
    }

    /// Returns the time that a process needs to load the session store on a disk.
    pub fn load_time(&self, store: &FaultyDisk) -> Duration {
        let bytes = store.used_bytes() - padding_of_finished_segments(store);
        self.load_time_per_mib * bytes.div_ceil(1024) as u32 / 1024
    }
}

/// Returns the size of the preallocated space in all segments but the newest. Its release is not synced, so a power
/// failure can bring back a MiB for each small file. That space has no records to load.
fn padding_of_finished_segments(store: &FaultyDisk) -> u64 {
    /// Shorter runs of zeros may belong to the last record.
    const MIN_PADDING_BYTES: usize = 512;
    let mut segments = segment_numbers(&store.snapshot()).unwrap_or_default();
    segments.pop();
    let mut bytes = 0;
    for segment in segments {
        let content = store.content(&segment_name(segment)).unwrap_or_default();
        let blocks = content.rchunks_exact(MIN_PADDING_BYTES);
        let blank = blocks.take_while(|block| **block == [0; MIN_PADDING_BYTES]);
        bytes += blank.count() * MIN_PADDING_BYTES;
    }
    bytes as u64
}

/// Name of the step with which a replica begins to catch up.
pub const REPLICA_STREAM_OPENED: &str = "replica streams opened";
/// Name of the step in which a machine describes its copy of a store to one that checks or repairs its own.
pub const COPY_REQUESTED: &str = "copies requested for a comparison";

/// A step in the move of a session store or replica. Steps are short, so faults have to be aimed at them.
pub struct StoreMoveStep {
    /// Name of the step in the statistics.
    pub name: &'static str,
    pub machine: MachineIndex,
    pub store: StoreId,
}

pub struct Environment {
    pub settings: Settings,
    pub bug: Option<Bug>,
    pub network: Arc<Network>,
    /// Start of the simulation as an [`Instant`], which the Raft code needs.
    pub epoch: Instant,
    pub now: Cell<SimTime>,
    pub rng: RefCell<Rng>,
    /// Steps that have begun since the fault injection last read this list.
    pub steps: RefCell<Vec<StoreMoveStep>>,
    /// Whether sessions follow their clients. Turned off before the final checks, because a move pauses deliveries.
    pub moves_sessions: Cell<bool>,
    /// Number of times that a stream's node has asked a reader on another node to give up batches of unsent messages,
    /// to free memory for other readers. Only used for statistics.
    pub recalls: Cell<u64>,
    /// Newest version of the catalog that the cluster has acknowledged to an operator.
    pub acknowledged_version: Cell<u64>,
    /// Number of times that a node could not start with the managed settings. Only used for statistics.
    pub failed_starts: Cell<u64>,
    /// Number of times that a node has read the retained messages of a missing store. Only used for statistics.
    pub covered_stores: Cell<u64>,
    /// The metrics of all processes, including those that have ended.
    pub metrics: RefCell<Vec<Arc<Registry>>>,
}

impl Environment {
    pub fn new(
        seed: u64,
        settings: Settings,
        conditions: NetworkConditions,
        bug: Option<Bug>,
    ) -> Self {
        Environment {
            settings,
            bug,
            network: Network::new(seed, conditions, bug),
            epoch: Instant::now(),
            now: Cell::default(),
            rng: RefCell::new(Rng::new(seed ^ 1)),
            steps: RefCell::default(),
            moves_sessions: Cell::new(true),
            recalls: Cell::new(0),
            acknowledged_version: Cell::new(0),
            failed_starts: Cell::new(0),
            covered_stores: Cell::new(0),
            metrics: RefCell::default(),
        }
    }

    pub fn random(&self) -> u64 {
        self.rng.borrow_mut().next()
    }

    pub fn acknowledge_version(&self, version: u64) {
        self.acknowledged_version
            .update(|newest| newest.max(version));
    }

    pub fn has_bug(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Describes a new node with a random ID.
    pub fn new_node(&self, name: String) -> NodeInfo {
        NodeInfo {
            id: NodeId(NonZeroU64::new(self.random()).unwrap_or(NonZeroU64::MIN)),
            name,
            addresses: Vec::new(),
            zone: String::new(),
            versions: Versions::SUPPORTED,
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_log::MemoryDisk;

    use super::*;

    #[test]
    fn preallocated_space_in_finished_segments_takes_no_time_to_load() {
        let settings = Settings::random(&mut Rng::new(1), Features::default());
        let load_time = |file_bytes| {
            let disk = MemoryDisk::default();
            let mut content = vec![1; 4096];
            disk.put(&segment_name(2), content.clone());
            content.resize(file_bytes, 0);
            disk.put(&segment_name(1), content);
            settings.load_time(&FaultyDisk::with_content(&disk, 1))
        };
        assert_eq!(load_time(1 << 20), load_time(4096));
    }
}
