//! Remote systems from the configuration, ready to start. A reload restarts a running system only if its specification
//! has changed.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use dunlin_auth::{AccessPolicy, AllowAnonymous};
use dunlin_bridge::{RemoteSystem, SettingsError, SystemSettings};
use dunlin_config::remote_systems::{SystemConfig, SystemError, local_client_id};
use dunlin_config::{Config, wiring};
use dunlin_listeners::{AccessFiles, ListenerError};
use dunlin_net::client::OutboundProxy;
use dunlin_plugin_loader::plugins::{PluginError, Plugins};
use dunlin_router::{Partition, Router};

use crate::replaceable::ReplaceableMapper;

/// Reason why a remote system cannot be started with a configuration.
#[derive(Debug, thiserror::Error)]
#[error("{subject}: {cause}")]
pub struct BridgeError {
    /// Kind and name of the remote system, such as `webhook app`.
    subject: String,
    cause: Box<Cause>,
}

impl BridgeError {
    fn new(system: &dyn SystemConfig, cause: Cause) -> Self {
        BridgeError {
            subject: format!("{} {}", system.kind(), system.name()),
            cause: cause.into(),
        }
    }
}

/// Step at which the preparation of a remote system has failed.
#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Section(#[from] SystemError),
    #[error(transparent)]
    Mapper(#[from] PluginError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Access(#[from] ListenerError),
}

/// Settings and files from which a remote system was created. A reload of the configuration compares them to detect
/// changes.
pub struct SystemSpec {
    /// Name of the remote system in the configuration.
    pub name: String,
    pub partition: Option<Partition>,
    /// Whether the system is a webhook or connector.
    pub(super) may_have_partitions: bool,
    /// Address of the remote system, without secrets.
    pub address: String,
    /// Topic on which skipped messages are published.
    pub dead_letter_topic: Option<String>,
    pub(super) settings: Arc<dyn SystemSettings>,
    /// Modification times of the files that the settings refer to.
    files: Vec<Option<SystemTime>>,
}

impl PartialEq for SystemSpec {
    fn eq(&self, other: &Self) -> bool {
        *self.settings == *other.settings && self.files == other.files
    }
}

impl SystemSpec {
    /// Returns the name with the partition, which identifies the session.
    pub fn session_name(&self) -> String {
        Partition::append_to(&self.name, self.partition.as_ref())
    }

    /// Copies the settings from `next` that can change without restarting the remote system. `next` must equal `self`.
    pub fn update(&mut self, next: &SystemSpec) {
        self.settings.update(&*next.settings);
        self.address.clone_from(&next.address);
    }

    /// Returns the kind of the remote system, such as `webhook`.
    pub fn kind(&self) -> &'static str {
        self.settings.id().kind().name
    }

    /// Returns the topic filters in this broker on which messages are exchanged.
    pub fn topics(&self) -> Vec<String> {
        let topics = self.settings.local_topics().into_iter();
        topics.map(|(filter, _)| filter).collect()
    }
}

/// A configured remote system whose settings and files have been checked.
pub struct PreparedSystem {
    pub instance: SystemInstance,
    /// Access rules for the connections to this broker.
    pub access: AccessPolicy,
    /// Limit for the unacknowledged messages of a webhook or connector.
    pub(super) window: Option<Window>,
}

/// Changes of the remote systems after one plugin was loaded again.
pub struct PluginChange {
    /// Systems that are the plugin, or use it as `map`.
    pub(super) systems: Vec<PreparedSystem>,
    /// Access rules of all other systems, by name. The plugin may be one that checks or filters their messages.
    pub(super) policies: HashMap<String, AccessPolicy>,
}

/// Limit for the unacknowledged messages that this broker sends to one partition of a webhook or connector.
#[derive(Clone, Copy)]
pub(super) struct Window {
    pub bytes: u32,
    /// Whether the partition's share of `limits.memory` is less than its settings ask for.
    pub is_reduced: bool,
}

impl Window {
    /// Returns `None` for a remote system with the limits of ordinary clients.
    fn new(
        config: &Config,
        system: &dyn SystemConfig,
        partition: Option<&Partition>,
    ) -> Option<Self> {
        let of_clients = u32::try_from(config.limits.inflight_bytes.0).unwrap_or(u32::MAX);
        let wanted = system.session_limits()?.inflight_bytes.max(of_clients);
        let partitions = partition.map_or(1, |partition| partition.partitioning().count());
        let share = wiring::partition_buffer_bytes(config, partitions);
        Some(Window {
            bytes: wanted.min(share),
            is_reduced: share < wanted,
        })
    }
}

/// A remote system that can be started, and the specification from which it was created.
pub struct SystemInstance {
    pub spec: SystemSpec,
    pub system: RemoteSystem,
    pub mapper: Arc<ReplaceableMapper>,
}

/// Checks the configured remote systems and reads their files. Starts nothing. The result has one entry for each
/// partition. Systems whose sessions `router` knows keep their partitioning.
///
/// # Errors
/// A remote system cannot run with its settings.
pub fn prepare(
    config: &Config,
    plugins: &Plugins,
    files: &AccessFiles,
    generation: u32,
    router: Option<&Router>,
) -> Result<Vec<PreparedSystem>, BridgeError> {
    let systems = Vec::from_iter(config.remote_systems.iter().map(|(_, system)| system));
    prepare_systems(&systems, config, plugins, files, generation, router)
}

/// Like [`prepare`] with the configuration in effect, but reads only the files of the systems that use the plugin `name`.
///
/// # Errors
/// A remote system cannot run with the plugin.
pub fn prepare_for_plugin(
    name: &str,
    config: &Config,
    plugins: &Plugins,
    files: &AccessFiles,
    generation: u32,
    router: &Router,
) -> Result<PluginChange, BridgeError> {
    let mut users = Vec::new();
    let mut policies = HashMap::new();
    for (_, system) in config.remote_systems.iter() {
        let connectors = &config.remote_systems.connectors;
        let is_plugin =
            system.name() == name && connectors.iter().any(|connector| connector.name == name);
        if is_plugin || system.map().is_some_and(|map| map == name) {
            users.push(system);
        } else {
            let access = access_policy(config, files, system.local_username(), generation);
            let access = access.map_err(|error| BridgeError::new(system, error.into()))?;
            policies.insert(system.name().to_owned(), access);
        }
    }
    // Even an empty list would read the password file of the proxy.
    let systems = if users.is_empty() {
        Vec::new()
    } else {
        prepare_systems(&users, config, plugins, files, generation, Some(router))?
    };
    Ok(PluginChange { systems, policies })
}

fn prepare_systems(
    systems: &[&dyn SystemConfig],
    config: &Config,
    plugins: &Plugins,
    files: &AccessFiles,
    generation: u32,
    router: Option<&Router>,
) -> Result<Vec<PreparedSystem>, BridgeError> {
    let proxy = config
        .outbound_proxy
        .resolve()
        .map_err(|error| BridgeError {
            subject: "outgoing connections".into(),
            cause: Cause::Section(error.into()).into(),
        })?;
    let mut prepared = Vec::new();
    for &system in systems {
        let describe = |cause: Cause| BridgeError::new(system, cause);
        let configured = system
            .partitioning()
            .map_err(|error| describe(Cause::Section(error.into())))?;
        let stored =
            router.and_then(|router| router.stored_partitioning(&local_client_id(system.name())));
        // An MQTT bridge has no partitions, even if it reuses the name of a system that had some.
        let stored = stored.filter(|_| system.session_limits().is_some());
        for partition in stored.unwrap_or(configured).partitions() {
            prepared.push(
                PreparedSystem::new(
                    system,
                    partition,
                    config,
                    proxy.as_ref(),
                    plugins,
                    files,
                    generation,
                )
                .map_err(describe)?,
            );
        }
    }
    Ok(prepared)
}

impl PreparedSystem {
    fn new(
        system: &dyn SystemConfig,
        partition: Option<Partition>,
        config: &Config,
        proxy: Option<&OutboundProxy>,
        plugins: &Plugins,
        files: &AccessFiles,
        generation: u32,
    ) -> Result<Self, Cause> {
        let mut settings = system.settings(plugins, config.limits.packet_size.0, proxy)?;
        let window = Window::new(config, system, partition.as_ref());
        if let Some(window) = window.filter(|window| window.is_reduced) {
            settings.fit_into(window.bytes as usize);
        }
        let map = system
            .map()
            .map(|plugin| plugins.bridge_mapper(plugin, system.name()))
            .transpose()?;
        let mapper = Arc::new(ReplaceableMapper::new(map));
        let instance = SystemInstance {
            system: settings.prepare(mapper.clone())?,
            mapper,
            spec: SystemSpec {
                name: system.name().to_owned(),
                address: system.address(),
                dead_letter_topic: system.dead_letter_topic().cloned(),
                files: system
                    .referenced_files()
                    .iter()
                    .map(modification_time)
                    .collect(),
                settings: settings.into(),
                partition,
                may_have_partitions: system.session_limits().is_some(),
            },
        };
        let access = access_policy(config, files, system.local_username(), generation)?;
        Ok(PreparedSystem {
            instance,
            access,
            window,
        })
    }
}

fn modification_time(file: &PathBuf) -> Option<SystemTime> {
    let data = std::fs::metadata(file);
    data.and_then(|data| data.modified()).ok()
}

/// Returns the access policy of a remote system. Remote systems need no authentication. If a user name is configured,
/// the ACL file and managed rules apply to this user.
///
/// # Errors
/// The ACL file cannot be read or is invalid.
fn access_policy(
    config: &Config,
    files: &AccessFiles,
    user: Option<&String>,
    generation: u32,
) -> Result<AccessPolicy, ListenerError> {
    let access = AccessPolicy::new(AllowAnonymous::Yes).with_generation(generation);
    if user.is_none() {
        return Ok(access);
    }
    let access = access.accepting_managed_rules();
    let Some(file) = &config.access.acl_file else {
        return Ok(access);
    };
    Ok(access.with_acl_file(files.rules(file)?))
}
