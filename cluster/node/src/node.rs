//! Public interface of a node.

pub(crate) mod builder;
mod calls;
mod catalog_log;
mod delivery;
mod disk;
pub(crate) mod enrolment;
pub(crate) mod inbox;
mod port;
mod replicas;
pub(crate) mod scrub;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use dunlin_connection::SessionRequest;
use dunlin_entries::Versioned;
use dunlin_log::DiskState;
use dunlin_meta::{Command, Incarnation, NodeId, RebasedTables, StoreId, UnixTime};
use dunlin_peer::exit_notice::ExitSecret;
use dunlin_peer::{JoinToken, LinkStream, PeerStatus, Transport};
use dunlin_replication::ReplicaStreams;
use dunlin_router::{NODE_ISOLATED, Router, Ticks};
use dunlin_service::Dispatcher;
use dunlin_time::Monotonic;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::clients::attaching::Eviction;
use crate::clients::claims::Claims;
use crate::clients::moves::SessionMoves;
use crate::clients::placement::{PlacementError, SessionPlacement, SessionPlacer};
use crate::clients::session_directory::SessionDirectory;
use crate::clients::wills::{WillEvent, Wills};
use crate::control::service::{NodeState, ReadyError, wait_until_ready};
use crate::frames::control::{NodeCondition, NodeMemory};
use crate::joining::administration::{create_token, replace_authority};
use crate::joining::authority::{AuthorityError, NodeCredentials};
use crate::messages::interests::InterestTable;
use crate::messages::link::Link;
use crate::messages::links::Links;
use crate::messages::routing_table::RoutingTable;
use crate::metadata::handle::{MetadataEvent, MetadataHandle, ProposeError};
use crate::metadata::quiet_view::QuietView;
use crate::metadata::view::ClusterView;
use crate::problems;
use crate::problems::problem::ClusterProblem;

/// This process's node in the cluster.
pub struct Node {
    id: NodeId,
    /// Weak reference, because the router owns this node.
    router: Weak<Router>,
    ticks: Arc<Ticks>,
    transport: Arc<dyn Transport>,
    metadata: MetadataHandle,
    node_state: watch::Receiver<NodeState>,
    /// Start of this node's lease, in milliseconds of [`Monotonic`].
    lease_confirmed_at: Arc<AtomicU64>,
    access: watch::Receiver<Versioned>,
    has_staged_edit: Arc<AtomicBool>,
    credentials: Arc<NodeCredentials>,
    routing: Arc<RoutingTable>,
    interests: Arc<InterestTable>,
    directory: Arc<SessionDirectory>,
    claims: Arc<Claims>,
    wills: Arc<Wills>,
    placer: Arc<SessionPlacer>,
    moves: Arc<SessionMoves>,
    // Queue of sessions to end, mostly because their clients have moved to other nodes. Taken once
    // by the task that ends them.
    evictions: Mutex<Option<mpsc::UnboundedReceiver<Eviction>>>,
    // Queue of wills to publish. Taken once by the task that publishes them.
    will_events: Mutex<Option<mpsc::UnboundedReceiver<WillEvent>>>,
    /// Streams that other nodes have opened, until [`Node::accept_calls`] takes them. The links limit their number.
    opened_streams: Mutex<Option<mpsc::UnboundedReceiver<LinkStream>>>,
    dispatcher: Dispatcher,
    replica_streams: ReplicaStreams,
    min_copies: AtomicUsize,
    threads: u16,
    forwarders: AtomicU16,
    /// Secret with which another process can report that this process has ended.
    process_secret: OnceLock<ExitSecret>,
    // Thread that runs the metadata log, taken at shutdown.
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Whether the node has stopped and all links to other nodes are closed.
    has_ended: AtomicBool,
    /// Whether the node is about to stop and sends its clients to other nodes.
    is_draining: AtomicBool,
    /// State of the disk at the last report.
    disk: Mutex<DiskState>,
    /// Start time of the last lease whose expiry `report_disk` has handled by disconnecting the clients, which it does
    /// when the metadata thread is blocked on the disk. Prevents handling the same expiry twice.
    closed_lease: AtomicU64,
    /// Last result of [`Node::status_view`].
    status_view: Mutex<Option<ClusterView>>,
    quiet_view: QuietView,
}

/// Membership and state.
impl Node {
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the timer for periodic tasks. The process is busy while members, links or conditions change, and while a
    /// member isn't ready.
    pub fn ticks(&self) -> &Ticks {
        &self.ticks
    }

    /// Returns the ID of this node's session store, or `None` if the node is not in a cluster yet.
    pub fn store_id(&self) -> Option<StoreId> {
        self.directory.own_store()
    }

    /// Lets a node with [`checks_store`](crate::Settings::checks_store) propose that it is up.
    pub fn announce_node_as_up(&self) {
        self.metadata.send(MetadataEvent::ComeUp);
    }

    /// Waits until this node may accept clients, also if it has lost the connection to the cluster
    /// meanwhile.
    ///
    /// # Errors
    /// Returns an error if the node was removed from the cluster or its metadata log has stopped.
    pub async fn wait_until_ready(&self) -> Result<(), ReadyError> {
        wait_until_ready(self.node_state.clone()).await
    }

    /// Returns the reason why this node accepts no clients, or `None` if it does.
    pub fn not_ready_reason(&self) -> Option<&'static str> {
        match *self.node_state.borrow() {
            NodeState::Ready => None,
            NodeState::Starting => Some("waiting for the cluster"),
            NodeState::Disconnected => Some(NODE_ISOLATED),
            NodeState::Removed => Some("this node was removed from its cluster"),
        }
    }

    /// Returns whether this node has been in contact with a majority after this time, so that its lease was renewed.
    pub(crate) fn had_majority_after(&self, time: Monotonic) -> bool {
        self.lease_confirmed_at.load(Ordering::Relaxed) > time.0
    }

    /// Returns the time since this node requested its current lease. A majority has confirmed the leader since then.
    pub fn lease_age(&self) -> Duration {
        let requested_ms = self.lease_confirmed_at.load(Ordering::Relaxed);
        let now = self.routing.clock.sample().monotonic;
        Duration::from_millis(now.0.saturating_sub(requested_ms))
    }

    /// Returns whether this node was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        *self.node_state.borrow() == NodeState::Removed || self.transport.is_refused_as_removed()
    }

    /// Returns the state of the cluster as seen by this node, or `None` during shutdown.
    pub async fn view(&self) -> Option<ClusterView> {
        self.metadata.view().await
    }

    /// Like [`Node::view`], but doesn't wake the metadata thread of an idle process. For periodic tasks: the result may
    /// lack the effects of events that still wait for that thread, and the times in it may be one heartbeat old.
    pub async fn periodic_view(&self) -> Option<ClusterView> {
        if !self.ticks.is_busy()
            && let Some(view) = self.quiet_view.get()
        {
            return Some(view);
        }
        self.view().await
    }

    /// Makes the cluster state use tables that were rebased from the state in a [view](Node::view). Returns the
    /// argument, which has the previous tables, or `None` during shutdown.
    pub async fn adopt_tables(&self, tables: RebasedTables) -> Option<Box<RebasedTables>> {
        let (reply, returned) = oneshot::channel();
        let event = MetadataEvent::AdoptTables(Box::new(tables), reply);
        self.metadata.send(event);
        returned.await.ok()
    }

    /// Returns the memory of dropped tables to the system. Only the thread that has allocated them can do that.
    pub fn release_dropped_tables(&self) {
        self.metadata.send(MetadataEvent::ReleaseMemory);
    }

    /// Describes each cluster member to which this node has no link: the member's name, for how
    /// long, and why.
    pub async fn unreachable_members(&self) -> Vec<String> {
        let view = self.view().await;
        view.map_or_else(Vec::new, |view| {
            problems::unreachable_members(&view.state, &self.peers())
        })
    }

    /// Returns all current problems of the cluster that this node knows.
    pub async fn problems(&self) -> Vec<ClusterProblem> {
        let Some(view) = self.status_view().await else {
            return Vec::new();
        };
        let (_, authority_expiry) = self.certificate_expiries();
        problems::find(&view, &self.peers(), authority_expiry)
    }

    /// Stops this node: transfers leadership of the metadata log and closes the links to other
    /// nodes. The node remains a member of the cluster.
    pub async fn stop(&self) {
        self.finish_wills().await;
        self.start_shutdown();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            let ended = tokio::task::spawn_blocking(|| thread.join());
            // An error means that the metadata thread has panicked, which was already reported.
            let _ = ended.await;
        }
        self.transport.shut_down().await;
        self.has_ended.store(true, Ordering::Release);
    }

    /// Starts to mark this node as down in the metadata log and to stop the metadata thread. Does
    /// not wait for either.
    pub fn start_shutdown(&self) {
        self.report_empty_queues();
        self.metadata.send(MetadataEvent::Stop);
    }

    /// Returns the time of the system clock, as the metadata log records it.
    pub fn unix_time(&self) -> UnixTime {
        UnixTime(self.routing.clock.read().system_ms / 1_000)
    }

    /// Returns whether the node has stopped and all links to other nodes are closed.
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Returns the secret with which a process that outlives this one can report its end, see
    /// [`exit_notice::send`](dunlin_peer::exit_notice::send). Must not be shared with others.
    pub fn process_secret(&self) -> Option<ExitSecret> {
        self.process_secret.get().copied()
    }
}

/// Links to other nodes.
impl Node {
    /// Returns the status of the links to other nodes.
    pub fn peers(&self) -> Vec<PeerStatus> {
        self.transport.status()
    }

    /// Returns whether this node has a link to the given node.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.connected_peers().contains(&node)
    }

    /// Returns the nodes to which this node has a link.
    pub fn connected_peers(&self) -> BTreeSet<NodeId> {
        self.transport.connected_peers()
    }

    /// Returns the other nodes that are up, with their session stores.
    pub fn live_peers(&self) -> Vec<(NodeId, StoreId)> {
        let links = self.routing.links.load();
        let up = links.values().filter(|link| link.is_up());
        up.map(|link| (link.node, link.store)).collect()
    }

    /// Returns the cluster version that this node has applied.
    pub(crate) fn cluster_version(&self) -> u16 {
        self.routing.version()
    }

    /// Sends a frame on the channel for messages to all nodes that are up. It may be lost.
    pub(crate) fn broadcast(&self, frame: &[u8]) {
        for (node, _) in self.live_peers() {
            let frame = frame.to_vec().into();
            let _ = (self.transport).send(node, dunlin_peer::Channel::Messages, 1, frame);
        }
    }

    /// Returns whether another node is up.
    pub fn has_live_peers(&self) -> bool {
        let links = self.routing.links.load();
        links.values().any(|link| link.is_up())
    }

    /// Returns the link for messages to another node.
    pub(crate) fn link(&self, node: NodeId) -> Option<Arc<Link>> {
        self.routing.links.get(node)
    }

    pub(crate) fn links(&self) -> &Links {
        &self.routing.links
    }

    /// Returns how many messages above QoS 0 wait on the link to another node for its confirmation.
    pub fn unconfirmed_messages(&self, node: NodeId) -> usize {
        let link = self.links().get(node);
        link.map_or(0, |link| link.unconfirmed_messages())
    }

    /// Returns whether any shared subscription has members on other nodes.
    pub(crate) fn has_remote_groups(&self) -> bool {
        !self.routing.groups.is_empty()
    }

    /// Returns the streams over which other nodes replicate their logs to this one.
    pub fn replica_streams(&self) -> &ReplicaStreams {
        &self.replica_streams
    }
}

/// Clients and their sessions.
impl Node {
    /// Finds the node that has a client's session or is going to create it. If the result is this node, connections
    /// with the client ID on other nodes have ended, and a local one is taken over as usual. If another node hangs, the
    /// call waits until that node is marked as down, so the caller must limit the time.
    ///
    /// # Errors
    /// Returns an error if this node accepts no clients, if the node with the session is down, or
    /// if a newer connection claims the client ID.
    pub async fn find_session(
        &self,
        request: SessionRequest<'_>,
    ) -> Result<SessionPlacement, PlacementError> {
        if let Some(reason) = self.not_ready_reason() {
            return Err(PlacementError::NotReady(reason));
        }
        let is_alone = || self.routing.links.load().is_empty();
        if is_alone() {
            if !request.is_persistent {
                return Ok(SessionPlacement::Local(None));
            }
            // Sessions and pinned clients get their entries when a second node joins, which may have just happened.
            let client = self.directory.client_hash(request.client_id);
            let pin = client.map(|client| self.placer.pin(request.client_id, client));
            if is_alone() {
                return Ok(SessionPlacement::Local(Some(Box::new(pin))));
            }
        }
        self.placer.find(request).await
    }

    /// Returns whether this node runs the bridge or webhook with this client ID. If several nodes have the same bridge
    /// or webhook configured, it runs on the first [ready](Self::wait_until_ready) node that asks, until that node
    /// calls [`let_other_nodes_run_bridge`](Self::let_other_nodes_run_bridge).
    pub async fn claim_bridge(&self, client_id: &str) -> bool {
        self.placer.claim_bridge(client_id).await
    }

    /// Returns whether this process serves the store of a removed node, and the sessions can leave it.
    pub(crate) fn is_store_abandoned(&self) -> bool {
        let movable_for = |store| self.moves().time_movable_after_node_removal(store);
        self.store_id().and_then(movable_for).is_some()
    }

    /// Lets another node run a bridge or webhook, after its session here has ended.
    pub async fn let_other_nodes_run_bridge(&self, client_id: &str) {
        self.placer.let_other_nodes_run_bridge(client_id).await;
    }

    /// Returns whether this node's session store has the client's persistent session, or `None` if
    /// the client has none.
    pub fn is_session_local(&self, client_id: &str) -> Option<bool> {
        self.directory.is_session_local(client_id)
    }

    /// Returns the queue of sessions to end on this node, mostly because their clients have moved to other nodes.
    /// Returns `None` after the first call.
    pub(crate) fn take_evictions(&self) -> Option<mpsc::UnboundedReceiver<Eviction>> {
        self.evictions.lock().take()
    }

    /// Returns the queue of wills that this node must publish. Returns `None` after the first call.
    pub(crate) fn take_will_events(&self) -> Option<mpsc::UnboundedReceiver<WillEvent>> {
        self.will_events.lock().take()
    }

    /// Returns a future that completes when the status of a member or the owner of a store changes after this call.
    pub fn members_changed(&self) -> impl Future<Output = ()> {
        self.directory().members_changed()
    }

    /// Returns whether the given incarnation (period of ownership) of a session store ended with a planned shutdown of
    /// its owner.
    pub fn has_stopped(&self, store: StoreId, incarnation: Incarnation) -> bool {
        self.directory().has_stopped(store, incarnation)
    }

    pub(crate) fn directory(&self) -> &SessionDirectory {
        &self.directory
    }

    /// Returns the state of the sessions that move from or to this node.
    pub fn moves(&self) -> &Arc<SessionMoves> {
        &self.moves
    }

    pub(crate) fn metadata(&self) -> &MetadataHandle {
        &self.metadata
    }

    pub(crate) fn placer(&self) -> &SessionPlacer {
        &self.placer
    }

    pub(crate) fn claims(&self) -> &Claims {
        &self.claims
    }

    #[cfg(test)]
    pub(crate) fn interests(&self) -> &InterestTable {
        &self.interests
    }

    pub(crate) fn wills(&self) -> &Wills {
        &self.wills
    }

    /// Returns whether a client has a persistent session in the cluster, or any session on this node.
    pub(crate) fn knows_client(&self, client_id: &str) -> bool {
        self.directory.is_session_local(client_id).is_some() || self.has_local_session(client_id)
    }

    /// Returns whether this node has a session with this client ID, whatever the metadata log says.
    pub(crate) fn has_local_session(&self, client_id: &str) -> bool {
        let router = self.router.upgrade();
        router.is_some_and(|it| it.session(client_id).is_some())
    }

    /// Gives up a client ID unless the client has a session, an unfinished will or queued messages on this node.
    pub(crate) fn release_if_unused(&self, client_id: &str) {
        self.claims
            .release(client_id, || self.has_local_session(client_id));
    }

    /// Lets clients move to other nodes even if their messages are still queued here, because this node is stopping.
    pub fn start_draining(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
        self.ticks.note_activity();
    }

    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    /// Waits until the wills of closed connections are published and removed from their backup nodes, for a few seconds
    /// at most. Call it before this node is marked as down, or the backup nodes could publish the wills again.
    pub async fn finish_wills(&self) {
        /// Time for which a stopping node waits for other nodes to confirm its contact to the cluster. Afterwards, it
        /// publishes its clients' wills without that confirmation.
        const CONTACT_TIMEOUT: Duration = Duration::from_millis(1_500);
        const PUBLICATION_TIMEOUT: Duration = Duration::from_secs(1);
        let finished = async || {
            let router = self.router.upgrade();
            let has_unconfirmed = || router.as_ref().is_some_and(|it| it.has_unconfirmed_wills());
            while self.wills.has_unfinished_wills() || has_unconfirmed() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        if timeout(CONTACT_TIMEOUT, finished()).await.is_err() {
            // Publish the wills now, without confirmation. If the other nodes are silent because they are stopping too,
            // none of them would publish the wills later.
            self.wills.set_stopping();
            let _ = timeout(PUBLICATION_TIMEOUT, finished()).await;
        }
    }
}

/// Administration of the cluster.
impl Node {
    /// Proposes a command for the metadata log and waits until it is applied.
    ///
    /// # Errors
    /// Returns an error if the command was refused or the node is stopping.
    pub async fn propose(&self, command: Command) -> Result<(), ProposeError> {
        self.metadata.propose(command).await
    }

    /// Makes another voter the leader of the metadata log. The current leader chooses it.
    pub fn transfer_leadership(&self) {
        self.metadata.send(MetadataEvent::TransferLeadership);
    }

    /// Publishes SHA-256 digests, by name, of files that should be the same on all nodes.
    pub fn publish_shared_file_digests(&self, digests: BTreeMap<String, [u8; 32]>) {
        self.metadata.send(MetadataEvent::SetDigests(digests));
    }

    /// Replaces the published digests with these names, and keeps all others.
    pub fn update_shared_file_digests(&self, digests: BTreeMap<String, [u8; 32]>) {
        self.metadata.send(MetadataEvent::UpdateDigests(digests));
    }

    /// Reports the condition of this node to the other nodes.
    pub fn set_condition(&self, condition: NodeCondition) {
        self.metadata.send(MetadataEvent::SetCondition(condition));
    }

    /// Reports the memory use of this node to the other nodes. Call it periodically, because reports can be lost.
    pub fn set_memory(&self, memory: NodeMemory) {
        self.metadata.send(MetadataEvent::SetMemory(memory));
    }

    /// Describes the unrepaired damage of this node to the others. Call it periodically, with an empty text if there is
    /// none.
    pub fn set_damage(&self, text: String) {
        self.metadata.send(MetadataEvent::SetDamage(text));
    }

    /// Creates a join token that admits `nodes` nodes, from 1 to
    /// [`MAX_TOKEN_NODES`](crate::MAX_TOKEN_NODES), and is valid for
    /// [`TOKEN_LIFETIME`](crate::TOKEN_LIFETIME).
    ///
    /// # Errors
    /// Returns an error if this node cannot admit nodes, or if the log has the maximum number of
    /// tokens.
    pub async fn new_token(&self, nodes: u16) -> Result<JoinToken, AuthorityError> {
        create_token(&self.credentials, &self.metadata, nodes).await
    }

    /// Replaces the certificate authority with a new one, or with the one derived from a new
    /// `cluster.secret`. Nodes renew their certificates automatically. Nodes that are down must
    /// return before `overlap` has passed.
    ///
    /// # Errors
    /// Returns an error if this node does not have the authority's key, if the authority is derived
    /// from a secret and this node has no new secret, or if the cluster refuses the new join token.
    pub async fn replace_authority(&self, overlap: Duration) -> Result<(), AuthorityError> {
        replace_authority(&self.credentials, &self.metadata, overlap).await
    }

    /// Returns the time until which the previous certificate authority is still trusted, or `None`
    /// if it is no longer trusted.
    pub fn previous_authority_trusted_until(&self) -> Option<SystemTime> {
        self.credentials
            .trusted_authorities()
            .previous_authority_trusted_until()
    }

    /// Prepares a scrub of the metadata log and the other files in this node's directory.
    pub fn scrubber(&self) -> scrub::MetadataScrubber<'_> {
        scrub::MetadataScrubber {
            credentials: &self.credentials,
            metadata: &self.metadata,
            is_ready: self.not_ready_reason().is_none(),
        }
    }

    /// Returns the expiry of this node's certificate and of the certificate authority.
    pub fn certificate_expiries(&self) -> (SystemTime, Option<SystemTime>) {
        self.credentials.expiries()
    }

    pub(crate) fn credentials(&self) -> &NodeCredentials {
        &self.credentials
    }
}
