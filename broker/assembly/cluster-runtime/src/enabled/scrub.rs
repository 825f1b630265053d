//! The parts of a scrub that need the cluster: replicas, metadata, and the report to other nodes.

use std::io;
use std::path::Path;

use dunlin_api::scrub::ScrubPass;
use dunlin_data_dir::ports::{ClusterFiles, LocalReplica, RepairedAndRemaining};
use dunlin_log::Directory;
use dunlin_node::{FailoverDirectories, StoreId, replica_directory};
use dunlin_os::blocking::LocalFuture;

use super::membership::Cluster;

impl ClusterFiles for Cluster {
    fn local_replicas(&self, data_dir: &Path) -> io::Result<Vec<LocalReplica>> {
        if self.node().is_none() {
            return Ok(Vec::new());
        }
        let describe = |store: StoreId| LocalReplica {
            store: store.get(),
            name: replica_directory(Path::new(""), store)
                .display()
                .to_string(),
            path: replica_directory(data_dir, store),
        };
        let stores = FailoverDirectories(data_dir.into()).replicas()?;
        Ok(stores.into_iter().map(describe).collect())
    }

    fn repair_replica<'a>(
        &'a self,
        replica: &'a LocalReplica,
        damaged: &'a [u64],
    ) -> LocalFuture<'a, io::Result<RepairedAndRemaining>> {
        Box::pin(async move {
            let node = self.node().ok_or(io::ErrorKind::Unsupported)?;
            let store = StoreId::new(replica.store).ok_or(io::ErrorKind::InvalidInput)?;
            let directory = Directory::open_unlocked(&replica.path).map_err(io::Error::other)?;
            let repair = dunlin_failover::repair_replica(node, store, &directory, damaged).await?;
            Ok((repair.repaired, repair.remaining))
        })
    }

    fn scrub_metadata(&self) -> io::Result<ScrubPass> {
        let Some(node) = self.node() else {
            return Ok(ScrubPass::default());
        };
        let checked = node.scrubber().scrub_all()?;
        Ok(ScrubPass {
            files: checked.files,
            bytes: checked.bytes,
            repaired: checked
                .repaired
                .iter()
                .map(|file| format!("cluster/{file}"))
                .collect(),
            ..ScrubPass::default()
        })
    }
}

impl Cluster {
    /// Describes the unrepaired damage of this broker to the other nodes. Call it every second.
    pub fn report_damage(&self, description: Option<String>) {
        if let Some(node) = self.node() {
            node.set_damage(description.unwrap_or_default());
        }
    }

    /// Returns the number of bytes that repairs have fetched from other nodes.
    pub fn bytes_fetched_for_repairs(&self) -> u64 {
        self.node()
            .map_or(0, |node| node.replica_streams().bytes_fetched_for_repairs())
    }
}
