//! Finds out whether a returning node could serve clients, before it takes its sessions back.
//!
//! A node that takes them and then fails to start has the only current copy, so no other node could serve them.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use dunlin_catalog::files::{FILE, Selection};
use dunlin_catalog::{Catalog, Kind, SharedLog};
use dunlin_config::managed::ManagedSettings;
use dunlin_config::{Config, LoadedConfig};
use dunlin_node::Node;
use dunlin_subsystems::catalog::file::{self, CatalogError};
use dunlin_subsystems::process::blocking::in_background;
use dunlin_subsystems::referenced_files::{SetupError, check_referenced_files};
use dunlin_subsystems::uploads::Uploads;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::membership::Cluster;

/// Interval at which the node checks whether it has caught up with the metadata log.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time after which a failed check is repeated, because a missing file may have arrived.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Whether this node could start with the newest managed settings of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    Checking,
    Ready,
    Failed(String),
}

/// Keeps `readiness` up to date. Only returns if the node's own configuration is invalid, which no change of the managed
/// settings can correct.
pub async fn keep_checking(
    node: &Arc<Node>,
    local: &LoadedConfig,
    readiness: &watch::Sender<Readiness>,
) -> SetupError {
    // The settings in this node's copy of the log may be outdated.
    while !node.view().await.is_some_and(|view| view.is_current) {
        sleep(POLL_INTERVAL).await;
    }
    let cluster = Cluster::of(node.clone());
    loop {
        let logged = Catalog::from(node.latest());
        let settings = read_settings(&logged, &local.config).await;
        let checked = match &settings {
            Ok(settings) => check_settings(&cluster, local, settings).await,
            Err(error) => Err(error.to_string().into()),
        };
        let changed = wait_for_other_settings(node, logged);
        let Err(error) = checked else {
            readiness.send_replace(Readiness::Ready);
            changed.await;
            readiness.send_replace(Readiness::Checking);
            continue;
        };
        let failed = Readiness::Failed(error.to_string());
        if *readiness.borrow() != failed {
            if let Err(own_error) = check_files(&local.config).await {
                return own_error;
            }
            tracing::error!(
                error = error.to_string(),
                "cannot start with the managed settings, so this node leaves its sessions on other nodes and retries; \
                 roll the settings back, or correct the configuration of this node and restart it"
            );
            readiness.send_replace(failed);
        }
        // The check is repeated in both cases.
        let _ = timeout(RETRY_INTERVAL, changed).await;
    }
}

async fn check_settings(
    cluster: &Cluster,
    local: &LoadedConfig,
    settings: &ManagedSettings,
) -> Result<(), Box<dyn Error>> {
    let uploads = Uploads::new(&local.config.data_dir);
    let merged = local.with_managed(settings, uploads.directory())?;
    let in_use = merged.usable_part_of(settings);
    cluster.fetch_uploads(&uploads, &in_use).await?;
    Ok(check_files(&merged.config).await?)
}

/// Loads the files of a configuration. This also fills the cache of compiled plugins, which shortens the failback.
async fn check_files(config: &Config) -> Result<(), SetupError> {
    let config = config.clone();
    match in_background(move || check_referenced_files(&config).map(drop)).await {
        // The export of traces is checked last.
        Err(SetupError::Telemetry(error)) if error.allows_start() => Ok(()),
        checked => checked,
    }
}

/// Returns the managed settings with which the node would start now.
async fn read_settings(
    logged: &Catalog,
    config: &Config,
) -> Result<ManagedSettings, Box<dyn Error>> {
    let mut catalog = logged.clone();
    if logged.version == 0 {
        // The cluster has none, so this node's file applies.
        let data_dir = config.data_dir.clone();
        let stored = in_background(move || file::read(&data_dir, Selection::WithoutUsers)).await;
        catalog = stored.map_err(|error| CatalogError::Load(config.data_dir.join(FILE), error))?;
    }
    let newest = catalog
        .newest_settings()
        .ok_or("this release cannot parse them")?;
    Ok(newest.settings)
}

/// Waits until the settings differ from those of `known`. Changes of users and bans must not hold up the failback.
async fn wait_for_other_settings(node: &Node, mut known: Catalog) {
    while node.wait_for_other_version(known.version).await {
        let latest = Catalog::from(node.latest());
        if known.version == 0 || latest.kinds_changed_since(&known).contains(Kind::Settings) {
            return;
        }
        known = latest;
    }
    // The node has stopped, which ends the copier.
    std::future::pending().await
}
