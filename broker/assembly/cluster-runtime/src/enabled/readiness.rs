//! Checks whether a returning node could start with the managed settings of its cluster.

use std::error::Error;
use std::sync::Arc;

use dunlin_catalog::Catalog;
use dunlin_catalog::files::{FILE, Selection};
use dunlin_config::managed::ManagedSettings;
use dunlin_config::{Config, ConfigSnapshot, LoadedConfig};
use dunlin_managed::catalog::file::{self, CatalogError};
use dunlin_managed::uploads::Uploads;
use dunlin_node::Node;
use dunlin_os::blocking::in_background;
use dunlin_preflight::{SetupError, check_referenced_files};
use dunlin_reconciler::ReadinessChecks;

use super::instances::Instances;
use super::membership::Cluster;

pub struct Checks<'a> {
    pub node: &'a Arc<Node>,
    /// Configuration without managed settings.
    pub local: &'a LoadedConfig,
    /// Gets each configuration that has passed the checks.
    pub instances: &'a Instances,
}

impl ReadinessChecks for Checks<'_> {
    type Error = SetupError;

    async fn is_log_current(&self) -> bool {
        self.node.view().await.is_some_and(|view| view.is_current)
    }

    async fn read_stored_catalog(&self) -> Result<Catalog, Box<dyn Error>> {
        let data_dir = self.local.config.data_dir.clone();
        let path = data_dir.join(FILE);
        let stored = in_background(move || file::read(&data_dir, Selection::WithoutUsers)).await;
        Ok(stored.map_err(|error| CatalogError::Load(path, error))?)
    }

    async fn check_settings(&self, settings: &ManagedSettings) -> Result<(), Box<dyn Error>> {
        let uploads = Uploads::new(&self.local.config.data_dir);
        let merged = self.local.with_managed(settings, uploads.directory())?;
        let in_use = merged.usable_part_of(settings);
        let cluster = Cluster::of(self.node.clone());
        cluster.fetch_uploads(&uploads, &in_use).await?;
        check_files(&merged.config).await?;
        self.instances.configure(ConfigSnapshot::capture(&merged));
        Ok(())
    }

    async fn check_own_configuration(&self) -> Result<(), SetupError> {
        check_files(&self.local.config).await
    }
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
