//! Managed settings during a start.
//!
//! A node begins with the settings in its data directory, so that it compiles their plugins before other nodes depend on it.
//! They may be outdated, so no client is served and no bridge runs until the node has those of its cluster.

use std::time::Duration;

use dunlin_config::LoadedConfig;
use dunlin_managed::catalog::file::with_stored_settings;
use dunlin_managed::uploads::Uploads;
use dunlin_process::node_identity::is_clustered;
use tokio::time::{Instant, sleep};

use super::parts::Parts;
use crate::error::Error;

/// Time for which a starting node looks for a node that has an uploaded file.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
const FETCH_INTERVAL: Duration = Duration::from_millis(250);

/// Adds the managed settings from the data directory.
pub fn add_stored(local: LoadedConfig) -> Result<LoadedConfig, Error> {
    if local.is_failover {
        return Ok(local);
    }
    let merged =
        with_stored_settings(&local).map_err(|invalid| Error::ManagedSettings(invalid.into()));
    let verified = merged.and_then(|mut merged| {
        let uploads = Uploads::new(&local.config.data_dir);
        for digest in merged.usable_part_of(&merged.managed).uploads() {
            let Err(missing) = uploads.read(digest) else {
                continue;
            };
            // A node of a cluster fetches the file from another node instead.
            if is_clustered(&local.config) || !merged.skip_lost_upload(digest) {
                return Err(Error::ManagedSettings(missing.into()));
            }
            tracing::warn!(
                error = missing.to_string(),
                "cannot read a shadow plugin or test cases, starting without them; reloads fail until the file is \
                 back or the settings no longer name it"
            );
        }
        Ok(merged)
    });
    verified.or_else(|error| postpone(&local, error))
}

/// Handles an error of the stored settings. A node of a cluster continues with its local configuration, because the
/// cluster may have newer settings or an intact file.
pub fn postpone(loaded: &LoadedConfig, error: Error) -> Result<LoadedConfig, Error> {
    if !is_clustered(&loaded.config) {
        return Err(Error::StartWithSettings(error.into()));
    }
    tracing::warn!(
        error = error.to_string(),
        "cannot use the stored managed settings, waiting for those of the cluster"
    );
    Ok(loaded.local().clone())
}

/// Returns the configuration with the newest managed settings, once this node has their files.
pub async fn fetch_newest(parts: &Parts, loaded: &LoadedConfig) -> Result<LoadedConfig, Error> {
    let uploads = Uploads::new(&loaded.config.data_dir);
    let deadline = Instant::now() + FETCH_TIMEOUT;
    loop {
        let settings = parts.catalog.settings.wanted();
        let merged = loaded
            .with_managed(&settings, uploads.directory())
            .map_err(|invalid| Error::ManagedSettings(invalid.into()))?;
        let in_use = merged.usable_part_of(&settings);
        match parts.core.cluster.fetch_uploads(&uploads, &in_use).await {
            Ok(()) => return Ok(merged),
            Err(error) if Instant::now() > deadline => {
                return Err(Error::ManagedSettings(error.into()));
            }
            Err(_) => sleep(FETCH_INTERVAL).await,
        }
    }
}
