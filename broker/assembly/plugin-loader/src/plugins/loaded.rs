//! The loaded plugins.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use data_encoding::HEXLOWER;
use dunlin_api::operations::shadows::Shadow as ShadowReport;
use dunlin_auth::AccessPolicy;
use dunlin_bridge::{ConnectorPlugin, Mapper};
use dunlin_config::remote_systems::{ConnectorPlugins, SystemConfig, SystemError};
use dunlin_config::{Config, ListenerConfig, LoadedConfig, PluginSchemas, StoreKind};
use dunlin_managed::uploads::Uploads;
use dunlin_plugins::{
    ConnectorDirection, Host, HostSettings, MetricValue, Plugin, PluginClass, PluginSettings,
    PluginStatus,
};
use dunlin_router::{Dispatch, Router};
use tokio::task::spawn_local;

use super::code_cache;
use super::connector::PluginConnector;
use super::counts;
use super::digest::file_digest;
use super::error::PluginError;
use super::mapper::PluginMapper;
use super::passed_cases::PassedCases;
use super::pattern_rules::mount_point_warning;
use super::requests::{PluginRequests, execute_requests, request_channel};
use super::settings::{connector_settings, plugin_settings, with_source_file};
use super::shadow::Shadow;
use super::stats::PluginStats;
use crate::births::SparkplugBirthCache;

/// Loaded plugins, in the order in which they are called.
#[derive(Clone)]
pub struct Plugins {
    /// Runtime for plugins. Created with the first plugin, because it reserves address space.
    host: Arc<OnceLock<Host>>,
    host_settings: HostSettings,
    requests: Arc<PluginRequests>,
    purpose: Purpose,
    /// Whether the broker stores its data on disk, and the directory exists.
    has_data_dir: bool,
    loaded: Vec<LoadedPlugin>,
}

/// Reason for loading plugins, which decides how their test cases count.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// A broker starts or reloads. Deployed plugins have passed their cases when they were reviewed.
    Serve,
    /// `dunlin check` predicts a start, and writes no record, because it may run as another user.
    Check,
    /// A broker decides whether it accepts a change of the managed settings.
    Review,
    /// A failover instance loads the plugins that its node runs, without their cases.
    Failover,
}

#[derive(Clone)]
struct LoadedPlugin {
    name: String,
    /// Names of the listeners that use the plugin; all if empty.
    listeners: Vec<String>,
    settings: PluginSettings,
    /// Digests of the TLS files from which the plugin was loaded.
    tls_digests: [Option<[u8; 32]>; 4],
    plugin: Plugin,
    /// The plugin behind the interface of the bridge crate, if it is a connector. Reloads reuse this `Arc` for an
    /// unchanged plugin, because a running connector restarts its WebAssembly instances when it gets a different `Arc`.
    connector: Option<Arc<PluginConnector>>,
    /// Comparison with the active plugin, if this plugin is a shadow.
    shadow: Option<Shadow>,
    /// Whether the next reload of the configuration loads the plugin again, even if its file and settings are
    /// unchanged.
    needs_reload: Arc<AtomicBool>,
    /// Last status of the copy that this one has replaced because of `needs_reload`.
    earlier: Option<PluginStatus>,
}

impl LoadedPlugin {
    fn status(&self) -> PluginStatus {
        let mut status = self.plugin.status();
        if let Some(earlier) = &self.earlier {
            counts::add(&mut status, earlier);
        }
        status
    }
}

impl Plugins {
    /// Creates an empty set of plugins. Requests of plugins to the broker are executed on the current thread through
    /// `dispatch`.
    ///
    /// # Errors
    /// Never fails.
    pub fn start(
        loaded: &LoadedConfig,
        router: &Arc<Router>,
        dispatch: &Rc<RefCell<Dispatch>>,
    ) -> Result<Self, PluginError> {
        let (requests, receiver) =
            request_channel(&loaded.config, SparkplugBirthCache::new(router));
        spawn_local(execute_requests(receiver, router.clone(), dispatch.clone()));
        let purpose = if loaded.is_failover {
            Purpose::Failover
        } else {
            Purpose::Serve
        };
        Ok(Self::empty(&loaded.config, purpose, requests))
    }

    /// Loads the configured plugins to check them. Their requests to the broker are not executed.
    ///
    /// # Errors
    /// A plugin cannot be loaded.
    pub fn check(config: &Config) -> Result<Self, PluginError> {
        let (requests, _) = request_channel(config, Arc::default());
        Self::empty(config, Purpose::Check, requests).load(config)
    }

    /// Returns these plugins as the base for checking a change of the managed settings, in which new versions of deployed
    /// plugins must pass their test cases too.
    #[must_use]
    pub fn for_review(mut self) -> Self {
        self.purpose = Purpose::Review;
        self
    }

    fn empty(config: &Config, purpose: Purpose, requests: PluginRequests) -> Self {
        let has_data_dir = config.store == StoreKind::Disk && config.data_dir.is_dir();
        let code_cache = match purpose {
            _ if !has_data_dir => None,
            Purpose::Serve | Purpose::Review => Some(code_cache::of_node(&config.data_dir)),
            Purpose::Check => code_cache::for_check(&config.data_dir),
            Purpose::Failover => code_cache::of_failover_instance(&config.data_dir),
        };
        let requests = Arc::new(requests);
        Plugins {
            host: Arc::default(),
            host_settings: HostSettings {
                code_cache,
                broker: requests.clone(),
            },
            requests,
            purpose,
            has_data_dir,
            loaded: Vec::new(),
        }
    }

    /// Loads the configured plugins. Reuses plugins with the same settings and file content.
    ///
    /// # Errors
    /// A plugin cannot be loaded. The current plugins are not affected.
    pub fn load(&self, config: &Config) -> Result<Self, PluginError> {
        self.load_selected(config, |_| true)
    }

    /// Like [`load`](Self::load) with the configuration in effect, but reads only the files of the plugin with this name.
    ///
    /// # Errors
    /// The plugin cannot be loaded. The current plugins are not affected.
    pub fn load_one(&self, config: &Config, name: &str) -> Result<Self, PluginError> {
        self.load_selected(config, |other| other == name)
    }

    fn load_selected(
        &self,
        config: &Config,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<Self, PluginError> {
        let kept = |name: &str| {
            let loaded = self.loaded.iter().find(|loaded| loaded.name == name);
            loaded.filter(|_| !is_selected(name)).cloned()
        };
        let plugins = config.plugins.iter();
        let plugins =
            plugins.map(|it| kept(&it.name).map_or_else(|| self.load_plugin(it, config), Ok));
        let connectors = config.remote_systems.connectors.iter();
        let connectors =
            connectors.map(|it| kept(&it.name).map_or_else(|| self.load_connector(it, config), Ok));
        let mut loaded: Vec<_> = plugins.chain(connectors).collect::<Result<_, _>>()?;
        start_shadows(&mut loaded, config)?;
        Ok(Plugins {
            host: self.host.clone(),
            host_settings: self.host_settings.clone(),
            requests: self.requests.clone(),
            purpose: self.purpose,
            has_data_dir: self.has_data_dir,
            loaded,
        })
    }

    /// Applies the limits of a reloaded configuration to the messages that plugins publish.
    pub fn set_limits(&self, config: &Config) {
        self.requests.set_limits(config);
    }

    fn load_plugin(
        &self,
        wanted: &dunlin_config::PluginConfig,
        config: &Config,
    ) -> Result<LoadedPlugin, PluginError> {
        let invalid = |error| PluginError::Section("plugin", wanted.name.clone(), Box::new(error));
        let mut settings = plugin_settings(wanted).map_err(invalid)?;
        let mut systems = config.remote_systems.iter();
        settings.is_mapper = systems.any(|(_, system)| system.map() == Some(&wanted.name));
        let loaded = self.reuse_or_load(&wanted.name, settings, config);
        let mut loaded = loaded.map_err(|error| with_source_file(error, &wanted.config))?;
        if let Plugin::Connector(_) = loaded.plugin {
            return Err(invalid(PluginError::IsConnector));
        }
        loaded.listeners.clone_from(&wanted.listeners);
        if loaded.plugin.manifest().name == "acl-pattern"
            && let Some(advice) =
                mount_point_warning(&loaded.settings.config, &wanted.listeners, config)
        {
            tracing::warn!(
                plugin = wanted.name,
                advice,
                "a rule of a plugin cannot work as written"
            );
        }
        Ok(loaded)
    }

    fn load_connector(
        &self,
        wanted: &dunlin_config::ConnectorConfig,
        config: &Config,
    ) -> Result<LoadedPlugin, PluginError> {
        let invalid =
            |error| PluginError::Section("connector", wanted.name.clone(), Box::new(error));
        let settings = connector_settings(wanted).map_err(invalid)?;
        let loaded = self.reuse_or_load(&wanted.name, settings, config);
        let mut loaded = loaded.map_err(|error| with_source_file(error, &wanted.config))?;
        let Plugin::Connector(plugin) = &loaded.plugin else {
            let class = loaded.plugin.status().class.as_str();
            return Err(invalid(PluginError::NotConnector(
                wanted.path.clone(),
                class,
            )));
        };
        let directions = [
            ("topics", &wanted.topics, ConnectorDirection::Send),
            (
                "incoming_topics",
                &wanted.incoming_topics,
                ConnectorDirection::Receive,
            ),
        ];
        for (key, _, direction) in directions.iter().filter(|it| !it.1.is_empty()) {
            let checked = plugin.check(*direction);
            checked.map_err(|error| invalid(PluginError::Direction(key, error)))?;
        }
        let (address, plugin) = (wanted.address(), plugin.clone());
        loaded
            .connector
            .get_or_insert_with(|| Arc::new(PluginConnector { address, plugin }));
        Ok(loaded)
    }

    fn reuse_or_load(
        &self,
        name: &str,
        mut settings: PluginSettings,
        config: &Config,
    ) -> Result<LoadedPlugin, PluginError> {
        // Other plugins keep their state when the proxy changes.
        if settings.uses_network() {
            settings.proxy = config.outbound_proxy.resolve()?;
        }
        let tls = &settings.tls;
        let tls_files = [
            &tls.authorities,
            &tls.certificate,
            &tls.key,
            &tls.pinned_certificates,
        ];
        let tls_digests = tls_files.map(|file| file_digest(file.as_ref()?));
        let same = |loaded: &&LoadedPlugin| {
            loaded.name == name
                && !loaded.needs_reload.load(Ordering::Relaxed)
                && loaded.settings == settings
                && loaded.tls_digests == tls_digests
                && (settings.builtin.is_some()
                    || Some(loaded.plugin.status().sha256) == file_digest(&settings.path))
        };
        if let Some(loaded) = self.loaded.iter().find(same) {
            return Ok(loaded.clone());
        }
        Ok(LoadedPlugin {
            name: name.to_owned(),
            listeners: Vec::new(),
            plugin: self.load_new(name, &settings, config)?,
            settings,
            tls_digests,
            connector: None,
            shadow: None,
            needs_reload: Arc::default(),
            earlier: None,
        })
    }

    fn load_new(
        &self,
        name: &str,
        settings: &PluginSettings,
        config: &Config,
    ) -> Result<Plugin, PluginError> {
        let host = match self.host.get() {
            Some(host) => host,
            None => {
                let host = Host::new(self.host_settings.clone())?;
                self.host.get_or_init(|| host)
            }
        };
        let plugin = self.load_and_test(host, name, settings, &config.data_dir)?;
        let status = plugin.status();
        tracing::info!(
            plugin = name,
            class = %status.class,
            version = status.version,
            sha256 = HEXLOWER.encode(&status.sha256),
            compiled = status.was_compiled,
            "plugin loaded"
        );
        Ok(plugin)
    }

    /// Loads a plugin. A failed test case is only an error for a version that was never accepted.
    fn load_and_test(
        &self,
        host: &Host,
        name: &str,
        settings: &PluginSettings,
        data_dir: &Path,
    ) -> Result<Plugin, PluginError> {
        let without_cases = PluginSettings {
            cases: None,
            ..settings.clone()
        };
        if settings.cases.is_none() || self.purpose == Purpose::Failover {
            return Ok(host.load(name, &without_cases)?);
        }
        let passed = PassedCases::of(settings, data_dir).filter(|_| self.has_data_dir);
        let is_accepted = self.purpose != Purpose::Review && is_deployed(settings, data_dir)
            || passed.as_ref().is_some_and(PassedCases::exists);
        // A new disk or a restore has no record, and no running version that could stay in place.
        let is_running = self.loaded.iter().any(|loaded| loaded.name == name);
        let with_cases = PluginSettings {
            skips_expired_cases: self.purpose != Purpose::Review && !is_running,
            ..settings.clone()
        };
        let plugin = match host.load(name, &with_cases) {
            Err(error) if is_accepted => {
                let plugin = host.load(name, &without_cases)?;
                tracing::warn!(%error, "a plugin fails a test case that it has passed before, using it anyway; update the case before the next change of the plugin");
                plugin
            }
            loaded => loaded?,
        };
        if let Some(passed) = passed.filter(|_| self.purpose != Purpose::Check) {
            passed.store();
        }
        Ok(plugin)
    }

    /// Adds the plugins of a listener to its access policy.
    pub fn extend_policy(&self, access: AccessPolicy, listener: &ListenerConfig) -> AccessPolicy {
        self.add_plugins_to_policy(access, &listener.label(), true)
    }

    /// Adds the plugins of a bridge to its access policy. `label` identifies the bridge. Authentication plugins are
    /// skipped, because the configuration defines the identity of a bridge.
    pub fn extend_bridge_policy(&self, access: AccessPolicy, label: &str) -> AccessPolicy {
        self.add_plugins_to_policy(access, label, false)
    }

    fn add_plugins_to_policy(
        &self,
        mut access: AccessPolicy,
        label: &str,
        authenticates: bool,
    ) -> AccessPolicy {
        let used = self.loaded.iter().filter(|LoadedPlugin { listeners, .. }| {
            listeners.is_empty() || listeners.iter().any(|name| name == label)
        });
        for LoadedPlugin { plugin, .. } in used.clone().filter(|loaded| !loaded.settings.is_shadow)
        {
            let shadows = used.clone().filter_map(|loaded| loaded.shadow.as_ref());
            let shadows = shadows.filter(|shadow| shadow.is_shadow_of(plugin));
            access = match plugin {
                Plugin::Auth(_) if !authenticates => access,
                Plugin::Auth(plugin) => {
                    let plugin = shadows.fold(plugin.clone() as _, Shadow::wrap_authenticator);
                    access.with_authenticator(plugin)
                }
                Plugin::Acl(plugin) => {
                    let plugin = shadows.fold(plugin.clone() as _, Shadow::wrap_authorizer);
                    access.with_authorizer(plugin).with_client_details()
                }
                Plugin::Filter(plugin) => access.with_filter(plugin.clone()).with_client_details(),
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
    pub fn bridge_mapper(&self, name: &str, bridge: &str) -> Result<Arc<dyn Mapper>, PluginError> {
        let mut loaded = self.loaded.iter();
        match loaded.find(|loaded| loaded.name == name) {
            Some(LoadedPlugin {
                plugin: Plugin::Bridge(plugin),
                ..
            }) => Ok(Arc::new(PluginMapper {
                bridge: bridge.to_owned(),
                plugin: plugin.clone(),
            })),
            Some(_) => Err(PluginError::NotMapper(name.into())),
            None => Err(PluginError::UnknownMapper(name.into())),
        }
    }

    /// Makes the next reload of the configuration load a plugin again. Returns whether the plugin exists.
    pub fn mark_for_reload(&self, name: &str) -> bool {
        let mut loaded = self.loaded.iter();
        let found = loaded.find(|loaded| loaded.name == name);
        found
            .map(|loaded| loaded.needs_reload.store(true, Ordering::Relaxed))
            .is_some()
    }

    /// Continues the counters of the marked plugins in `replaced`, unless their code has changed. Call this at the moment
    /// of the replacement, so that no counter ever falls.
    pub fn keep_counts_of(&mut self, replaced: &Plugins) {
        for loaded in &mut self.loaded {
            let is_predecessor = |old: &&LoadedPlugin| {
                old.name == loaded.name
                    && old.needs_reload.load(Ordering::Relaxed)
                    && !Arc::ptr_eq(&old.needs_reload, &loaded.needs_reload)
            };
            if let Some(old) = replaced.loaded.iter().find(is_predecessor) {
                let sha256 = loaded.plugin.status().sha256;
                loaded.earlier = Some(old.status()).filter(|status| status.sha256 == sha256);
            }
        }
    }

    /// Returns the results of the shadow plugins. `node` is the name of this node.
    pub fn shadow_reports(&self, node: &str) -> Vec<ShadowReport> {
        let shadows = self
            .loaded
            .iter()
            .filter_map(|loaded| loaded.shadow.as_ref());
        shadows.map(|shadow| shadow.report(node)).collect()
    }

    /// Returns the statistics of all plugins.
    pub fn stats(&self) -> Vec<PluginStats> {
        self.loaded.iter().map(stats_of).collect()
    }

    /// Returns the JSON Schemas of the plugins and connectors that have one.
    pub fn schemas(&self) -> PluginSchemas {
        let schema = |loaded: &LoadedPlugin| {
            Some((
                loaded.name.clone(),
                loaded.plugin.manifest().schema.clone()?,
            ))
        };
        self.loaded.iter().filter_map(schema).collect()
    }

    /// Describes each plugin for `dunlin check`.
    pub fn describe(&self) -> Vec<String> {
        let describe = |LoadedPlugin {
                            name,
                            settings,
                            plugin,
                            ..
                        }: &LoadedPlugin| {
            let status = plugin.status();
            let what = match status.class {
                _ if settings.is_shadow => "is a shadow and decides nothing",
                PluginClass::Auth => "authenticates clients",
                PluginClass::Acl => "authorizes clients",
                PluginClass::Filter => "filters published messages",
                PluginClass::Bridge => "maps bridged messages",
                PluginClass::Connector => "connects to a remote system",
            };
            let path = settings.path.display();
            format!("{name} {what}: {path}, version {}", status.version)
        };
        self.loaded.iter().map(describe).collect()
    }
}

impl ConnectorPlugins for Plugins {
    fn connector(&self, name: &str) -> Result<Arc<dyn ConnectorPlugin>, SystemError> {
        let loaded = self.loaded.iter().find(|loaded| loaded.name == name);
        match loaded.and_then(|loaded| loaded.connector.clone()) {
            Some(connector) => Ok(connector),
            None => Err(SystemError::PluginNotLoaded),
        }
    }
}

/// Pairs each shadow with its active plugin. A comparison keeps its results if both plugins were reused. `loaded` starts
/// with the plugins of `config`, in their order.
fn start_shadows(loaded: &mut [LoadedPlugin], config: &Config) -> Result<(), PluginError> {
    for (index, wanted) in config.plugins.iter().enumerate() {
        let is_active = |other: &&LoadedPlugin| wanted.shadows.as_ref() == Some(&other.name);
        let Some(active) = loaded.iter().find(is_active) else {
            debug_assert!(wanted.shadows.is_none(), "the configuration was checked");
            continue;
        };
        let LoadedPlugin { plugin, shadow, .. } = &loaded[index];
        if shadow
            .as_ref()
            .is_some_and(|shadow| shadow.is_shadow_of(&active.plugin))
        {
            continue;
        }
        let invalid = |error| PluginError::Section("plugin", wanted.name.clone(), Box::new(error));
        let shadow = Shadow::start(plugin, &active.plugin).map_err(invalid)?;
        loaded[index].shadow = Some(shadow);
    }
    Ok(())
}

fn stats_of(loaded: &LoadedPlugin) -> PluginStats {
    let status = loaded.status();
    let faults = status.faults.iter();
    let numbers = status.metrics.into_iter();
    PluginStats {
        name: loaded.name.clone(),
        class: status.class.as_str(),
        is_shadow: loaded.settings.is_shadow,
        version: status.version,
        sha256: HEXLOWER.encode(&status.sha256),
        breaker: status.breaker_state.into(),
        paused_tenants: status.paused_tenants,
        is_paused_outside_tenants: status.is_paused_outside_tenants,
        key_set_failure: status.key_set_failure,
        recurring_fault: status.recurring_fault,
        login_outage: status.login_outage,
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

/// Returns whether a plugin and its test cases are built in or uploaded, so that neither can have changed since the cluster
/// has accepted them.
fn is_deployed(settings: &PluginSettings, data_dir: &Path) -> bool {
    let uploads = Uploads::new(data_dir);
    let is_upload = |path: &Path| path.starts_with(uploads.directory());
    let has_fixed_code = settings.builtin.is_some() || is_upload(&settings.path);
    has_fixed_code && settings.cases.as_deref().is_some_and(is_upload)
}
