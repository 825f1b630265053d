//! Replaces the `enabled` module in builds without the feature `cluster`. All functions behave as on a broker that
//! belongs to no cluster, or report that clusters are missing from this build.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dunlin_api::cluster::Cluster as ClusterStatus;
use dunlin_api::scrub::ScrubPass;
use dunlin_bridge_runner::internal_connections::ConnectorFactory;
use dunlin_bridge_runner::placement::BridgePlacement;
use dunlin_catalog::SharedLog;
use dunlin_config::{Config, LoadedConfig};
use dunlin_connection::SessionLocator;
use dunlin_data_dir::ports::{
    ClusterFiles, ClusterStores, LocalReplica, RepairedAndRemaining, ServedStore,
};
use dunlin_data_dir::storage::Storage;
use dunlin_listeners::InheritedSockets;
use dunlin_log::DiskState;
use dunlin_net::ByteStream;
use dunlin_os::blocking::LocalFuture;
use dunlin_queues::{Feeds, SingleNode, supervise};
use dunlin_router::{Dispatch, Router, Session};
use dunlin_service::{Call, Dispatcher, Request};
use dunlin_time::Clock;
use prometheus::proto::MetricFamily;

use crate::error::{ClusterError, CommandError, NOT_BUILT};
use crate::metadata_preload::MetadataPreload;
use crate::view::{
    ClusterCommand, ClusterNodes, LocalNodeHealth, OtherNodesCapacity, PreparedStore, Recovery,
    StartupWaitReason,
};
use crate::wait_requests::CopierRequests;

/// Maximum number of nodes that one join token admits.
pub const MAX_TOKEN_NODES: u16 = 100;

/// Placeholder for cluster membership.
#[derive(Clone)]
pub struct Cluster(());

impl Cluster {
    /// Returns the placeholder, because this build has no clusters.
    ///
    /// # Errors
    /// The configuration contains a cluster to join.
    pub async fn start(
        loaded: &LoadedConfig,
        _: &Arc<Router>,
        _: Clock,
        _: bool,
        _: Option<MetadataPreload>,
    ) -> Result<Self, ClusterError> {
        if loaded.config.cluster.join.is_empty() {
            Ok(Cluster(()))
        } else {
            Err(ClusterError::NotBuilt)
        }
    }

    pub async fn check_store(
        &self,
        _: &LoadedConfig,
        _: &Storage,
        _: impl Fn(StartupWaitReason),
    ) -> Result<(), ClusterError> {
        Ok(())
    }

    pub fn announce_node_as_up(&self) {}

    pub async fn supervise_feeds(self, feeds: Feeds, router: Arc<Router>) {
        supervise(feeds, router, SingleNode).await;
    }

    pub fn move_sessions_here(
        &self,
        _: &Config,
        _: &Rc<RefCell<Dispatch>>,
        _: impl Fn(&Arc<Session>) + 'static,
    ) {
    }

    pub async fn expedite_session_moves(&self) -> bool {
        false
    }

    pub async fn wait_until_ready(
        &self,
        _: &LoadedConfig,
        _: &Router,
        _: impl Fn(StartupWaitReason),
    ) -> Result<(), ClusterError> {
        Ok(())
    }

    pub async fn wait_for_rest_of_backup(
        &self,
        _: &LoadedConfig,
        _: impl Fn(StartupWaitReason),
    ) -> Result<(), ClusterError> {
        Ok(())
    }

    pub fn evict_moved_sessions(&self, _: &Arc<Router>, _: &Rc<RefCell<Dispatch>>) {}

    pub fn has_live_peers(&self) -> bool {
        false
    }

    pub fn not_ready_reason(&self) -> Option<&'static str> {
        None
    }

    pub fn sessions(&self) -> Option<Arc<dyn SessionLocator>> {
        None
    }

    pub fn serve_replicas(&self, _: &Config) {}

    pub fn serve_nodes(&self, _: &Arc<Router>, _: &Rc<RefCell<Dispatch>>, _: &ConnectorFactory) {}

    pub fn dispatcher(&self) -> Option<&Dispatcher> {
        None
    }

    pub fn start_replication(&self, _: &Storage, _: &LoadedConfig) -> Result<(), ClusterError> {
        Ok(())
    }

    pub async fn wait_for_failback(&self, _: &Router, _: tokio::time::Instant) {
        std::future::pending().await
    }

    pub fn publish_file_digests(&self, _: &LoadedConfig) {}

    pub fn publish_plugin_digest(&self, _: &LoadedConfig, _: &str) {}

    pub fn report_condition(&self, _: LocalNodeHealth) {}

    pub fn disk_reporter(&self) -> impl Fn(DiskState) + Send + use<> {
        |_| ()
    }

    pub async fn problem_titles(&self) -> Vec<String> {
        Vec::new()
    }

    pub fn report_memory(&self, _: Option<u64>) {}

    pub async fn other_nodes_capacity(&self) -> OtherNodesCapacity {
        OtherNodesCapacity::default()
    }

    pub async fn stop(&self) {}

    pub fn start_draining(&self) {}

    pub async fn finish_wills(&self) {}

    pub async fn queues_for_running_nodes(&self, _: &Router) -> Vec<(String, Arc<Session>)> {
        Vec::new()
    }

    pub async fn status(&self) -> Option<ClusterStatus> {
        None
    }

    pub async fn brief_status(&self) -> Option<ClusterStatus> {
        None
    }

    pub fn certificate_expiry(&self) -> Option<SystemTime> {
        None
    }

    pub async fn command(&self, _: ClusterCommand<'_>) -> Result<(), CommandError> {
        Err(CommandError::NotBuilt)
    }

    pub async fn wait_until_removed(&self) -> &'static str {
        std::future::pending().await
    }

    pub async fn create_token(&self, _: u16) -> Result<String, CommandError> {
        Err(CommandError::NotBuilt)
    }
}

impl BridgePlacement for Cluster {
    fn wait_until_sessions_are_known(&self) -> LocalFuture<'_, bool> {
        Box::pin(async { true })
    }

    fn claim_bridge<'a>(&'a self, _: &'a str) -> LocalFuture<'a, bool> {
        Box::pin(async move { true })
    }

    fn let_other_nodes_run_bridge<'a>(&'a self, _: &'a str) -> LocalFuture<'a, ()> {
        Box::pin(async move {})
    }

    fn wait_until_bridge_must_move<'a>(&'a self, _: &'a str) -> LocalFuture<'a, ()> {
        Box::pin(async move { std::future::pending().await })
    }

    fn unpin_bridge_session(&self, _: &str) {}

    fn wait_until_move_has_ended<'a>(&'a self, _: &'a str) -> LocalFuture<'a, ()> {
        Box::pin(async {})
    }

    fn is_permanent_owner_of_local_sessions(&self) -> LocalFuture<'_, bool> {
        Box::pin(async move { true })
    }
}

impl ClusterFiles for Cluster {
    fn local_replicas(&self, _: &Path) -> io::Result<Vec<LocalReplica>> {
        Ok(Vec::new())
    }

    fn repair_replica<'a>(
        &'a self,
        _: &'a LocalReplica,
        _: &'a [u64],
    ) -> LocalFuture<'a, io::Result<RepairedAndRemaining>> {
        Box::pin(async move { Err(io::Error::other(NOT_BUILT)) })
    }

    fn scrub_metadata(&self) -> io::Result<ScrubPass> {
        Ok(ScrubPass::default())
    }
}

impl ClusterStores for Cluster {
    type Error = CommandError;
    type Member = Member;

    async fn served_stores(&self) -> Result<Option<Vec<ServedStore>>, CommandError> {
        Ok(None)
    }

    async fn session_locations(&self) -> Result<Option<Vec<u8>>, CommandError> {
        Ok(None)
    }

    async fn find_member(&self, _: &str) -> Option<Member> {
        None
    }

    async fn request_backup(&self, member: &Member) -> io::Result<Call> {
        self.call(member, &Request::Backup {}).await
    }
}

/// Socket from which a failover instance reads the messages of its parent node.
pub struct ParentSocket(dunlin_os::socket::LocalStream);

/// Tables of a parent node, which has none in this build.
pub struct ParentTables(());

impl ParentSocket {
    pub fn new(socket: dunlin_os::socket::LocalStream) -> (Self, ParentTables) {
        (ParentSocket(socket), ParentTables(()))
    }
}

impl std::io::Read for ParentSocket {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.read(buffer)
    }
}

/// Prepared move of the sessions of a stopping process. Never constructed in this build.
pub struct SessionMove(());

/// Moves sessions between the machines of a cluster. Never constructed in this build.
pub struct Failover(());

impl Failover {
    pub fn start(_: &Cluster, _: &Arc<Router>, _: &LoadedConfig) -> Option<Rc<Self>> {
        None
    }

    pub fn stage_config(&self, _: &LoadedConfig) -> impl FnOnce() + use<> {
        || ()
    }

    pub fn stage_plugin(&self, _: &Config, _: &str) -> impl FnOnce() + use<> {
        || ()
    }

    pub fn use_tables_of_parent(&self, _: ParentTables) {}

    pub fn takeover_obstacle(&self) -> Option<String> {
        None
    }

    pub fn reopen_logs(&self) {}

    pub async fn take_over(&self, _: Box<dyn ByteStream>) {}

    pub async fn prepare_stop(&self, _: Duration) -> Option<SessionMove> {
        None
    }

    pub async fn move_sessions(&self, _: SessionMove) {}
}

pub async fn prepare_data_dir(
    _: &LoadedConfig,
    _: &InheritedSockets,
    _: &CopierRequests,
    _: impl Fn(StartupWaitReason),
) -> Result<PreparedStore, ClusterError> {
    Ok(PreparedStore::default())
}

pub fn is_store_copier_process() -> bool {
    false
}

pub fn run_store_copier_process(_: LoadedConfig) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Another node of the cluster. Never constructed in this build.
pub struct Member {
    pub name: String,
    /// Whether this is a process that serves the sessions of a failed node.
    pub is_failover_instance: bool,
    /// Name of the failed node, if this is a failover instance that the local node runs.
    pub runs_here_for: Option<String>,
    /// Session store that the member owns; `None` while another member owns its store.
    pub owned_store_id: Option<u16>,
}

impl Member {
    pub fn matches(&self, text: &str) -> bool {
        self.name == text
    }

    pub fn is_served_by(&self, _: &Member) -> bool {
        false
    }
}

impl Cluster {
    pub fn catalog_log(&self) -> Option<Arc<dyn SharedLog>> {
        None
    }

    pub fn has_id(&self, _: &str) -> bool {
        false
    }

    pub fn report_damage(&self, _: Option<String>) {}

    pub fn bytes_fetched_for_repairs(&self) -> u64 {
        0
    }

    pub async fn other_members(&self) -> Vec<Member> {
        Vec::new()
    }

    pub async fn view(&self, _: &Router) -> Option<ClusterNodes> {
        None
    }

    pub async fn metrics(&self, _: &Router) -> Vec<MetricFamily> {
        Vec::new()
    }

    pub async fn store_metrics(&self, _: &Router) -> Vec<MetricFamily> {
        Vec::new()
    }

    pub async fn call(&self, _: &Member, _: &Request) -> io::Result<Call> {
        Err(io::Error::other(NOT_BUILT))
    }
}

pub fn recover(_: &Config, _: &str, _: &Recovery) -> Result<String, CommandError> {
    Err(CommandError::NotBuilt)
}

pub fn init(_: &Config, _: &str, _: u16) -> Result<String, CommandError> {
    Err(CommandError::NotBuilt)
}
