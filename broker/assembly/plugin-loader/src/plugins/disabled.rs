//! Replaces the `plugins` module in builds without the feature `plugins`. Configurations with plugins are rejected.

#[path = "error.rs"]
mod error;
#[path = "stats.rs"]
mod stats;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_api::operations::shadows::Shadow as ShadowReport;
use dunlin_auth::AccessPolicy;
use dunlin_bridge::{ConnectorPlugin, Mapper};
use dunlin_config::remote_systems::{ConnectorPlugins, SystemError};
use dunlin_config::{Config, ListenerConfig, LoadedConfig, PluginSchemas};
use dunlin_router::{Dispatch, Router};
pub use error::PluginError;
pub use stats::PluginStats;

/// `dunlin plugin list`, `check` and `test`, which all fail in this build.
pub mod tool {
    use std::path::Path;

    use super::error::PluginError;

    pub fn list() -> Result<Vec<[String; 3]>, PluginError> {
        Err(PluginError::NotBuilt)
    }

    pub fn check(_: &Path, _: &mut dyn FnMut(String)) -> Result<(), PluginError> {
        Err(PluginError::NotBuilt)
    }

    pub fn test(
        _: &Path,
        _: &Path,
        _: Option<&Path>,
        _: Option<&Path>,
        _: &mut dyn FnMut(String),
    ) -> Result<(), PluginError> {
        Err(PluginError::NotBuilt)
    }
}

/// Placeholder for the loaded plugins.
#[derive(Clone)]
pub struct Plugins(());

impl ConnectorPlugins for Plugins {
    fn connector(&self, _: &str) -> Result<Arc<dyn ConnectorPlugin>, SystemError> {
        Err(SystemError::NotBuilt("plugins"))
    }
}

impl Plugins {
    pub fn set_limits(&self, _: &Config) {}

    pub fn start(
        _: &LoadedConfig,
        _: &Arc<Router>,
        _: &Rc<RefCell<Dispatch>>,
    ) -> Result<Self, PluginError> {
        Ok(Plugins(()))
    }

    /// Fails if the configuration contains a plugin, because this build can't load plugins.
    pub fn check(config: &Config) -> Result<Self, PluginError> {
        Plugins(()).load(config)
    }

    #[must_use]
    pub fn for_review(self) -> Self {
        self
    }

    /// Fails if the configuration contains a plugin, because this build can't load plugins.
    pub fn load(&self, config: &Config) -> Result<Self, PluginError> {
        match config.plugins.first() {
            None => Ok(Plugins(())),
            Some(plugin) => Err(PluginError::Section(
                "plugin",
                plugin.name.clone(),
                Box::new(PluginError::NotBuilt),
            )),
        }
    }

    pub fn load_one(&self, config: &Config, _: &str) -> Result<Self, PluginError> {
        self.load(config)
    }

    pub fn extend_policy(&self, access: AccessPolicy, _: &ListenerConfig) -> AccessPolicy {
        access
    }

    pub fn extend_bridge_policy(&self, access: AccessPolicy, _: &str) -> AccessPolicy {
        access
    }

    pub fn bridge_mapper(&self, name: &str, _: &str) -> Result<Arc<dyn Mapper>, PluginError> {
        Err(PluginError::UnknownMapper(name.into()))
    }

    pub fn mark_for_reload(&self, _: &str) -> bool {
        false
    }

    pub fn keep_counts_of(&mut self, _: &Plugins) {}

    pub fn shadow_reports(&self, _: &str) -> Vec<ShadowReport> {
        Vec::new()
    }

    pub fn stats(&self) -> Vec<PluginStats> {
        Vec::new()
    }

    pub fn schemas(&self) -> PluginSchemas {
        PluginSchemas::new()
    }

    pub fn describe(&self) -> Vec<String> {
        Vec::new()
    }
}
