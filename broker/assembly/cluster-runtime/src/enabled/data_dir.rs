//! Gets the data directory of a cluster member ready before its store is opened.

use std::io;

use dunlin_config::{LoadedConfig, StoreKind};
use dunlin_data_dir::storage::repair::mark_unrepairable;
use dunlin_data_dir::storage::version;
use dunlin_failover::{RemainingDamage, needs_repair, remaining_damage};
use dunlin_listeners::InheritedSockets;
use dunlin_log::{Directory, segment_numbers};
use dunlin_node::{FailoverRecord, MetadataPreload, archive_removed_node_data, is_member};
use dunlin_process::node_identity::directory;
use dunlin_store::Preload;
use tokio::task::spawn_blocking;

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
    let failover = || FailoverRecord::load(&directory(config)).map_err(failed);
    let mut prepared = PreparedStore {
        is_unchecked: has_copies,
        ..PreparedStore::default()
    };
    let mut repairs = 0;
    let remaining = loop {
        if failover()?.is_some() {
            // The copier checks the rest of the configuration. Only this process has the inherited sockets.
            sockets.check_addresses(config)?;
            let (preloaded, files) = take_store_back(loaded, requests, &on_wait).await?;
            prepared.preload = keep_if_usable(loaded, preloaded.store).await?;
            // Without the store, another copier may run for a repair, and replace the metadata log.
            prepared.metadata = preloaded.metadata.filter(|_| prepared.preload.is_some());
            let logged = prepared
                .metadata
                .as_ref()
                .and_then(MetadataPreload::catalog);
            prepared.catalog = files.and_then(|files| files.complete(&logged?.clone().into()));
            // `preload` is the store as it was read into memory during the failback. Without it, the failback may have
            // happened before this process started, and the data directory may be outdated, so it must be compared with
            // the replicas.
            prepared.is_unchecked = has_copies && prepared.preload.is_none();
        }
        // A store that was read into memory during the failback (`preload`) needs no check for damage: this process has
        // already verified it while another node still served the clients.
        if !has_copies || prepared.preload.is_some() || !is_damaged(loaded).await? {
            return Ok(prepared);
        }
        let unrepaired = repair_store(loaded, requests, &on_wait).await?;
        if failover()?.is_some() {
            continue;
        }
        if is_log_deleted(loaded).map_err(failed)? {
            return Err(ClusterError::LogDeleted(data.clone()));
        }
        let remaining = examine_again(loaded, unrepaired).await?;
        if remaining != RemainingDamage::New {
            break remaining;
        }
        // New damage must not be marked as unrepairable: `auto_repair` would give up data that other nodes still have.
        repairs += 1;
        if repairs == MAX_REPAIRS {
            let problem = format!("new damage has appeared after each of {MAX_REPAIRS} repairs");
            return Err(ClusterError::Repair(io::Error::other(problem)));
        }
    };
    mark_unrepairable(data, remaining == RemainingDamage::Unrepairable).map_err(failed)?;
    Ok(PreparedStore::default())
}

/// Returns `preload`, the part of the store that was read into memory during the failback, unless the store's files
/// were damaged after they were read. In that case, returns `None`, so that the store is checked and repaired.
async fn keep_if_usable(
    loaded: &LoadedConfig,
    preload: Option<Preload>,
) -> Result<Option<Preload>, ClusterError> {
    let Some(preload) = preload else {
        return Ok(None);
    };
    let disk = Directory::open(&loaded.config.data_dir)?;
    let checked = spawn_blocking(move || preload.can_open(&disk).then_some(preload));
    checked
        .await
        .map_err(|error| ClusterError::Repair(error.into()))
}

async fn is_damaged(loaded: &LoadedConfig) -> Result<bool, ClusterError> {
    let disk = Directory::open(&loaded.config.data_dir)?;
    let checked = async {
        Ok(is_log_deleted(loaded)? || spawn_blocking(move || needs_repair(&disk)).await??)
    };
    checked.await.map_err(ClusterError::Repair)
}

async fn examine_again(
    loaded: &LoadedConfig,
    unrepaired: Vec<u64>,
) -> Result<RemainingDamage, ClusterError> {
    let disk = Directory::open(&loaded.config.data_dir)?;
    let examined = spawn_blocking(move || remaining_damage(&disk, &unrepaired)).await;
    let examined = examined.map_err(io::Error::from).flatten();
    examined.map_err(ClusterError::Repair)
}

fn is_log_deleted(loaded: &LoadedConfig) -> io::Result<bool> {
    let data = &loaded.config.data_dir;
    Ok(version::is_recorded(data) && segment_numbers(&Directory::open_unlocked(data)?)?.is_empty())
}
