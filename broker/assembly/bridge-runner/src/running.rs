//! Running remote systems, each on its own thread.

use std::mem::replace;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use dunlin_auth::{AccessPolicy, ManagedAccess};
use dunlin_bridge::{LocalBroker, RemoteSystem, SettingsError, SkipOutcome, StatusSnapshot};
use dunlin_config::Config;
use dunlin_router::Partition;
use tokio::runtime::Builder;
use tokio::sync::{Notify, oneshot};

use crate::client_ids::ClientIds;
use crate::internal_connections::{Connector, RemoteSystemConnectionSettings};
use crate::placement::BridgePlacement;
use crate::prepared::{SystemInstance, SystemSpec};
use crate::runner::Runner;
use crate::session::SystemSession;

/// Interval at which the thread of a remote system returns its unused memory under memory pressure.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// Current statistics of a remote system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeStats {
    /// Name of the remote system in the configuration.
    pub name: String,
    /// Partition to which the statistics belong, if the system has partitions.
    pub partition: Option<Partition>,
    /// Kind of the remote system, such as `webhook`.
    pub kind: &'static str,
    /// Address of the remote system, without secrets.
    pub address: String,
    /// Topic filters in this broker on which messages are exchanged.
    pub topics: Vec<String>,
    /// Topic on which skipped messages are published.
    pub dead_letter_topic: Option<String>,
    /// Number of dead letters that are stored on this node.
    pub dead_letters: u64,
    /// Connections and traffic.
    pub status: StatusSnapshot,
}

impl BridgeStats {
    /// Returns the name with the partition, which identifies the session.
    pub fn session_name(&self) -> String {
        Partition::append_to(&self.name, self.partition.as_ref())
    }
}

/// Reason why a remote system was not restarted.
#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    #[error("no bridge, webhook or connector is called {0}")]
    Unknown(String),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// A remote system that was started on this node. Dropping it stops the remote system.
pub struct RunningSystem {
    pub spec: SystemSpec,
    connector: Arc<Connector>,
    session: Arc<SystemSession>,
    runner: Arc<Runner>,
    thread: JoinHandle<()>,
    /// Stops the remote system when dropped.
    stop_signal: oneshot::Sender<()>,
}

impl RunningSystem {
    /// Starts a remote system after the thread `earlier`, which uses the same session, has ended. `connector` opens the
    /// connections of `session`. The returned receiver completes when the remote system has subscribed on the local
    /// broker, has ended, or waits for another node. `restart` is notified if the system must be prepared again,
    /// because it has other partitions in the cluster.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(
        instance: SystemInstance,
        session: SystemSession,
        connector: Arc<Connector>,
        earlier: Option<JoinHandle<()>>,
        placement: Arc<dyn BridgePlacement>,
        client_ids: ClientIds,
        restart: Arc<Notify>,
    ) -> std::io::Result<(Self, oneshot::Receiver<()>)> {
        let SystemInstance {
            spec,
            system,
            mapper,
        } = instance;
        let subscribed = session.subscribed_signal();
        let session = Arc::new(session);
        let runner = Arc::new(Runner::new(&spec, mapper, client_ids));
        let (thread, stop_signal) = spawn(
            spec.session_name(),
            system,
            runner.clone(),
            session.clone(),
            move || earlier,
            placement,
            restart,
        )?;
        let running = RunningSystem {
            spec,
            connector,
            session,
            runner,
            thread,
            stop_signal,
        };
        Ok((running, subscribed))
    }

    /// Stops the remote system, and starts it again with the same settings and counters.
    ///
    /// # Errors
    /// Its files have become invalid, or the thread cannot be started. The system then continues unchanged.
    pub fn restart(
        &mut self,
        placement: Arc<dyn BridgePlacement>,
        restart: Arc<Notify>,
    ) -> Result<(), RestartError> {
        let system = self.spec.settings.prepare(self.runner.mapper.clone())?;
        let (hand_over, earlier) = mpsc::channel();
        let (thread, stop_signal) = spawn(
            self.spec.session_name(),
            system,
            self.runner.clone(),
            self.session.clone(),
            move || earlier.recv().ok(),
            placement,
            restart,
        )?;
        drop(replace(&mut self.stop_signal, stop_signal));
        // The new thread waits for this message, so sending cannot fail.
        let _ = hand_over.send(replace(&mut self.thread, thread));
        Ok(())
    }

    /// Whether the remote system can continue after a reload of the configuration, instead of being replaced by `next`.
    pub fn can_continue_as(&self, next: &SystemInstance) -> bool {
        let has_ended = self.thread.is_finished() || self.runner.has_wrong_partition();
        !has_ended && self.spec == next.spec
    }

    /// Applies a new configuration that doesn't require a restart.
    pub fn update(
        &mut self,
        config: &Config,
        terms: RemoteSystemConnectionSettings,
        next: &SystemInstance,
    ) {
        self.connector.apply_config_to_connections(config, terms);
        self.runner.mapper.replace(&next.mapper);
        self.spec.update(&next.spec);
    }

    /// Replaces the access policy.
    pub fn set_access(&self, access: AccessPolicy) {
        self.connector.set_access(access);
    }

    /// Replaces the managed access rules.
    pub fn set_managed(&self, managed: &ManagedAccess) {
        self.connector.set_managed(managed);
    }

    /// Tells the remote system to stop. Returns its name and its thread.
    pub fn stop(self) -> (String, JoinHandle<()>) {
        (self.spec.session_name(), self.thread)
    }

    /// Asks the remote system to skip the message that blocks it. Returns `None` if it doesn't run on this node.
    pub fn request_skip_of_blocking_message(&self) -> Option<oneshot::Receiver<SkipOutcome>> {
        let status = self
            .runner
            .status()
            .filter(|_| !self.thread.is_finished())?;
        Some(status.request_skip())
    }

    /// Returns the statistics of the remote system, or `None` if another node runs it.
    pub fn stats(&self) -> Option<BridgeStats> {
        let mut status = self.runner.status()?.snapshot();
        status.connected &= !self.thread.is_finished();
        Some(BridgeStats {
            name: self.spec.name.clone(),
            partition: self.spec.partition.clone(),
            kind: self.spec.kind(),
            address: self.spec.address.clone(),
            topics: self.spec.topics(),
            dead_letter_topic: self.spec.dead_letter_topic.clone(),
            dead_letters: self.session.dead_letters() as u64,
            status,
        })
    }
}

/// Runs `system` on a new thread, after the thread that `earlier` returns has ended. Dropping the sender stops the system.
fn spawn(
    name: String,
    system: RemoteSystem,
    runner: Arc<Runner>,
    session: Arc<SystemSession>,
    earlier: impl FnOnce() -> Option<JoinHandle<()>> + Send + 'static,
    placement: Arc<dyn BridgePlacement>,
    restart: Arc<Notify>,
) -> std::io::Result<(JoinHandle<()>, oneshot::Sender<()>)> {
    let (stop, stopped) = oneshot::channel();
    let run = move || {
        // Wait for the previous instance of the remote system to end, because both use the same session.
        let _ = earlier().map(JoinHandle::join);
        let run = runner.run(system, session.clone(), &*placement, stopped);
        let ended = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                runtime.spawn(release_memory(session.clone()));
                runtime.block_on(run)
            }
            Err(error) => Err(error.to_string()),
        };
        session.stop_delaying_startup();
        placement.unpin_bridge_session(session.client_id());
        if runner.has_wrong_partition() {
            restart.notify_one();
        }
        if let Err(error) = ended {
            tracing::warn!(
                bridge = name,
                error,
                "bridge failed and stopped, and forwards nothing until it is restarted; its session and queue \
                 are kept: fix the cause in the field `error`, and reload the configuration"
            );
        }
    };
    let thread = std::thread::Builder::new().name("bridge".into());
    Ok((thread.spawn(run)?, stop))
}

/// Returns the unused memory of this thread while memory is short. No other thread can do that.
async fn release_memory(session: Arc<SystemSession>) {
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        if session.has_memory_pressure() {
            dunlin_allocator::release_unused();
        }
    }
}
