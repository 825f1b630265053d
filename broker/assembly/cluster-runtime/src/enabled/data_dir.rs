//! Gets the data directory of a cluster member ready before its store is opened.

use std::io;

use dunlin_config::{LoadedConfig, StoreKind};
use dunlin_data_dir::storage::repair::mark_unrepairable;
use dunlin_data_dir::storage::version;
use dunlin_failover::{
    RemainingDamage, StoreFiles, StoreStage, StoreStep, needs_repair, remaining_damage,
};
use dunlin_listeners::InheritedSockets;
use dunlin_log::{Directory, segment_numbers};
use dunlin_node::{FailoverRecord, MetadataPreload, archive_removed_node_data, is_member};
use dunlin_process::node_identity::directory;
use tokio::task::spawn_blocking;

use super::loader::Preloaded;
use super::returning::{repair_store, take_store_back};
use crate::error::ClusterError;
use crate::view::{PreparedStore, StartupWaitReason};
use crate::wait_requests::CopierRequests;

/// Number of repairs in one start that may be followed by new damage, before the start fails.
const MAX_REPAIRS: u32 = 5;

/// Repairs a damaged store from other nodes. If another node has taken over this node's sessions, waits until they are
/// back. Passes the reason for each wait to `on_wait`.
///
/// # Errors
/// The data directory or the configuration cannot be used, or the node cannot join its cluster. The error message names the fix.
pub async fn prepare_data_dir(
    loaded: &LoadedConfig,
    sockets: &InheritedSockets,
    requests: &CopierRequests,
    on_wait: impl Fn(StartupWaitReason),
) -> Result<PreparedStore, ClusterError> {
    let config = &loaded.config;
    let data = &config.data_dir;
    let failed = |error| ClusterError::Failback(data.clone(), error);
    archive_removed_node_data(data).map_err(failed)?;
    let is_member = is_member(&directory(config)).map_err(ClusterError::Membership)?;
    // The parent of a failover instance has checked its store.
    let has_copies = is_member && config.store == StoreKind::Disk && !loaded.is_failover;
    let mut files = Files {
        loaded,
        has_copies,
        preloaded: Preloaded::default(),
        repairs: 0,
    };
    let mut catalog = None;
    let mut stage = StoreStage::Unchecked;
    loop {
        match stage.next_step(&mut files).await? {
            StoreStep::TakeBack(_) => {
                // The copier checks the rest of the configuration. Only this process has the inherited sockets.
                sockets.check_addresses(config)?;
                (files.preloaded, catalog) = take_store_back(loaded, requests, &on_wait).await?;
                stage = StoreStage::Preloaded;
            }
            StoreStep::Repair => {
                let unrepaired = repair_store(loaded, requests, &on_wait).await?;
                stage = StoreStage::Repaired { unrepaired };
            }
            StoreStep::OpenUnchecked => {
                return Ok(PreparedStore {
                    is_unchecked: has_copies,
                    ..PreparedStore::default()
                });
            }
            StoreStep::OpenPreloaded => {
                let Preloaded { store, metadata } = files.preloaded;
                let logged = metadata.as_ref().and_then(MetadataPreload::catalog);
                let catalog = catalog.and_then(|catalog| catalog.complete(&logged?.clone().into()));
                return Ok(PreparedStore {
                    preload: store,
                    metadata,
                    catalog,
                    is_unchecked: false,
                });
            }
            StoreStep::OpenRepaired(remaining) => {
                mark_unrepairable(data, remaining == RemainingDamage::Unrepairable)
                    .map_err(failed)?;
                return Ok(PreparedStore::default());
            }
        }
    }
}

struct Files<'a> {
    loaded: &'a LoadedConfig,
    /// Whether other nodes can repair the store.
    has_copies: bool,
    /// What was read into memory during the failback.
    preloaded: Preloaded,
    /// Number of repairs that were followed by new damage.
    repairs: u32,
}

impl StoreFiles for Files<'_> {
    type Error = ClusterError;

    fn failover_record(&self) -> Result<Option<FailoverRecord>, ClusterError> {
        let config = &self.loaded.config;
        FailoverRecord::load(&directory(config))
            .map_err(|error| ClusterError::Failback(config.data_dir.clone(), error))
    }

    async fn keep_preload_if_usable(&mut self) -> Result<bool, ClusterError> {
        let Preloaded { store, metadata } = std::mem::take(&mut self.preloaded);
        let Some(preload) = store else {
            return Ok(false);
        };
        let disk = Directory::open(&self.loaded.config.data_dir)?;
        let checked = spawn_blocking(move || preload.can_open(&disk).then_some(preload)).await;
        let store = checked.map_err(|error| ClusterError::Repair(error.into()))?;
        // Without the store, another copier may run for a repair, and replace the metadata log.
        if store.is_some() {
            self.preloaded = Preloaded { store, metadata };
        }
        Ok(self.preloaded.store.is_some())
    }

    async fn remaining_damage(
        &mut self,
        unrepaired: &[u64],
    ) -> Result<RemainingDamage, ClusterError> {
        let data = &self.loaded.config.data_dir;
        let is_deleted = is_log_deleted(self.loaded);
        if is_deleted.map_err(|error| ClusterError::Failback(data.clone(), error))? {
            return Err(ClusterError::LogDeleted(data.clone()));
        }
        let disk = Directory::open(data)?;
        let unrepaired = unrepaired.to_vec();
        let examined = spawn_blocking(move || remaining_damage(&disk, &unrepaired)).await;
        let examined = examined.map_err(io::Error::from).flatten();
        let remaining = examined.map_err(ClusterError::Repair)?;
        if remaining == RemainingDamage::New {
            self.repairs += 1;
        }
        if self.repairs == MAX_REPAIRS {
            let problem = format!("new damage has appeared after each of {MAX_REPAIRS} repairs");
            return Err(ClusterError::Repair(io::Error::other(problem)));
        }
        Ok(remaining)
    }

    async fn needs_repair(&self) -> Result<bool, ClusterError> {
        if !self.has_copies {
            return Ok(false);
        }
        let loaded = self.loaded;
        let disk = Directory::open(&loaded.config.data_dir)?;
        let checked = async {
            Ok(is_log_deleted(loaded)? || spawn_blocking(move || needs_repair(&disk)).await??)
        };
        checked.await.map_err(ClusterError::Repair)
    }
}

fn is_log_deleted(loaded: &LoadedConfig) -> io::Result<bool> {
    let data = &loaded.config.data_dir;
    Ok(version::is_recorded(data) && segment_numbers(&Directory::open_unlocked(data)?)?.is_empty())
}
