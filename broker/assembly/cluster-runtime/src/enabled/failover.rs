//! Interface for moving session stores between machines: after a failure, at a planned stop, and back.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_config::{Config, ConfigSnapshot, LoadedConfig, StoreKind};
use dunlin_failover::{FailoverCoordinator, SessionMove, wait_for_failover};
use dunlin_net::ByteStream;
use dunlin_node::{FailoverRecord, Node};
use dunlin_process::node_identity::directory;
use dunlin_router::Router;
use tokio::task::spawn_local;

use super::instances::Instances;
use super::membership::Cluster;
use super::removal::restart_process;
use super::shared_tables::ParentTables;

/// Serves the sessions of other nodes in child processes, and moves the sessions of this process away when it stops.
pub struct Failover {
    node: Arc<Node>,
    router: Arc<Router>,
    coordinator: Rc<FailoverCoordinator<Instances>>,
    /// Directory for the record that another node serves this node's sessions.
    directory: PathBuf,
    is_replicated: bool,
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
        let instances = Instances::new(config.data_dir.clone(), router.clone(), snapshot(loaded));
        let coordinator = Rc::new(FailoverCoordinator::new(node.clone(), instances));
        if !loaded.is_failover {
            let (running, delay) = (coordinator.clone(), config.cluster.takeover);
            spawn_local(restart_on_failover(
                node.clone(),
                running.clone(),
                directory(config),
            ));
            let node = node.clone();
            spawn_local(async move {
                tokio::join!(
                    running.run(delay),
                    running.host().share_tables(&node),
                    running
                        .host()
                        .exchange_memory_use_with_child_processes(None)
                )
            });
        }
        Some(Rc::new(Failover {
            node,
            router: router.clone(),
            coordinator,
            directory: directory(config),
            is_replicated: config.cluster.copies > 1 && config.store == StoreKind::Disk,
        }))
    }

    /// Returns a function that passes this configuration to the failover instances. Call it once the configuration is
    /// accepted. The files of the configuration are read at once, so that a later change cannot reach the instances
    /// unchecked.
    pub fn stage_config(&self, loaded: &LoadedConfig) -> impl FnOnce() + use<> {
        let (coordinator, snapshot) = (self.coordinator.clone(), snapshot(loaded));
        move || coordinator.host().configure(snapshot)
    }

    /// Like [`stage_config`](Self::stage_config) with the configuration in effect, but reads only the files of one plugin.
    pub fn stage_plugin(&self, config: &Config, name: &str) -> impl FnOnce() + use<> {
        let coordinator = self.coordinator.clone();
        let snapshot = coordinator.host().config().with_plugin_files(config, name);
        move || coordinator.host().configure(snapshot)
    }

    /// Makes this failover instance use the tables that its parent node shares.
    pub fn use_tables_of_parent(&self, tables: ParentTables) {
        spawn_local(tables.follow(self.node.clone()));
    }

    /// Describes damage that keeps this node from serving the sessions of another one.
    pub fn takeover_obstacle(&self) -> Option<String> {
        self.coordinator.takeover_obstacle()
    }

    /// Makes the failover instances reopen the log file.
    pub fn reopen_logs(&self) {
        self.coordinator.host().reopen_logs();
    }

    /// Takes over the sessions of the stopping node that has opened this stream.
    pub async fn take_over(&self, stream: Box<dyn ByteStream>) {
        self.coordinator.serve_handover(stream).await;
    }

    /// Calls [`FailoverCoordinator::prepare_stop`].
    pub async fn prepare_stop(&self, drain_timeout: Duration) -> Option<SessionMove> {
        self.coordinator
            .prepare_stop(&self.router, self.is_replicated, drain_timeout)
            .await
    }

    /// Moves the sessions of this process. No client may be attached to them any more. Takes at most eight seconds. The
    /// process must exit afterwards.
    pub async fn move_sessions(&self, prepared: SessionMove) {
        let record = prepared.complete(&self.node, &self.router).await;
        // Without the record, the next process loads the outdated store before it learns of the handover.
        if let Some(Err(error)) = record.map(|record| record.save(&self.directory)) {
            tracing::warn!(
                %error,
                "cannot record in data_dir that another node has taken over the sessions; the handover is not \
                 affected, but the next start takes longer because it first loads the outdated store"
            );
        }
    }
}

/// Restarts this process if other nodes have taken over its sessions, so that it copies them back. Returns when the
/// node stops.
async fn restart_on_failover(
    node: Arc<Node>,
    coordinator: Rc<FailoverCoordinator<Instances>>,
    directory: PathBuf,
) {
    let save = |record: FailoverRecord| record.save(&directory);
    if wait_for_failover(&node, &coordinator, save).await.is_some() {
        coordinator.host().kill_all();
        restart_process();
    }
}

/// Captures the configuration that this node passes to the failover instances that it starts. If this process is itself
/// a failover instance, it never starts any, so the result is empty.
fn snapshot(loaded: &LoadedConfig) -> ConfigSnapshot {
    if loaded.is_failover {
        ConfigSnapshot(Vec::new())
    } else {
        ConfigSnapshot::capture(loaded)
    }
}
