//! Interface of the cluster for the rest of the broker.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::SystemTime;

use dunlin_api::cluster::Cluster as ClusterStatus;
use dunlin_bridge_runner::internal_connections::ConnectorFactory;
use dunlin_catalog::SharedLog;
use dunlin_config::{Config, LoadedConfig};
use dunlin_connection::SessionLocator;
use dunlin_data_dir::storage::Storage;
use dunlin_failover::{Failback, fail_back_unless_ready, wait_until_removed};
use dunlin_log::DiskState;
use dunlin_node::{
    ClusterHealth, ClusterPlacement, ClusterSessionLocator, MetadataPreload, Node,
    WaitingSessionLocator, run_evictions,
};
use dunlin_queues::{Feeds, SingleNode, supervise};
use dunlin_router::{Dispatch, Router, Session};
use dunlin_service::{Call, Dispatcher, Request};
use dunlin_time::Clock;
use prometheus::proto::MetricFamily;
use tokio::task::spawn_local;
use tokio::time::Instant;

use super::members::{self, Member};
use super::{commands, metrics, nodes, peers, problems, replication, restored, start, status};
use crate::error::{ClusterError, CommandError, NODE_REMOVED};
use crate::view::{
    ClusterCommand, ClusterNodes, LocalNodeHealth, OtherNodesCapacity, StartupWaitReason,
};

/// Cluster membership of this broker. `None` if the broker belongs to no cluster.
#[derive(Clone)]
pub struct Cluster(Option<Arc<Node>>);

impl Cluster {
    /// Joins the configured cluster, or reconnects to the one that the data directory belongs to. Without either, the
    /// broker runs alone. Call this before starting threads that publish messages.
    ///
    /// # Errors
    /// The cluster refused this node, or the system refused a resource. The error message names the fix.
    pub async fn start(
        loaded: &LoadedConfig,
        router: &Arc<Router>,
        clock: Clock,
        checks_store: bool,
        metadata: Option<MetadataPreload>,
    ) -> Result<Self, ClusterError> {
        start::start(loaded, router, clock, checks_store, metadata)
            .await
            .map(Cluster)
    }

    /// Compares this node's store with its replicas, and returns once the store has all their data. Needed if
    /// [`Cluster::start`] was called with `checks_store`. Nothing may be written to the store before this call returns.
    ///
    /// # Errors
    /// Fails like [`Cluster::wait_until_ready`].
    pub async fn check_store(
        &self,
        loaded: &LoadedConfig,
        storage: &Storage,
        report: impl Fn(StartupWaitReason),
    ) -> Result<(), ClusterError> {
        match &self.0 {
            Some(node) => start::check_store(node, loaded, storage.damaged_files(), report).await,
            None => Ok(()),
        }
    }

    /// Returns the log with the catalog, or `None` if the broker belongs to no cluster.
    pub fn catalog_log(&self) -> Option<Arc<dyn SharedLog>> {
        Some(self.node()?.clone())
    }

    /// Tells the cluster that this node is up, which ends a pending failover. Call it after [`Cluster::check_store`].
    pub fn announce_node_as_up(&self) {
        if let Some(node) = &self.0 {
            node.announce_node_as_up();
        }
    }

    /// Replicates the sessions of this node to another one.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start_replication(
        &self,
        storage: &Storage,
        loaded: &LoadedConfig,
    ) -> Result<(), ClusterError> {
        let Some(node) = &self.0 else {
            return Ok(());
        };
        let config = &loaded.config;
        if let Storage::Disk(disk) = storage {
            replication::replicate_store(node, disk, config).map_err(ClusterError::Replication)?;
        }
        Ok(())
    }

    /// Waits until this failover instance is no longer needed: the node whose sessions it serves has a complete copy of
    /// them again, or was removed from the cluster and no session is left. Doesn't return before `not_before`.
    pub async fn wait_for_failback(&self, router: &Router, not_before: Instant) {
        match &self.0 {
            Some(node) => Failback::new(not_before).wait(node, router).await,
            None => std::future::pending().await,
        }
    }

    /// Returns the interface of a node that was started without a broker.
    pub(super) fn of(node: Arc<Node>) -> Self {
        Cluster(Some(node))
    }

    /// Returns the node of this broker, if it belongs to a cluster.
    pub(super) fn node(&self) -> Option<&Arc<Node>> {
        self.0.as_ref()
    }

    /// Starts to end local sessions whose clients have moved to other nodes. After a start, the node accepts clients
    /// and runs bridges only when it has ended the sessions that moved while it was down, or after a timeout.
    pub fn evict_moved_sessions(&self, router: &Arc<Router>, dispatch: &Rc<RefCell<Dispatch>>) {
        if let Some(node) = &self.0 {
            spawn_local(run_evictions(
                node.clone(),
                router.clone(),
                dispatch.clone(),
            ));
        }
    }

    /// Waits until this node can serve clients. Meanwhile, passes the reason for the wait to `report`.
    ///
    /// # Errors
    /// The node has stopped, the data directory cannot be written, or the node was removed from its cluster and cannot
    /// rejoin it. A failover instance that gives its store back during the wait counts as removed.
    pub async fn wait_until_ready(
        &self,
        loaded: &LoadedConfig,
        router: &Router,
        report: impl Fn(StartupWaitReason),
    ) -> Result<(), ClusterError> {
        let Some(node) = &self.0 else {
            return Ok(());
        };
        let ready = start::wait_until_ready(node, loaded, report);
        if loaded.is_failover {
            let outcome = fail_back_unless_ready(node, router, ready).await;
            outcome.unwrap_or(Err(ClusterError::Removed))
        } else {
            ready.await
        }
    }

    /// If this node has restored one of several parts of a backup, waits for the nodes with the other parts.
    ///
    /// # Errors
    /// The data directory cannot be written.
    pub async fn wait_for_rest_of_backup(
        &self,
        loaded: &LoadedConfig,
        report: impl Fn(StartupWaitReason),
    ) -> Result<(), ClusterError> {
        let Some(node) = &self.0 else {
            return Ok(());
        };
        let all_parts =
            restored::wait_for_nodes_with_rest_of_backup(node, &loaded.config.data_dir, report);
        all_parts.await.map_err(ClusterError::DataDir)
    }

    /// Waits until this node has been removed from the cluster. Returns the error with which the broker should exit.
    pub async fn wait_until_removed(&self) -> &'static str {
        match &self.0 {
            Some(node) => wait_until_removed(node).await,
            None => std::future::pending().await,
        }
        NODE_REMOVED
    }

    /// Runs the declared queues and streams on the current thread.
    pub async fn supervise_feeds(self, feeds: Feeds, router: Arc<Router>) {
        match self.0 {
            Some(node) => supervise(feeds, router, ClusterPlacement(node)).await,
            None => supervise(feeds, router, SingleNode).await,
        }
    }

    /// Whether clients of this node can connect to another node.
    pub fn has_live_peers(&self) -> bool {
        self.0.as_ref().is_some_and(|node| node.has_live_peers())
    }

    /// Returns why clients should use another node, or `None` if this node is ready.
    pub fn not_ready_reason(&self) -> Option<&'static str> {
        self.0.as_ref()?.not_ready_reason()
    }

    /// Returns the service that finds the node with a client's session. `None` if the broker belongs to no cluster.
    pub fn sessions(&self) -> Option<Arc<dyn SessionLocator>> {
        let node = self.0.clone()?;
        Some(Arc::new(WaitingSessionLocator(ClusterSessionLocator(node))))
    }

    /// Starts to store the replicas that other nodes send.
    pub fn serve_replicas(&self, config: &Config) {
        if let Some(node) = &self.0 {
            peers::serve_replicas(node, config);
        }
    }

    /// Serves the messages, moves and revocations of other nodes.
    pub fn serve_nodes(
        &self,
        router: &Arc<Router>,
        dispatch: &Rc<RefCell<Dispatch>>,
        connectors: &ConnectorFactory,
    ) {
        if let Some(node) = &self.0 {
            peers::serve(node, router, dispatch, connectors);
        }
    }

    /// Returns the dispatcher for the calls of other nodes. `None` if the broker belongs to no cluster.
    pub fn dispatcher(&self) -> Option<&Dispatcher> {
        self.0.as_deref().map(Node::dispatcher)
    }

    /// Sends the other nodes digests of this node's own settings, and of the files that control client access. The nodes
    /// report differences. A failover instance sends none, because it has the configuration of its parent.
    pub fn publish_file_digests(&self, loaded: &LoadedConfig) {
        if let Some(node) = &self.0
            && !loaded.is_failover
        {
            let config = &loaded.local().config;
            let mut digests = problems::file_digests(config);
            digests.extend(problems::setting_digests(config));
            node.publish_shared_file_digests(digests);
        }
    }

    /// Like [`Cluster::publish_file_digests`], but only replaces the digest of the plugin or connector with this name.
    pub fn publish_plugin_digest(&self, loaded: &LoadedConfig, name: &str) {
        if let Some(node) = &self.0
            && !loaded.is_failover
        {
            let digests = problems::plugin_digests(&loaded.local().config, |other| other == name);
            node.update_shared_file_digests(digests);
        }
    }

    /// Reports the condition of this broker to the other nodes.
    pub fn report_condition(&self, condition: LocalNodeHealth) {
        if let Some(node) = &self.0 {
            problems::report_condition(node, condition);
        }
    }

    /// Returns a function that reports the state of this broker's disk to the other nodes.
    pub fn disk_reporter(&self) -> impl Fn(DiskState) + Send + use<> {
        let node = self.0.as_ref().map(Arc::downgrade).unwrap_or_default();
        move |disk| {
            if let Some(node) = node.upgrade() {
                node.report_disk(disk);
            }
        }
    }

    /// Returns short descriptions of the cluster's current problems.
    pub async fn problem_titles(&self) -> Vec<String> {
        match &self.0 {
            Some(node) => node.problems().await.iter().map(|it| it.title()).collect(),
            None => Vec::new(),
        }
    }

    /// Reports the memory use of this broker to the other nodes. Call it every second.
    pub fn report_memory(&self, limit_bytes: Option<u64>) {
        if let Some(node) = &self.0 {
            problems::report_memory(node, limit_bytes);
        }
    }

    /// Returns a summary of whether any other node has free disk space, and whether any has free memory, for clients
    /// that this node refuses.
    pub async fn other_nodes_capacity(&self) -> OtherNodesCapacity {
        let Some(node) = &self.0 else {
            return OtherNodesCapacity::default();
        };
        let (view, peers) = (node.status_view().await, &node.peers());
        view.map_or_else(OtherNodesCapacity::default, |view| {
            let health = ClusterHealth { view: &view, peers };
            OtherNodesCapacity {
                is_last_resort: !health.has_other_node_with_room(),
                has_node_with_memory: health.has_other_node_with_memory(),
            }
        })
    }

    /// Disconnects from the cluster. The node remains a member.
    pub async fn stop(&self) {
        if let Some(node) = &self.0 {
            node.stop().await;
        }
    }

    /// Lets all clients move to other nodes, because this one is stopping.
    pub fn start_draining(&self) {
        self.0.iter().for_each(|node| node.start_draining());
    }

    /// Waits a few seconds at most until the wills of closed connections are published.
    pub async fn finish_wills(&self) {
        if let Some(node) = &self.0 {
            node.finish_wills().await;
        }
    }

    /// Whether `text` is the ID of the local node.
    pub fn has_id(&self, text: &str) -> bool {
        let node = self.0.as_ref();
        node.is_some_and(|node| node.id().to_string() == text)
    }

    /// Returns all other nodes of the cluster, including those that are down.
    pub async fn other_members(&self) -> Vec<Member> {
        match &self.0 {
            Some(node) => members::other_members(node).await,
            None => Vec::new(),
        }
    }

    /// Sends a request to another node.
    ///
    /// # Errors
    /// There is no link to the node.
    pub async fn call(&self, member: &Member, request: &Request) -> io::Result<Call> {
        let node = self.0.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        Ok(node.call(member.id, request).await?.boxed())
    }

    /// Describes this node and the other nodes of the cluster. Returns `None` if the broker belongs to no cluster.
    pub async fn view(&self, router: &Router) -> Option<ClusterNodes> {
        nodes::describe_nodes(self.0.as_ref()?, router).await
    }

    /// Returns this node's queues for the other nodes that are up, each with the name of its node.
    pub async fn queues_for_running_nodes(&self, router: &Router) -> Vec<(String, Arc<Session>)> {
        match &self.0 {
            Some(node) => nodes::queues_for_running_nodes(node, router).await,
            None => Vec::new(),
        }
    }

    /// Returns the state of the cluster from the perspective of this node. `None` if the broker belongs to no cluster
    /// or is stopping.
    pub async fn status(&self) -> Option<ClusterStatus> {
        status::status(self.0.as_ref()?, true).await
    }

    /// Returns the [status](Self::status) without the numbers of sessions and filters, for periodic checks.
    pub async fn brief_status(&self) -> Option<ClusterStatus> {
        status::status(self.0.as_ref()?, false).await
    }

    /// Returns the expiry of the certificate with which this node links to the others, if it belongs to a cluster.
    pub fn certificate_expiry(&self) -> Option<SystemTime> {
        self.0.as_ref().map(|node| node.certificate_expiries().0)
    }

    /// Returns the metrics of this node's view of the cluster, or none if the broker belongs to no cluster.
    pub async fn metrics(&self, router: &Router) -> Vec<MetricFamily> {
        match &self.0 {
            Some(node) => metrics::families(node, router).await,
            None => Vec::new(),
        }
    }

    /// Returns the cluster metrics of the session store of this process, or none if the broker belongs to no cluster.
    pub async fn store_metrics(&self, router: &Router) -> Vec<MetricFamily> {
        match &self.0 {
            Some(node) => metrics::store_families(node, router).await,
            None => Vec::new(),
        }
    }

    /// Creates a token with which this number of nodes can join the cluster within a day.
    ///
    /// # Errors
    /// The broker belongs to no cluster, or this node cannot admit others.
    pub async fn create_token(&self, nodes: u16) -> Result<String, CommandError> {
        let node = self.0.as_ref().ok_or(CommandError::NoCluster)?;
        Ok(node.new_token(nodes).await?.to_string())
    }

    /// Executes an operator's command.
    ///
    /// # Errors
    /// The broker belongs to no cluster, the command is invalid, or the cluster rejects it.
    pub async fn command(&self, command: ClusterCommand<'_>) -> Result<(), CommandError> {
        let node = self.0.as_ref().ok_or(CommandError::NoCluster)?;
        commands::execute(node, command).await
    }
}
