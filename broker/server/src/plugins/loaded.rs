//! The loaded plugins.

use std::cell::{Cell, OnceCell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_auth::AccessPolicy;
use dunlin_bridge::Mapper;
use dunlin_plugins::{
    BreakerState, Host, HostSettings, MetricValue, Plugin, PluginClass, PluginSettings,
};
use dunlin_router::{Dispatch, Router};
use tokio::task::spawn_local;

use super::digest::{file_digest, hex};
use super::mapper::PluginMapper;
use super::requests::{PluginRequests, execute_requests, request_channel};
use super::settings::plugin_settings;
use super::stats::PluginStats;
use crate::config::{self, Config, ListenerConfig, StoreKind};

/// Loaded plugins, in the order in which they are called.
pub struct Plugins {
    /// Runtime for plugins. Created with the first plugin, because it reserves address space.
    host: OnceCell<Host>,
    host_settings: HostSettings,
    loaded: Vec<LoadedPlugin>,
}

struct LoadedPlugin {
    wanted: config::PluginConfig,
    settings: PluginSettings,
    plugin: Plugin,
    /// Whether the next reload of the configuration loads the plugin again, even if its file and settings are
    /// unchanged.
    needs_reload: Cell<bool>,
}

impl Plugins {
    /// Creates an empty set of plugins. Requests of plugins to the broker are executed on the current thread through
    /// `dispatch`.
    ///
    /// # Errors
    /// Never fails.
    pub fn start(
        config: &Config,
        router: &Arc<Router>,
        dispatch: &Rc<RefCell<Dispatch>>,
    ) -> Result<Self, String> {
        let (requests, receiver) = request_channel();
        spawn_local(execute_requests(receiver, router.clone(), dispatch.clone()));
        Ok(Self::empty(config, requests))
    }

    /// Loads the configured plugins to check them. Their requests to the broker are not executed.
    ///
    /// # Errors
    /// A plugin cannot be loaded.
    pub fn check(config: &Config) -> Result<Self, String> {
        Self::empty(config, request_channel().0).load(config)
    }

    fn empty(config: &Config, requests: PluginRequests) -> Self {
        Plugins {
            host: OnceCell::new(),
            host_settings: HostSettings {
                code_cache: code_cache(config),
                broker: Arc::new(requests),
            },
            loaded: Vec::new(),
        }
    }

    /// Loads the configured plugins. Reuses plugins with the same settings and file content.
    ///
    /// # Errors
    /// A plugin cannot be loaded. The current plugins are not affected.
    pub fn load(&self, config: &Config) -> Result<Self, String> {
        let load = |wanted: &config::PluginConfig| self.load_one(wanted);
        let loaded = config.plugins.iter().map(load);
        let loaded = loaded.collect::<Result<Vec<_>, _>>()?;
        Ok(Plugins {
            host: self.host.clone(),
            host_settings: self.host_settings.clone(),
            loaded,
        })
    }

    fn load_one(&self, wanted: &config::PluginConfig) -> Result<LoadedPlugin, String> {
        let settings = plugin_settings(wanted);
        let settings = settings.map_err(|error| format!("plugin {}: {error}", wanted.name))?;
        let digest = file_digest(&wanted.path);
        let same = |loaded: &&LoadedPlugin| {
            loaded.wanted.name == wanted.name
                && !loaded.needs_reload.get()
                && loaded.settings == settings
                && Some(loaded.plugin.status().sha256) == digest
        };
        let plugin = match self.loaded.iter().find(same) {
            Some(loaded) => loaded.plugin.clone(),
            None => self.load_new(&wanted.name, &settings)?,
        };
        Ok(LoadedPlugin {
            wanted: wanted.clone(),
            settings,
            plugin,
            needs_reload: Cell::new(false),
        })
    }

    fn load_new(&self, name: &str, settings: &PluginSettings) -> Result<Plugin, String> {
        let host = match self.host.get() {
            Some(host) => host,
            None => {
                let host = Host::new(self.host_settings.clone())?;
                self.host.get_or_init(|| host)
            }
        };
        let plugin = host.load(name, settings);
        let plugin = plugin.map_err(|error| error.to_string())?;
        let status = plugin.status();
        tracing::info!(
            plugin = name,
            class = %status.class,
            version = status.version,
            sha256 = hex(&status.sha256),
            compiled = status.was_compiled,
            "plugin loaded"
        );
        Ok(plugin)
    }

    /// Adds the plugins of a listener to its access policy.
    pub fn extend_policy(&self, access: AccessPolicy, listener: &ListenerConfig) -> AccessPolicy {
        self.extend_chain(access, &listener.label(), true)
    }

    /// Adds the plugins of a bridge to its access policy. `label` identifies the bridge. Authentication plugins are
    /// skipped, because the configuration defines the identity of a bridge.
    pub fn extend_bridge_policy(&self, access: AccessPolicy, label: &str) -> AccessPolicy {
        self.extend_chain(access, label, false)
    }

    fn extend_chain(
        &self,
        mut access: AccessPolicy,
        label: &str,
        authenticates: bool,
    ) -> AccessPolicy {
        for LoadedPlugin { wanted, plugin, .. } in &self.loaded {
            let listeners = &wanted.listeners;
            if !listeners.is_empty() && !listeners.iter().any(|name| name == label) {
                continue;
            }
            access = match plugin {
                Plugin::Auth(_) if !authenticates => access,
                Plugin::Auth(plugin) => access.with_authenticator(plugin.clone()),
                Plugin::Acl(plugin) => access.with_authorizer(plugin.clone()).with_details(),
                Plugin::Filter(plugin) => access.with_filter(plugin.clone()).with_details(),
                // Bridges call these plugins directly, not through access policies.
                Plugin::Bridge(_) | Plugin::Connector(_) => access,
            };
        }
        access
    }

    /// Returns the plugin with this name as the mapper of a bridge.
    ///
    /// # Errors
    /// There is no such plugin, or it is not a bridge plugin.
    pub fn bridge_mapper(&self, name: &str, bridge: &str) -> Result<Arc<dyn Mapper>, String> {
        let mut loaded = self.loaded.iter();
        match loaded.find(|loaded| loaded.wanted.name == name) {
            Some(LoadedPlugin {
                plugin: Plugin::Bridge(plugin),
                ..
            }) => Ok(Arc::new(PluginMapper {
                bridge: bridge.to_owned(),
                plugin: plugin.clone(),
            })),
            Some(_) => Err(format!("map: plugin {name} is not a bridge plugin")),
            None => Err(format!("map: no plugin is named {name:?}")),
        }
    }

    /// Makes the next reload of the configuration load a plugin again. Returns whether the plugin exists.
    pub fn mark_for_reload(&self, name: &str) -> bool {
        let mut loaded = self.loaded.iter();
        let found = loaded.find(|loaded| loaded.wanted.name == name);
        found.map(|loaded| loaded.needs_reload.set(true)).is_some()
    }

    /// Returns the statistics of all plugins.
    pub fn stats(&self) -> Vec<PluginStats> {
        self.loaded.iter().map(stats_of).collect()
    }

    /// Describes each plugin for `dunlin check`.
    pub fn describe(&self) -> Vec<String> {
        let describe = |LoadedPlugin { wanted, plugin, .. }: &LoadedPlugin| {
            let status = plugin.status();
            let what = match status.class {
                PluginClass::Auth => "authenticates clients",
                PluginClass::Acl => "authorizes clients",
                PluginClass::Filter => "filters published messages",
                PluginClass::Bridge => "maps bridged messages",
                PluginClass::Connector => "connects to a remote system",
            };
            let path = wanted.path.display();
            format!("{} {what}: {path}, version {}", wanted.name, status.version)
        };
        self.loaded.iter().map(describe).collect()
    }
}

fn stats_of(LoadedPlugin { wanted, plugin, .. }: &LoadedPlugin) -> PluginStats {
    let status = plugin.status();
    let faults = status.faults.iter();
    let numbers = status.metrics.into_iter();
    PluginStats {
        name: wanted.name.clone(),
        class: status.class.as_str(),
        version: status.version,
        sha256: hex(&status.sha256),
        breaker: match status.breaker_state {
            BreakerState::Closed => "closed",
            BreakerState::Open => "open",
            BreakerState::HalfOpen => "half-open",
        },
        calls: status.calls,
        faults: faults
            .map(|(kind, count)| (kind.as_str(), *count))
            .collect(),
        busy_seconds: status.busy_time.as_secs_f64(),
        call_durations: status.call_durations,
        instances: status.instances as u64,
        memory_bytes: status.memory_bytes as u64,
        log_lines_dropped: status.log_lines_dropped,
        custom_metrics: numbers
            .map(|(name, number)| match number {
                MetricValue::Counter(count) => (name, count as f64),
                MetricValue::Gauge(value) => (name, value),
            })
            .collect(),
    }
}

/// Returns the directory for compiled plugins, or `None` if the broker stores nothing on disk or the data directory
/// doesn't exist yet.
fn code_cache(config: &Config) -> Option<PathBuf> {
    let has_data_dir = config.store == StoreKind::Disk && config.data_dir.is_dir();
    has_data_dir.then(|| config.data_dir.join("plugins"))
}
