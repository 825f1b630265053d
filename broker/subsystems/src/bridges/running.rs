//! Running remote systems, each on its own thread.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use dunlin_auth::ManagedAccess;
use dunlin_bridge::{RemoteSystem, SkipOutcome, StatusSnapshot, SystemStatus};
use dunlin_config::Config;
use tokio::runtime::Builder;
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

use super::prepared::{SystemInstance, SystemSpec};
use super::replaceable::ReplaceableMapper;
use super::session::SystemSession;
use crate::internal_connections::{Connector, RemoteSystemConnectionSettings};
use crate::ports::BridgePlacement;

/// Interval at which a remote system checks whether this node may run it, while it waits for another node of the
/// cluster.
const CLAIM_INTERVAL: Duration = Duration::from_secs(1);

/// Current statistics of a remote system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeStats {
    /// Name of the remote system in the configuration.
    pub name: String,
    /// Kind of the remote system, such as `webhook`.
    pub kind: &'static str,
    /// Address of the remote system, without secrets.
    pub address: String,
    /// Topic filters in this broker on which messages are exchanged.
    pub topics: Vec<String>,
    /// Topic on which skipped messages are published.
    pub dead_letter_topic: Option<String>,
    /// Connections and traffic.
    pub status: StatusSnapshot,
}

/// A remote system that was started on this node. Dropping it stops the remote system.
pub struct RunningSystem {
    pub spec: SystemSpec,
    connector: Arc<Connector>,
    mapper: Arc<ReplaceableMapper>,
    status: Arc<SystemStatus>,
    /// Whether this node of the cluster runs the remote system, and not another node.
    runs_here: Arc<AtomicBool>,
    /// Whether the thread has ended with [`Ending::MoveFailed`], or is about to.
    has_move_failed: Arc<AtomicBool>,
    thread: JoinHandle<()>,
    /// Whether the next reload of the configuration restarts the remote system, even if its settings are unchanged.
    pub needs_restart: bool,
    /// Stops the remote system when dropped.
    _stop: oneshot::Sender<()>,
}

impl RunningSystem {
    /// Starts a remote system after the thread `earlier`, which uses the same session, has ended. `connector` opens the
    /// connections of `session`. The returned receiver completes when the remote system has subscribed on the local
    /// broker, has ended, or waits for another node. `restart` is notified if the system has stopped in order to move to
    /// another node, but must continue here.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(
        instance: SystemInstance,
        session: SystemSession,
        connector: Arc<Connector>,
        earlier: Option<JoinHandle<()>>,
        placement: Arc<dyn BridgePlacement>,
        restart: Arc<Notify>,
    ) -> std::io::Result<(Self, oneshot::Receiver<()>)> {
        let SystemInstance {
            spec,
            system,
            mapper,
        } = instance;
        let subscribed = session.subscribed_signal();
        let (stop, stopped) = oneshot::channel::<()>();
        let runs_here = Arc::new(AtomicBool::new(false));
        let has_move_failed = Arc::new(AtomicBool::new(false));
        let (status, name) = (system.status(), spec.name.clone());
        let thread = std::thread::Builder::new().name("bridge".into()).spawn({
            let (runs_here, has_move_failed) = (runs_here.clone(), has_move_failed.clone());
            move || {
                // Wait for the previous instance of the remote system to end, because both use the same session.
                let _ = earlier.map(JoinHandle::join);
                let session = Arc::new(session);
                let run = run(system, session.clone(), &*placement, &runs_here, stopped);
                let ended = match Builder::new_current_thread().enable_all().build() {
                    Ok(runtime) => runtime.block_on(run),
                    Err(error) => Err(error.to_string()),
                };
                placement.unpin_bridge_session(session.client_id());
                if ended == Ok(Ending::MoveFailed) {
                    has_move_failed.store(true, Ordering::Relaxed);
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
            }
        })?;
        let running = RunningSystem {
            spec,
            connector,
            mapper,
            status,
            runs_here,
            has_move_failed,
            thread,
            needs_restart: false,
            _stop: stop,
        };
        Ok((running, subscribed))
    }

    /// Whether the remote system can continue after a reload of the configuration, instead of being replaced by `next`.
    pub fn can_continue_as(&self, next: &SystemInstance) -> bool {
        let has_ended = self.thread.is_finished() || self.has_move_failed.load(Ordering::Relaxed);
        !self.needs_restart && !has_ended && self.spec == next.spec
    }

    /// Applies a new configuration that doesn't require a restart.
    pub fn update(
        &mut self,
        config: &Config,
        terms: RemoteSystemConnectionSettings,
        next: &SystemInstance,
    ) {
        self.connector.apply_config_to_connections(config, terms);
        self.mapper.replace(&next.mapper);
        self.spec.update(&next.spec);
    }

    /// Replaces the managed access rules.
    pub fn set_managed(&self, managed: &ManagedAccess) {
        self.connector.set_managed(managed);
    }

    /// Tells the remote system to stop. Returns its name and its thread.
    pub fn stop(self) -> (String, JoinHandle<()>) {
        (self.spec.name, self.thread)
    }

    /// Asks the remote system to skip the message that blocks it. Returns `None` if it doesn't run on this node.
    pub fn request_skip_of_blocking_message(&self) -> Option<oneshot::Receiver<SkipOutcome>> {
        let is_running = self.runs_here.load(Ordering::Relaxed) && !self.thread.is_finished();
        is_running.then(|| self.status.request_skip())
    }

    /// Returns the statistics of the remote system, or `None` if another node runs it.
    pub fn stats(&self) -> Option<BridgeStats> {
        if !self.runs_here.load(Ordering::Relaxed) {
            return None;
        }
        let mut status = self.status.snapshot();
        status.connected &= !self.thread.is_finished();
        Some(BridgeStats {
            name: self.spec.name.clone(),
            kind: self.spec.kind(),
            address: self.spec.address.clone(),
            topics: self.spec.topics(),
            dead_letter_topic: self.spec.dead_letter_topic.clone(),
            status,
        })
    }
}

/// Regular end of a remote system's thread.
#[derive(PartialEq, Eq)]
enum Ending {
    Stopped,
    /// The system has stopped in order to move to another node, but its session is still here.
    MoveFailed,
}

/// Waits until this node may run a remote system. Then runs the system until `stopped` completes or the system moves to
/// another node.
///
/// # Errors
/// The remote system gave up.
async fn run(
    system: RemoteSystem,
    session: Arc<SystemSession>,
    placement: &dyn BridgePlacement,
    runs_here: &AtomicBool,
    mut stopped: oneshot::Receiver<()>,
) -> Result<Ending, String> {
    tokio::select! {
        () = wait_until_bridge_may_run_here(placement, &session) => {}
        _ = &mut stopped => return Ok(Ending::Stopped),
    }
    runs_here.store(true, Ordering::Relaxed);
    let (stop, must_stop) = oneshot::channel::<()>();
    let mut run = pin!(system.run(session.clone(), async { drop(must_stop.await) }));
    let client_id = session.client_id();
    let is_wanted = tokio::select! {
        ended = &mut run => return ended.map(|()| Ending::Stopped).map_err(|it| it.to_string()),
        _ = &mut stopped => false,
        () = placement.wait_until_bridge_must_move(client_id) => true,
    };
    drop(stop);
    run.await.map_err(|gave_up| gave_up.to_string())?;
    if !is_wanted {
        return Ok(Ending::Stopped);
    }
    runs_here.store(false, Ordering::Relaxed);
    placement.unpin_bridge_session(client_id);
    tokio::select! {
        false = placement.wait_until_bridge_has_moved(client_id) => Ok(Ending::MoveFailed),
        _ = stopped => Ok(Ending::Stopped),
    }
}

/// Waits until this node may run the remote system. Usually, a wait means that another node of the cluster runs the system
/// or still has its queued messages. If this node has to wait, the broker's startup continues without the system.
async fn wait_until_bridge_may_run_here(placement: &dyn BridgePlacement, session: &SystemSession) {
    let client_id = session.client_id();
    if placement.claim_bridge(client_id).await {
        return;
    }
    tracing::info!(
        client_id,
        "bridge is on standby on this node, which checks every second whether it may take over; this is normal if \
         another node runs the bridge or still stores its queued messages"
    );
    session.stop_delaying_startup();
    while !placement.claim_bridge(client_id).await {
        sleep(CLAIM_INTERVAL).await;
    }
}
