//! Replaces the `plugins` module in builds without the feature `plugins`. Configurations with plugins are rejected.

#[path = "stats.rs"]
mod stats;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_auth::AccessPolicy;
use dunlin_bridge::{ConnectorPlugin, Mapper};
use dunlin_config::remote_systems::ConnectorPlugins;
use dunlin_config::{Config, ListenerConfig, LoadedConfig};
use dunlin_router::{Dispatch, Router};
pub use stats::PluginStats;

/// `dunlin plugin check` and `dunlin plugin test`. Both fail in this build.
pub mod tool {
    use std::path::Path;

    const ABSENT: &str =
        "this dunlin was built without plugins; use one built with the default features";

    pub fn check(_: &Path) -> Result<(), String> {
        Err(ABSENT.into())
    }

    pub fn test(_: &Path, _: &Path, _: Option<&Path>, _: Option<&Path>) -> Result<(), String> {
        Err(ABSENT.into())
    }
}

/// Placeholder for the loaded plugins.
pub struct Plugins(());

impl ConnectorPlugins for Plugins {
    fn connector(&self, _: &str) -> Result<Arc<dyn ConnectorPlugin>, String> {
        Err("this dunlin was built without plugins; use one built with the default features".into())
    }
}

impl Plugins {
    pub fn set_limits(&self, _: &Config) {}

    pub fn start(
        _: &LoadedConfig,
        _: &Arc<Router>,
        _: &Rc<RefCell<Dispatch>>,
    ) -> Result<Self, String> {
        Ok(Plugins(()))
    }

    /// Fails if the configuration contains a plugin, because this build can't load plugins.
    pub fn check(config: &Config) -> Result<Self, String> {
        Plugins(()).load(config)
    }

    /// Fails if the configuration contains a plugin, because this build can't load plugins.
    pub fn load(&self, config: &Config) -> Result<Self, String> {
        match config.plugins.first() {
            None => Ok(Plugins(())),
            Some(plugin) => Err(format!(
                "plugin {}: this dunlin was built without plugins; use one built with the default features",
                plugin.name
            )),
        }
    }

    pub fn extend_policy(&self, access: AccessPolicy, _: &ListenerConfig) -> AccessPolicy {
        access
    }

    pub fn extend_bridge_policy(&self, access: AccessPolicy, _: &str) -> AccessPolicy {
        access
    }

    pub fn bridge_mapper(&self, name: &str, _: &str) -> Result<Arc<dyn Mapper>, String> {
        Err(format!("map: no plugin is named {name:?}"))
    }

    pub fn mark_for_reload(&self, _: &str) -> bool {
        false
    }

    pub fn stats(&self) -> Vec<PluginStats> {
        Vec::new()
    }

    pub fn schemas(&self) -> Vec<serde_json::Value> {
        Vec::new()
    }

    pub fn describe(&self) -> Vec<String> {
        Vec::new()
    }
}
