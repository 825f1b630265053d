//! Follows damaged files until they are repaired, and repeats repairs that have failed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_config::Config;
use dunlin_log::{RepairState, segment_name};
use dunlin_store::DiskStore;
use parking_lot::Mutex;

use super::progress::Progress;
use crate::ports::{ClusterFiles, LocalReplica};
use crate::storage::Storage;

/// First pause before a failed repair is repeated. It grows up to `MAX_RETRY_PAUSE`, because each attempt can transfer
/// the whole file.
const MIN_RETRY_PAUSE: Duration = Duration::from_secs(1);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(120);

pub(super) struct Repairer {
    pub data_dir: PathBuf,
    pub storage: Storage,
    pub cluster: Box<dyn ClusterFiles>,
    pub progress: Arc<Mutex<Progress>>,
    /// Damaged files of this process's store, each with whether the failure of its repair has been logged.
    own: BTreeMap<u64, bool>,
    /// Replicas whose last repair was incomplete, with the files that are known to be damaged.
    replicas: BTreeMap<LocalReplica, BTreeSet<u64>>,
    retry_pause: Duration,
    retried_at: Instant,
}

impl Repairer {
    pub fn new(
        config: &Config,
        storage: &Storage,
        cluster: Box<dyn ClusterFiles>,
        progress: Arc<Mutex<Progress>>,
    ) -> Self {
        Repairer {
            data_dir: config.data_dir.clone(),
            storage: storage.clone(),
            cluster,
            progress,
            own: BTreeMap::new(),
            replicas: BTreeMap::new(),
            retry_pause: MIN_RETRY_PAUSE,
            retried_at: Instant::now(),
        }
    }

    /// Starts to track the repair of a file of this process's store.
    pub fn track_repair_of_segment(&mut self, segment: u64) {
        if !self.own.contains_key(&segment) {
            self.note_new_damage(&segment_name(segment));
        }
        self.own.entry(segment).or_default();
    }

    /// Repairs the file `segment` of a replica. If `segment` is `None`, fetches the missing files, and repeats the repairs
    /// that have failed.
    pub async fn repair_replica(&mut self, replica: &LocalReplica, segment: Option<u64>) {
        let mut damaged = self.replicas.remove(replica).unwrap_or_default();
        let wanted = match segment {
            Some(segment) => vec![segment],
            None => Vec::from_iter(damaged.iter().copied()),
        };
        let repair = self.cluster.repair_replica(replica, &wanted).await;
        // A replica that is catching up can lack segments that its store no longer needs. That is no damage.
        let is_unneeded = repair
            .as_ref()
            .is_ok_and(|(repaired, remaining)| repaired.is_empty() && remaining.is_empty());
        if let Some(segment) = segment
            && !is_unneeded
            && damaged.insert(segment)
        {
            self.note_new_damage(&replica_file_path(replica, segment));
        }
        let exists = replica.path.exists();
        let mut progress = self.progress.lock();
        match &repair {
            Ok((repaired, remaining)) => {
                damaged.retain(|segment| !wanted.contains(segment) && !repaired.contains(segment));
                damaged.extend(remaining);
                for &segment in repaired {
                    progress.add_repaired(replica_file_path(replica, segment));
                }
            }
            Err(error) if exists => progress.add_error(format!("{}: {error}", replica.name)),
            // The replica was deleted, or has become a failover instance, which checks its own files.
            Err(_) => {}
        }
        if exists && (repair.is_err() || !damaged.is_empty()) {
            self.replicas.insert(replica.clone(), damaged);
        }
        progress.damaged_in_replicas.clear();
        for (replica, damaged) in &self.replicas {
            let files = damaged
                .iter()
                .map(|&segment| replica_file_path(replica, segment));
            progress.damaged_in_replicas.extend(files);
        }
    }

    /// Logs the results of repairs, and repeats the failed ones if that is due.
    pub async fn check_and_retry_repairs(&mut self) {
        let Storage::Disk(store) = self.storage.clone() else {
            return;
        };
        self.track_own_store_repairs(&store);
        if self.own.is_empty() && self.replicas.is_empty() {
            self.retry_pause = MIN_RETRY_PAUSE;
        } else if self.retried_at.elapsed() >= self.retry_pause {
            store.damage().retry_failed_repairs();
            for replica in Vec::from_iter(self.replicas.keys().cloned()) {
                self.repair_replica(&replica, None).await;
            }
            self.retried_at = Instant::now();
            self.retry_pause = MAX_RETRY_PAUSE.min(2 * self.retry_pause);
        }
    }

    fn track_own_store_repairs(&mut self, store: &DiskStore) {
        let damaged = store.damage().files();
        for (&segment, &repair) in &damaged {
            self.track_repair_of_segment(segment);
            if repair == RepairState::Failed && self.own.insert(segment, true) == Some(false) {
                tracing::error!(
                    file = segment_name(segment),
                    "a damaged file has no intact copy; the broker keeps the data that it can still read from the file \
                     or has in memory, and loses any other data in the damaged part: check the disk"
                );
            }
        }
        self.own.retain(|segment, _| {
            let is_damaged = damaged.contains_key(segment);
            if !is_damaged {
                self.progress.lock().add_repaired(segment_name(*segment));
            }
            is_damaged
        });
    }

    fn note_new_damage(&mut self, file: &str) {
        tracing::warn!(
            file,
            "found a damaged file in data_dir, trying to repair it"
        );
        self.retry_pause = MIN_RETRY_PAUSE;
        self.retried_at = Instant::now();
    }
}

/// Returns the path of a replica's file in the data directory.
fn replica_file_path(replica: &LocalReplica, segment: u64) -> String {
    format!("{}/{}", replica.name, segment_name(segment))
}
