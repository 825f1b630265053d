//! Interface for moving session stores between machines: after a failure, at a planned stop, and back.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_config::{Config, ConfigSnapshot, LoadedConfig, StoreKind};
use dunlin_connection::PreAuthenticated;
use dunlin_net::ByteStream;
use dunlin_node::{HANDOVER_LISTENER, Node, OutgoingHandover};
use dunlin_router::Router;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::identity::directory;
use super::instances::Instances;
use super::membership::Cluster;
use super::{failback, handover, takeover};

/// Share of `drain_timeout`, in percent, within which another process must be ready to serve the sessions.
const PREPARATION_PERCENT: u32 = 80;
/// Interval at which a stopping process checks its failover instances, or the node that its sessions return to.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Serves the sessions of other nodes in child processes, and moves the sessions of this process away when it stops.
pub struct Failover {
    node: Arc<Node>,
    router: Arc<Router>,
    instances: Rc<Instances>,
    data_dir: PathBuf,
    /// Directory for the record that another node serves this node's sessions. `None` in a failover instance.
    record_directory: Option<PathBuf>,
    is_replicated: bool,
}

/// Prepared move of the sessions of a stopping process.
pub enum SessionMove {
    /// A failover instance on the follower has loaded the sessions.
    Handover(OutgoingHandover),
    /// This process is a failover instance, and the node that the sessions belong to has a complete replica.
    Failback,
}

impl Failover {
    /// Starts to serve the sessions of unreachable nodes from replicas on this machine. Returns `None` if the broker
    /// belongs to no cluster.
    pub fn start(
        cluster: &Cluster,
        router: &Arc<Router>,
        loaded: &LoadedConfig,
    ) -> Option<Rc<Self>> {
        let (node, config) = (cluster.node()?.clone(), &loaded.config);
        let instances = Rc::new(Instances::new(snapshot(loaded)));
        let data_dir = config.data_dir.clone();
        if !loaded.is_failover {
            let (node, all) = (|| node.clone(), || instances.clone());
            spawn_local(failback::restart_on_failover(
                node(),
                all(),
                directory(config),
            ));
            spawn_local(takeover::run(
                node(),
                all(),
                data_dir.clone(),
                config.cluster.takeover,
            ));
            spawn_local(all().share_memory_use());
        }
        Some(Rc::new(Failover {
            node,
            router: router.clone(),
            instances,
            data_dir,
            record_directory: (!loaded.is_failover).then(|| directory(config)),
            is_replicated: config.cluster.copies > 1 && config.store == StoreKind::Disk,
        }))
    }

    /// Returns a function that passes this configuration to the failover instances. Call it once the configuration is
    /// accepted. The files of the configuration are read at once, so that a later change cannot reach the instances
    /// unchecked.
    pub fn stage_config(&self, loaded: &LoadedConfig) -> impl FnOnce() + use<> {
        let (instances, snapshot) = (self.instances.clone(), snapshot(loaded));
        move || instances.configure(snapshot)
    }

    /// Makes the failover instances reopen the log file.
    pub fn reopen_logs(&self) {
        self.instances.reopen_logs();
    }

    /// Returns whether another node has opened a stream with this description to hand over its sessions.
    pub fn is_handover(&self, client: &PreAuthenticated) -> bool {
        *client.listener == *HANDOVER_LISTENER
    }

    /// Takes over the sessions of the stopping node that has opened this stream.
    pub async fn take_over(self: Rc<Self>, stream: Box<dyn ByteStream>) {
        let follower = handover::Follower {
            node: &self.node,
            router: &self.router,
            instances: &self.instances,
            data_dir: &self.data_dir,
        };
        follower.serve(stream).await;
    }

    /// Stops the failover instances of this node, and gets another process ready to serve the sessions of this one.
    /// Clients are served meanwhile. Takes at most `drain_timeout`. Returns `None` if the sessions stay here.
    pub async fn prepare_stop(&self, config: &Config) -> Option<SessionMove> {
        let started = Instant::now();
        let deadline = started + config.drain_timeout * PREPARATION_PERCENT / 100;
        // The instances move their sessions first, because they end with this process and may need its vote.
        self.instances.stop();
        while self.instances.are_running() && started.elapsed() < config.drain_timeout {
            sleep(CHECK_INTERVAL).await;
        }
        loop {
            if self.node.can_fail_back(&self.router).await {
                return Some(SessionMove::Failback);
            }
            if Instant::now() >= deadline || !failback::is_owner_returning(&self.node).await {
                break;
            }
            sleep(CHECK_INTERVAL).await;
        }
        if !self.is_replicated || self.node.is_removed() {
            return None;
        }
        let prepared = handover::prepare(&self.node, deadline).await;
        prepared.map(SessionMove::Handover)
    }

    /// Moves the sessions of this process, which no client may be attached to any more. Takes at most five seconds. The
    /// process must exit afterwards.
    pub async fn move_sessions(&self, prepared: SessionMove) {
        let SessionMove::Handover(prepared) = prepared else {
            return failback::return_sessions(&self.node, &self.router).await;
        };
        let moved = prepared.complete(&self.node, &self.router).await;
        match (moved, &self.record_directory) {
            (Ok(record), Some(directory)) => {
                tracing::info!("handed persistent sessions over to the node with their replica");
                // Without the record, the next process loads the outdated store before it learns of the handover.
                if let Err(error) = record.save(directory) {
                    tracing::warn!(%error, "cannot write to data_dir, the next start will take longer");
                }
            }
            (Err(error), Some(_)) => handover::log_failure(&error.to_string()),
            // A handover removes a failover instance from the cluster, which can close its links before the response.
            (moved, None) => tracing::debug!(error = ?moved.err(), "handover ended"),
        }
    }
}

/// Copies a configuration for failover instances. An instance starts no instances, so it needs no copy.
fn snapshot(loaded: &LoadedConfig) -> ConfigSnapshot {
    if loaded.is_failover {
        ConfigSnapshot(Vec::new())
    } else {
        ConfigSnapshot::capture(loaded)
    }
}
