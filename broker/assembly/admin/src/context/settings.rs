//! Managed settings of the running broker.

use dunlin_config::managed::ManagedSettings;
use dunlin_config::{LoadedConfig, PluginSchemas};
use dunlin_os::blocking::in_background;
use dunlin_plugin_loader::plugins::Plugins;
use dunlin_preflight::{check_loaded_files, review_referenced_files};
use dunlin_reconciler::partitions;

use super::broker::Admin;
use crate::peers::request::BoxError;

impl Admin {
    /// Adds managed settings to a configuration, and fetches the files that they need.
    ///
    /// # Errors
    /// The settings are invalid on this node, or a file is unavailable.
    pub async fn add_managed_settings(
        &self,
        local: &LoadedConfig,
        settings: &ManagedSettings,
    ) -> Result<LoadedConfig, BoxError> {
        let uploads = self.uploads();
        let merged = local.with_managed(settings, uploads.directory())?;
        // A failover instance has copies of its parent's files.
        if !merged.is_failover {
            let in_use = merged.usable_part_of(settings);
            self.cluster.fetch_uploads(&uploads, &in_use).await?;
        }
        Ok(merged)
    }

    /// Takes the steps of a reload that have no effect: compiles plugins, runs their test cases, and reads all files.
    ///
    /// # Errors
    /// The reason why a reload would be refused, one problem per line.
    pub(crate) async fn check_configuration(
        &self,
        local: &LoadedConfig,
        settings: &ManagedSettings,
    ) -> Result<Plugins, String> {
        let _turn = self.config.checking.lock().await;
        let merged = self
            .add_managed_settings(local, settings)
            .await
            .map_err(|error| error.to_string())?;
        let config = &merged.config;
        partitions::check_reload(&self.config.running().current.config, config, &self.router)
            .map_err(|error| error.to_string())?;
        let loaded = review_referenced_files(config, &self.listeners).await;
        let checked = loaded.and_then(|(plugins, files)| {
            check_loaded_files(config, &plugins, &files).map(|_| plugins)
        });
        checked.map_err(|error| error.to_string())
    }

    /// Returns the schemas of the running plugins, if these are the plugins of `settings`. Another plugin's schema could
    /// reveal a secret.
    pub(crate) fn schemas_for(&self, settings: &ManagedSettings) -> PluginSchemas {
        let current = &self.config.running().current;
        if current.usable_part_of(&current.managed) != *settings {
            return PluginSchemas::new();
        }
        self.listeners.borrow().plugins().schemas()
    }

    /// Deletes uploaded files that are no longer needed. Keeps those of the `candidate` for the next settings.
    pub(crate) async fn prune_uploads(&self, candidate: &ManagedSettings) {
        let history = &self.catalog.current().settings();
        let in_use = [
            candidate,
            &history.current(),
            &self.config.running().current.managed,
        ]
        .map(ManagedSettings::uploads);
        let needed = in_use.into_iter().flatten().collect();
        let earlier = history.uploads();
        let uploads = self.uploads();
        let pruned = in_background(move || uploads.prune(&needed, &earlier)).await;
        if let Err(error) = pruned
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot delete unused files in the directory `uploads` of data_dir, trying again at the next change");
        }
    }
}
