//! Carries out takeovers and incoming handovers, and keeps the failover instances of a node running.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use dunlin_framing::FrameStream;
use dunlin_meta::{Command, StoreId};
use dunlin_node::{ClusterView, Node};
use dunlin_router::Router;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::deadlock::is_deadlocked;
use crate::handover::IncomingHandover;
use crate::host::{FailoverHost, InstanceOptions, StandbyState};
use crate::repair::CheckDepth;
use crate::retained::RetainedReader;
use crate::stopping::SessionMove;
use crate::takeover::{Takeover, TakeoverContext, TakeoverStep};
use crate::upkeep::{Upkeep, UpkeepTask};

/// Interval at which the processes and replicas are checked while no member changes, unless the process is idle.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval of the checks while clients wait for a store.
const BUSY_INTERVAL: Duration = Duration::from_millis(25);
/// Timeout for the first frame of a stopping node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Share of `drain_timeout`, in percent, within which another process must be ready to serve the sessions.
const PREPARATION_PERCENT: u32 = 80;

/// Serves the session stores of other nodes in failover instances on this node's machine.
pub struct FailoverCoordinator<H> {
    node: Arc<Node>,
    host: H,
    /// Stores that their owners are handing over to this node.
    handovers: RefCell<BTreeSet<StoreId>>,
    is_stopping: Cell<bool>,
    /// Whether this returning node has been in a deadlock with others. It stays set until the process exits.
    is_deadlocked: Cell<bool>,
    deadlock_found: Notify,
    /// For each store that needs a failover, the reason why the copy on this machine cannot be served.
    obstacles: RefCell<BTreeMap<StoreId, String>>,
}

impl<H: FailoverHost> FailoverCoordinator<H> {
    pub fn new(node: Arc<Node>, host: H) -> Self {
        FailoverCoordinator {
            node,
            host,
            handovers: RefCell::default(),
            is_stopping: Cell::new(false),
            is_deadlocked: Cell::new(false),
            deadlock_found: Notify::new(),
            obstacles: RefCell::default(),
        }
    }

    pub fn host(&self) -> &H {
        &self.host
    }

    /// Returns whether [`FailoverCoordinator::prepare_stop`] was called.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    /// Describes damage that keeps this node from serving the sessions of another one.
    pub fn takeover_obstacle(&self) -> Option<String> {
        self.obstacles.borrow().values().next().cloned()
    }

    /// Prepares a planned stop: stops the failover instances that this node runs for other nodes, and gets another
    /// process ready to take over the sessions of the current process. Clients are served meanwhile. Takes at most
    /// `drain_timeout`. Returns `None` if no process will take the sessions over.
    pub async fn prepare_stop(
        &self,
        router: &Router,
        is_replicated: bool,
        drain_timeout: Duration,
    ) -> Option<SessionMove> {
        let deadline = Instant::now() + drain_timeout * PREPARATION_PERCENT / 100;
        // The instances end with this process, and may need this node's Raft vote to move their own stores.
        self.stop(drain_timeout).await;
        SessionMove::prepare(&self.node, router, is_replicated, deadline).await
    }

    /// Tells all failover instances to stop, starts no more, and waits until they have exited or `limit` has passed.
    async fn stop(&self, limit: Duration) {
        self.is_stopping.set(true);
        self.host.stop_instances();
        let deadline = Instant::now() + limit;
        let are_running = || {
            self.host
                .instances()
                .is_ok_and(|all| all.iter().any(|instance| instance.is_running))
        };
        while are_running() && Instant::now() < deadline {
            sleep(BUSY_INTERVAL).await;
        }
    }

    /// Takes over the stores of nodes that have been unreachable for `delay`, restarts and retires failover instances,
    /// deletes unneeded replicas, and reads the retained messages of missing stores. Returns when the node stops. Must not
    /// run in a failover instance.
    pub async fn run(&self, delay: Duration) {
        let reader = RetainedReader::default();
        tokio::select! {
            biased;
            () = self.keep_checking(delay, &reader) => {}
            never = reader.run(&self.node, &self.host) => match never {},
        }
    }

    async fn keep_checking(&self, delay: Duration, reader: &RetainedReader) {
        let mut takeover = Takeover::new(delay);
        let mut upkeep = Upkeep::default();
        loop {
            let changed = self.node.members_changed();
            let poll = self.node.ticks().next_poll(IDLE_INTERVAL);
            // This precedes the view, which must not be older than the lease.
            upkeep.record_lease(Instant::now().checked_sub(self.node.lease_age()));
            let Some(view) = self.node.periodic_view().await else {
                return;
            };
            reader.set_awaited(&view.awaited_replicas);
            let checked = self.check(&view, &mut takeover, &mut upkeep).await;
            if let Err(error) = &checked {
                tracing::warn!(
                    %error,
                    "cannot maintain the data that this node keeps for other nodes in data_dir: starting or removing \
                     a failover process, or deleting an unneeded replica, has failed; retrying, and the sessions of a \
                     down node may be unavailable meanwhile"
                );
            }
            let is_busy = checked.is_ok() && (takeover.is_busy() || upkeep.is_busy());
            drop(view);
            if is_busy {
                let _ = timeout(BUSY_INTERVAL, changed).await;
            } else if checked.is_err() {
                let _ = timeout(IDLE_INTERVAL, changed).await;
            } else {
                tokio::select! {
                    biased;
                    () = changed => {}
                    () = poll => {}
                }
            }
        }
    }

    /// Checks whether this returning node and others wait for each other to serve their stores. Call it only while the
    /// host could start a failover instance.
    pub(crate) fn check_for_deadlock(&self, view: &ClusterView) {
        if self.is_deadlocked.get() || !is_deadlocked(view, &self.node.connected_peers()) {
            return;
        }
        tracing::warn!(
            "this node and other returning nodes have the only available copies of each other's sessions, serving \
             their sessions before this node has its own back"
        );
        self.is_deadlocked.set(true);
        self.deadlock_found.notify_one();
    }

    /// Waits until [`FailoverCoordinator::check_for_deadlock`] has found a deadlock. The returning node must then call
    /// [`FailoverCoordinator::run`], and end its failover instances before it starts with its own store.
    pub(crate) async fn wait_for_deadlock(&self) {
        self.deadlock_found.notified().await;
    }

    async fn check(
        &self,
        view: &ClusterView,
        takeover: &mut Takeover,
        upkeep: &mut Upkeep,
    ) -> io::Result<()> {
        self.obstacles
            .borrow_mut()
            .retain(|store, _| is_owner_down(view, *store));
        let instances = self.host.instances()?;
        let own = self.node.store_id();
        let mut replicas = self.host.replicas()?;
        for store in upkeep.take_missing_replicas(view, &instances, &replicas) {
            tracing::warn!(
                %store,
                "cannot serve the sessions that this node has inherited from a removed node, because their replica is \
                 missing from data_dir; they stay unavailable"
            );
        }
        replicas.retain(|store| Some(*store) != own && !self.handovers.borrow().contains(store));

        let streams = self.node.replica_streams();
        // Even a short stream can make this node a follower.
        let opened = streams.take_opened();
        let idle: Vec<_> = replicas
            .iter()
            .copied()
            .filter(|store| !opened.contains(store) && !streams.is_open(*store))
            .collect();
        let mut outcome = Ok(());
        for task in upkeep.poll(view, &instances, &idle, Instant::now()) {
            // One task that keeps failing must not block the others, or a takeover.
            let result = self.perform(view, task).await;
            if outcome.is_ok() {
                outcome = result;
            }
        }
        let standbys: BTreeMap<_, _> = replicas
            .iter()
            .map(|store| (*store, self.host.standby(*store)))
            .collect();
        let situation = TakeoverContext {
            view,
            is_deadlocked: self.is_deadlocked.get(),
            peers: &self.node.peers(),
            replicas: &standbys,
            instances: &instances
                .iter()
                .map(|instance| instance.id)
                .collect::<Vec<_>>(),
            has_stopped: &|store, incarnation| self.node.has_stopped(store, incarnation),
        };
        for (store, step) in takeover.poll(&situation, Instant::now()) {
            if let Err(error) = self.advance(view, store, step, upkeep).await {
                let node_or_store = store_name(view, store);
                tracing::warn!(node_or_store, %error, "cannot take over the sessions of a down or removed node, retrying");
                self.host.kill_standby(store);
                takeover.schedule_retry(store, Instant::now());
            }
        }
        outcome
    }

    async fn perform(&self, view: &ClusterView, task: UpkeepTask) -> io::Result<()> {
        match task {
            UpkeepTask::Start(..) if self.is_stopping() => Ok(()),
            UpkeepTask::Start(instance, name) => {
                let store = view.state.member(instance).map_err(io::Error::other)?.store;
                self.check_copy(store, CheckDepth::Records).await?;
                let min_run_time = Duration::ZERO;
                self.host
                    .start_instance(instance, &InstanceOptions { name, min_run_time })
            }
            UpkeepTask::Retire {
                instance,
                is_running,
            } => {
                if is_running {
                    tracing::warn!(
                        node = %instance,
                        "a failover instance (the process that served the sessions of another node) did not exit \
                         after it was removed from the cluster, killing it; it no longer serves any sessions"
                    );
                }
                self.host.retire_instance(instance)
            }
            UpkeepTask::RemoveLost(instance) => {
                tracing::warn!(
                    node = %instance,
                    "the data of a failover instance (the process that served the sessions of another node) is \
                     missing from data_dir, removing the instance from the cluster; the other node takes its sessions \
                     back from its current replica"
                );
                let remove = Command::Remove { node: instance };
                self.node.propose(remove).await.map_err(io::Error::other)
            }
            UpkeepTask::ReportLost(instance) => {
                tracing::error!(
                    node = %instance,
                    "the data of a failover instance (the process that served the sessions of another node) is \
                     missing from data_dir, and no node has a current replica, so these sessions are unavailable; put \
                     the data back, or continue from an outdated copy with `dunlin cluster remove --with-sessions \
                     {instance}`, which loses the changes that this copy lacks"
                );
                Ok(())
            }
            // The owner may have opened a stream while an earlier task ran.
            UpkeepTask::DeleteReplica(store) if self.node.replica_streams().was_opened(store) => {
                Ok(())
            }
            UpkeepTask::DeleteReplica(store) => {
                self.host.delete_replica(store)?;
                self.node.replica_streams().record_deletion(store);
                Ok(())
            }
        }
    }

    async fn advance(
        &self,
        view: &ClusterView,
        store: StoreId,
        step: TakeoverStep,
        upkeep: &mut Upkeep,
    ) -> io::Result<()> {
        let name = instance_name(view, store);
        let outdated = view
            .state
            .store(store)
            .and_then(|record| record.outdated_on(view.me));
        match step {
            TakeoverStep::Load if !self.is_stopping() => {
                if outdated.is_some() {
                    self.node.replica_streams().close(store);
                    // Missing segments would count as the end of the log, so they are fetched first. Nodes that don't
                    // answer are not awaited, because the operator has given them up.
                    if let Err(error) = self.check_copy(store, CheckDepth::Records).await {
                        tracing::warn!(
                            %error,
                            "cannot repair an outdated replica with data from other nodes, trying to take over its \
                             sessions anyway; changes that are missing or damaged in the replica may be lost"
                        );
                    }
                    self.host.trim_replica(store).await?;
                } else {
                    self.check_copy(store, CheckDepth::End).await?;
                }
                self.host.start_standby(
                    store,
                    &InstanceOptions {
                        name,
                        min_run_time: upkeep.min_run_time(store),
                    },
                )?;
            }
            TakeoverStep::TakeOver if !self.is_stopping() => {
                self.create_instance(store, &name).await?;
                upkeep.taken_over(store, Instant::now());
                let node_or_store = store_name(view, store);
                tracing::warn!(
                    node_or_store,
                    "this node now serves the sessions of a node that is down or was removed"
                );
                if let Some(replica) = outdated {
                    let since = UNIX_EPOCH + Duration::from_secs(replica.since.0);
                    let outdated_seconds = since
                        .elapsed()
                        .ok()
                        .filter(|_| replica.since.0 > 0)
                        .map(|elapsed| elapsed.as_secs());
                    tracing::error!(
                        node_or_store,
                        outdated_seconds,
                        "the best remaining replica of these sessions was outdated: changes that were acknowledged while replication was degraded may be lost"
                    );
                }
            }
            _ => self.host.kill_standby(store),
        }
        Ok(())
    }

    async fn check_copy(&self, store: StoreId, depth: CheckDepth) -> io::Result<()> {
        let truncations = self.node.replica_streams().truncations();
        let is_loaded = self.host.standby(store) != StandbyState::NotRunning;
        if let Err(error) = self.host.check_copy(&self.node, store, depth).await {
            let takeover_obstacle =
                format!("the sessions of store {store} are unavailable, because {error}");
            self.obstacles.borrow_mut().insert(store, takeover_obstacle);
            return Err(error);
        }
        if is_loaded && truncations != self.node.replica_streams().truncations() {
            // The standby process, which preloads the replica, may have read batches that the repair has replaced. It
            // is killed, so the failover instance starts as a new process and loads the repaired replica.
            self.host.kill_standby(store);
        }
        Ok(())
    }

    async fn create_instance(&self, store: StoreId, name: &str) -> io::Result<()> {
        // The replica is checked before a failover instance (the process that serves it) becomes the store's owner. If
        // that process then couldn't load the replica, it would still own the store, and the original node couldn't
        // resume with its intact copy. If a standby process has preloaded the replica, only the end of the log needs a
        // check, because there the standby can't tell damage from a batch that is still being written.
        let depth = match self.host.standby(store) {
            StandbyState::NotRunning => CheckDepth::Records,
            StandbyState::Loading | StandbyState::Loaded => CheckDepth::End,
        };
        self.check_copy(store, depth).await?;
        self.host.create_instance(&self.node, store, name).await?;
        // The new failover process now writes to the replica's files. The previous owner may be unaware of the failover
        // and keep sending its log, so its replication stream is closed.
        self.node.replica_streams().close(store);
        Ok(())
    }

    /// Takes over the store of the stopping node that has opened this stream.
    pub async fn serve_handover(&self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut handover = IncomingHandover(FrameStream(stream));
        if let Err(error) = self.receive_store(&mut handover).await {
            tracing::info!(
                %error,
                "cannot take over the sessions of a stopping node, refusing the handover; the sessions are \
                 unavailable until that node returns or a failover takes place"
            );
            handover.refuse(error.to_string()).await;
        }
    }

    async fn receive_store(
        &self,
        handover: &mut IncomingHandover<impl AsyncRead + AsyncWrite + Unpin>,
    ) -> io::Result<()> {
        let store = timeout(REQUEST_TIMEOUT, handover.receive(&self.node)).await??;
        let view = self.node.view().await.ok_or(io::ErrorKind::NotConnected)?;
        self.check_capacity()?;
        if !self.handovers.borrow_mut().insert(store) {
            return Err(io::Error::other(
                "another handover of these sessions is in progress",
            ));
        }
        let options = InstanceOptions {
            name: instance_name(&view, store),
            min_run_time: Duration::ZERO,
        };
        let moved = async {
            // A takeover may have begun to load the replica before its owner came back.
            self.host.kill_standby(store);
            self.check_copy(store, CheckDepth::End).await?;
            self.host.start_standby(store, &options)?;
            handover.stand_by(self.wait_until_loaded(store)).await?;
            self.check_capacity()?;
            self.create_instance(store, &options.name).await
        };
        let moved = moved.await;
        self.handovers.borrow_mut().remove(&store);
        if let Err(error) = moved {
            self.host.kill_standby(store);
            return Err(error);
        }
        tracing::info!(
            node = store_name(&view, store),
            "this node now serves the sessions of a node that has stopped"
        );
        handover
            .notify_owner_that_store_moved(&self.node, store)
            .await;
        Ok(())
    }

    async fn wait_until_loaded(&self, store: StoreId) -> io::Result<()> {
        loop {
            self.check_capacity()?;
            match self.host.standby(store) {
                StandbyState::Loaded => return Ok(()),
                StandbyState::Loading => sleep(BUSY_INTERVAL).await,
                StandbyState::NotRunning => {
                    return Err(io::Error::other("the failover instance has exited"));
                }
            }
        }
    }

    /// Checks that this node is not stopping, and has enough memory for the sessions of the node that hands them over.
    fn check_capacity(&self) -> io::Result<()> {
        let takeover_obstacle = if self.is_stopping() {
            "the node with the replica is stopping too"
        } else if !self.host.has_spare_memory() {
            "the sessions of both nodes don't fit into limits.memory of the node with the replica"
        } else {
            return Ok(());
        };
        Err(io::Error::other(takeover_obstacle))
    }
}

fn is_owner_down(view: &ClusterView, store: StoreId) -> bool {
    let store = view.state.store(store);
    store.is_some_and(|store| view.state.is_down(store.owner))
}

/// Returns the name of the node that a store belongs to, or else the ID of the store.
fn store_name(view: &ClusterView, store: StoreId) -> String {
    let owner = view.state.preferred_owner(store);
    owner.map_or_else(|| store.to_string(), |owner| owner.node.name.clone())
}

/// Returns the name of a failover instance for a store on this node.
fn instance_name(view: &ClusterView, store: StoreId) -> String {
    let parent = view
        .state
        .member(view.me)
        .map_or("", |member| &member.node.name);
    format!("{} beside {parent}", store_name(view, store))
}
