//! Runs the configured remote systems, such as bridges and webhooks, each on its own thread. A remote system is a
//! client of this broker, connected over a socket pair. Remote systems whose settings and files are unchanged survive a
//! reload.
//!
//! The protocols, queues and retries are in `dunlin-bridge`. Start reading at [`Bridges`].
#![forbid(unsafe_code)]

mod client_ids;
pub mod internal_connections;
pub mod placement;
mod prepared;
mod removed;
mod replaceable;
mod runner;
mod running;
mod session;
mod starting;

use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use dunlin_auth::{AccessPolicy, AllowAnonymous, ManagedAccess};
use dunlin_bridge::SkipOutcome;
use dunlin_config::{Config, LoadedConfig, WhenFull, remote_systems, wiring};
use dunlin_plugin_loader::plugins::Plugins;
use dunlin_queues::Feeds;
use dunlin_router::{Partition, Router};
use internal_connections::{ConnectorFactory, RemoteSystemConnectionSettings};
use placement::BridgePlacement;
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

pub use client_ids::ClientIds;
pub use prepared::{BridgeError, PluginChange, PreparedSystem, prepare, prepare_for_plugin};
use running::RunningSystem;
pub use running::{BridgeStats, RestartError};
use session::{SystemSession, has_other_partitioning, systems_with_sessions};
pub use starting::StartingBridges;

/// Interval at which a process checks whether it may end the sessions of remote systems that are no longer configured.
const ORPHAN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Running bridges, webhooks and connectors of this broker, together called remote systems.
pub struct Bridges {
    router: Arc<Router>,
    feeds: Feeds,
    connectors: ConnectorFactory,
    placement: Arc<dyn BridgePlacement>,
    client_ids: ClientIds,
    running: Vec<RunningSystem>,
    managed: ManagedAccess,
    /// Names and threads of remote systems that are stopping.
    stopping: Vec<(String, JoinHandle<()>)>,
    /// Whether the store may have sessions of remote systems that only a previous process ran.
    may_have_orphans: bool,
    restart: Arc<Notify>,
}

impl Bridges {
    /// Creates an empty set of remote systems.
    pub fn new(
        router: Arc<Router>,
        feeds: Feeds,
        connectors: ConnectorFactory,
        placement: Arc<dyn BridgePlacement>,
        client_ids: ClientIds,
    ) -> Self {
        Bridges {
            router,
            feeds,
            connectors,
            placement,
            client_ids,
            running: Vec::new(),
            managed: ManagedAccess::default(),
            stopping: Vec::new(),
            may_have_orphans: true,
            restart: Arc::default(),
        }
    }

    /// Runs the remote systems in `prepared`, and stops all others. Unchanged systems continue with updated access
    /// rules. A changed system starts after its previous instance has stopped. Returns the systems that are starting.
    pub fn apply(
        &mut self,
        config: &Config,
        plugins: &Plugins,
        prepared: Vec<PreparedSystem>,
    ) -> StartingBridges {
        let mut starting = StartingBridges::default();
        let mut before = std::mem::take(&mut self.running);
        for (number, prepared) in prepared.into_iter().enumerate() {
            let PreparedSystem {
                instance,
                access,
                window,
            } = prepared;
            let name = instance.spec.session_name();
            let label = remote_systems::label(&instance.spec.name);
            let access = plugins.extend_bridge_policy(access, &label);
            let terms = RemoteSystemConnectionSettings {
                access: access.with_managed(&self.managed),
                inflight_bytes: window.map(|window| window.bytes),
            };
            let mut systems = config.remote_systems.iter().map(|(_, system)| system);
            let system = systems.find(|system| system.name() == instance.spec.name);
            let mut queue = system.map(|system| wiring::system_queue_limits(config, system));
            if let Some(queue) = &mut queue
                && let Some(partition) = &instance.spec.partition
            {
                queue.messages = partition.partitioning().divide(queue.messages);
                queue.bytes = partition.partitioning().divide(queue.bytes);
            }
            self.router
                .set_own_limits(&remote_systems::local_client_id(&name), queue);
            let at = before
                .iter()
                .position(|running| running.spec.session_name() == name);
            let earlier = match at.map(|at| before.remove(at)) {
                Some(mut running) if running.can_continue_as(&instance) => {
                    running.update(config, terms, &instance);
                    self.running.push(running);
                    continue;
                }
                Some(running) => Some(running.stop().1),
                None => self.take_stopping(&name),
            };
            let partition = instance.spec.partition.as_ref();
            if let Some(window) = window.filter(|window| window.is_reduced)
                && partition.is_none_or(|partition| partition.index() == 0)
            {
                tracing::info!(
                    bridge = instance.spec.name,
                    bytes_per_partition = window.bytes,
                    "limits.memory reduces the buffers of a webhook or connector; a batch takes at most half of them"
                );
            }
            let connector = self.connectors.create(config, &label, number, terms);
            let session = SystemSession::new(
                &name,
                self.router.clone(),
                self.feeds.clone(),
                connector.clone(),
            );
            let placement = self.placement.clone();
            match RunningSystem::start(
                instance,
                session,
                connector,
                earlier,
                placement,
                self.client_ids.clone(),
                self.restart.clone(),
            ) {
                Ok((running, subscribed)) => {
                    starting.add(name, subscribed);
                    self.running.push(running);
                }
                Err(error) => {
                    tracing::error!(bridge = name, %error, "cannot start the thread of a bridge or webhook, which therefore does not run: raise the limit of threads and reload the configuration");
                }
            }
        }
        let any_refuses = config
            .remote_systems
            .iter()
            .any(|(_, system)| system.when_full() == Some(WhenFull::Refuse));
        self.router.complete_limits_of_remote_systems(any_refuses);
        self.stopping.retain(|(_, thread)| !thread.is_finished());
        for (name, thread) in before.into_iter().map(RunningSystem::stop) {
            self.end_session_of_removed_system(config, name, Some(thread));
        }
        starting
    }

    /// Like [`Bridges::apply`] for the systems that use a plugin. All others only get new access rules.
    pub fn apply_plugin(
        &mut self,
        config: &Config,
        plugins: &Plugins,
        change: PluginChange,
    ) -> StartingBridges {
        let mut others = Vec::new();
        for running in std::mem::take(&mut self.running) {
            if let Some(access) = change.policies.get(&running.spec.name) {
                let label = remote_systems::label(&running.spec.name);
                let access = plugins.extend_bridge_policy(access.clone(), &label);
                running.set_access(access.with_managed(&self.managed));
                others.push(running);
            } else {
                self.running.push(running);
            }
        }
        let starting = self.apply(config, plugins, change.systems);
        self.running.extend(others);
        // Statistics have the order of the configuration.
        self.running.sort_by_cached_key(|running| {
            let mut systems = config.remote_systems.iter();
            systems.position(|(_, system)| system.name() == running.spec.name)
        });
        starting
    }

    /// Waits until a remote system needs [`Bridges::apply`] to start again, because it has other partitions in the cluster.
    /// Cancel safe.
    pub async fn wait_for_restart(bridges: &RefCell<Self>) {
        let restart = bridges.borrow().restart.clone();
        restart.notified().await;
    }

    /// Replaces the managed access rules of all remote systems.
    pub fn set_managed(&mut self, managed: &ManagedAccess) {
        self.managed = managed.clone();
        for running in &self.running {
            running.set_managed(managed);
        }
    }

    /// Ends the stored sessions of bridges, webhooks and connectors that were removed from the configuration while the
    /// broker was down, unless they have messages. Does this once, and then waits forever. Cancel safe.
    ///
    /// A failover instance waits until the node that the sessions belong to has left the cluster, because that node may
    /// have bridges that are not configured on this machine.
    pub async fn end_orphaned_sessions(
        bridges: &RefCell<Self>,
        loaded: &LoadedConfig,
    ) -> Infallible {
        let placement = bridges.borrow().placement.clone();
        while bridges.borrow().may_have_orphans {
            if placement.is_permanent_owner_of_local_sessions().await {
                let router = bridges.borrow().router.clone();
                let names = systems_with_sessions(&router).await;
                bridges
                    .borrow_mut()
                    .end_sessions_of_unconfigured_systems(loaded, names);
            } else {
                sleep(ORPHAN_CHECK_INTERVAL).await;
            }
        }
        std::future::pending().await
    }

    fn end_sessions_of_unconfigured_systems(
        &mut self,
        loaded: &LoadedConfig,
        names_with_sessions: Vec<String>,
    ) {
        let config = &loaded.config;
        self.may_have_orphans = false;
        for name in names_with_sessions {
            let is_configured = config
                .remote_systems
                .iter()
                .any(|(_, system)| system.name() == Partition::strip_from(&name));
            let is_superseded = self.find(&name).is_none()
                && has_other_partitioning(&self.router, &remote_systems::local_client_id(&name));
            if !is_configured || is_superseded {
                let earlier = self.take_stopping(&name);
                self.end_session_of_removed_system(config, name, earlier);
            }
        }
    }

    fn end_session_of_removed_system(
        &mut self,
        config: &Config,
        name: String,
        earlier: Option<JoinHandle<()>>,
    ) {
        let label = remote_systems::label(&name);
        let terms = RemoteSystemConnectionSettings {
            access: AccessPolicy::new(AllowAnonymous::Yes),
            inflight_bytes: None,
        };
        let connector = self.connectors.create(config, &label, 0, terms);
        let session = SystemSession::new(&name, self.router.clone(), self.feeds.clone(), connector);
        let ending = removed::end_session(name.clone(), earlier, session, self.placement.clone());
        self.stopping.extend(ending.map(|thread| (name, thread)));
    }

    /// Removes the thread of a stopping remote system from the list, and returns the thread.
    fn take_stopping(&mut self, name: &str) -> Option<JoinHandle<()>> {
        let at = self.stopping.iter().position(|(its, _)| its == name)?;
        Some(self.stopping.swap_remove(at).1)
    }

    /// Tells all remote systems to stop. They have 5 s to complete messages in flight.
    pub fn stop(&mut self) {
        let all = self.running.drain(..);
        self.stopping.extend(all.map(RunningSystem::stop));
    }

    /// Restarts all partitions of a remote system. They keep their settings and counters.
    ///
    /// # Errors
    /// The system doesn't exist, or cannot start.
    pub fn restart(&mut self, name: &str) -> Result<(), RestartError> {
        let is_wanted = |running: &RunningSystem| running.spec.name == name;
        if !self.running.iter().any(is_wanted) {
            return Err(RestartError::Unknown(name.into()));
        }
        for running in &mut self.running {
            if is_wanted(running) {
                running.restart(self.placement.clone(), self.restart.clone())?;
            }
        }
        Ok(())
    }

    /// Asks a remote system to skip the message that blocks it. Returns `None` if it doesn't run on this node.
    pub fn request_skip_of_blocking_message(
        &self,
        name: &str,
    ) -> Option<oneshot::Receiver<SkipOutcome>> {
        self.find(name)?.request_skip_of_blocking_message()
    }

    /// Returns the statistics of a remote system, or `None` if it doesn't run on this node.
    pub fn stats_of(&self, name: &str) -> Option<BridgeStats> {
        self.find(name)?.stats()
    }

    /// Finds a remote system by its [name with the partition](BridgeStats::session_name).
    fn find(&self, name: &str) -> Option<&RunningSystem> {
        self.running
            .iter()
            .find(|running| running.spec.session_name() == name)
    }

    /// Whether all stopping remote systems have ended.
    pub fn are_stopped(&self) -> bool {
        let mut threads = self.stopping.iter().map(|(_, thread)| thread);
        threads.all(JoinHandle::is_finished)
    }

    /// Returns the statistics of the remote systems that run on this node.
    pub fn stats(&self) -> Vec<BridgeStats> {
        self.running
            .iter()
            .filter_map(RunningSystem::stats)
            .collect()
    }
}
