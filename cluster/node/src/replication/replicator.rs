//! Choice of the follower that keeps a replica of this node's log, and replication to it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_connection::PreAuthenticated;
use dunlin_log::Log;
use dunlin_meta::{ClusterState, Command, MemberStatus, NodeId, SessionStore, StoreId};
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use super::progress::Replication;
use super::receive::REPLICATION_LISTENER;
use super::send::ReplicaSender;
use crate::metadata::view::ClusterView;
use crate::node::Node;
use crate::serving::relay;

/// Interval between checks whether this node needs another follower for its log.
const TICK: Duration = Duration::from_millis(100);
/// Pause before replication to a node is tried again after a failure. Doubles with each failure, up
/// to a minute.
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum time for the current follower to catch up with the log after an interruption. Nothing is
/// committed in the meantime.
const RESUME_TIMEOUT: Duration = Duration::from_secs(3);

struct Replicator {
    node: Arc<Node>,
    log: Arc<Log>,
    replication: Arc<Replication>,
    /// Whether replicas must survive a power loss.
    syncs: bool,
    /// Nodes that should currently have a replica of this node's log.
    wanted: RefCell<BTreeSet<NodeId>>,
    /// Node that will be named as the follower in the metadata log once its replica has caught up.
    chosen: Cell<Option<NodeId>>,
    /// Notified at each tick while the metadata log doesn't name `chosen` as the follower.
    naming_is_due: Notify,
    /// Nodes to which a task is currently replicating the log.
    active: RefCell<BTreeSet<NodeId>>,
    /// Nodes where replication failed, with the last pause and the time of the next attempt.
    failed: RefCell<BTreeMap<NodeId, (Duration, Instant)>>,
}

/// Replicates this node's log to another node while this node is running, or to none if `is_wanted`
/// is `false`. Blocks on disk access, so run it on its own thread, in a `LocalSet` or local
/// runtime.
pub async fn replicate(
    node: Arc<Node>,
    log: Arc<Log>,
    replication: Arc<Replication>,
    is_wanted: bool,
    syncs: bool,
) {
    let replicator = Rc::new(Replicator {
        node,
        log,
        replication,
        syncs,
        wanted: RefCell::default(),
        chosen: Cell::default(),
        naming_is_due: Notify::new(),
        active: RefCell::default(),
        failed: RefCell::default(),
    });
    while let Some(view) = replicator.node.view().await {
        if let Some((id, store)) = replicator.own_store(&view) {
            replicator.replication.init_follower(store.follower);
            let follower = store.follower.filter(|_| is_wanted);
            let next = is_wanted.then(|| replicator.choose(&view, id, store));
            let next = next.flatten();
            replicator.chosen.set(next.or(follower));
            if next.or(follower) != store.follower {
                replicator.naming_is_due.notify_waiters();
            }
            let wanted: BTreeSet<_> = follower.into_iter().chain(next).collect();
            replicator.wanted.replace(wanted.clone());
            for to in wanted.into_iter().chain(store.follower) {
                if replicator.active.borrow_mut().insert(to) {
                    spawn_local(replicator.clone().replicate_to(to, id));
                }
            }
        } else if view.is_partitioned {
            // The follower may now start a failover for this node, so replication to it ends.
            replicator.wanted.take();
        }
        sleep(TICK).await;
    }
    // Commits wait for the follower until all links are closed. Otherwise, other nodes could rely
    // on data that has no replica.
    while !replicator.node.has_ended() {
        sleep(TICK).await;
    }
    replicator.replication.disable();
}

impl Replicator {
    /// Returns this node's session store if the node is up and no other node has taken the store
    /// over.
    fn own_store<'v>(&self, view: &'v ClusterView) -> Option<(StoreId, &'v SessionStore)> {
        let member = view.state.member(self.node.id()).ok()?;
        let store = view.state.store(member.store)?;
        let serves = view.is_up && store.owner == self.node.id();
        serves.then_some((member.store, store))
    }

    /// Returns a node that should become the follower for this node's log, in addition to the
    /// current one or because there is none.
    fn choose(&self, view: &ClusterView, id: StoreId, store: &SessionStore) -> Option<NodeId> {
        let (me, state) = (self.node.id(), &*view.state);
        let now = Instant::now();
        let failed = self.failed.borrow();
        let may_retry = |node| failed.get(&node).is_none_or(|(_, until)| *until < now);
        let parent = state.failover_parent(me);
        // A failover instance first replicates to the node whose session store it serves, so that
        // the node can take its store back.
        let owner = parent.and_then(|_| state.preferred_owner(id));
        let owner = owner.map(|owner| owner.node.id);
        if let Some(owner) = owner.filter(|it| may_retry(*it) && self.node.is_connected(*it)) {
            return Some(owner);
        }
        let is_local = |node| view.share_machine(me, node);
        if store
            .follower
            .is_some_and(|it| parent.is_some() || is_local(it) != Some(true))
        {
            return None;
        }
        let active = self.active.borrow();
        let machine = parent.unwrap_or(me);
        let mut candidates = candidates(state, me, machine);
        candidates.retain(|node| may_retry(*node));
        candidates.sort_by_key(|node| is_local(*node) == Some(true));
        if store.follower.is_some() {
            // The replica is on this machine, and moves only to a node on another one.
            let is_full = |node| view.conditions.get(&node).is_some_and(|it| it.is_disk_full);
            candidates.retain(|node| is_local(*node) == Some(false) && !is_full(*node));
        }
        let started = candidates.iter().find(|node| active.contains(node));
        started.or(candidates.first()).copied()
    }

    /// Replicates the log to a node until the node no longer needs a replica or an error occurs.
    async fn replicate_to(self: Rc<Self>, to: NodeId, store: StoreId) {
        let outcome = if self.wants(to) {
            self.run_replication(to, store).await
        } else {
            Ok(())
        };
        if let Err(error) = outcome {
            tracing::info!(node = %to, %error, "replication to node failed, retrying");
            let mut failed = self.failed.borrow_mut();
            let pause = failed
                .get(&to)
                .map_or(MIN_RETRY_INTERVAL, |(pause, _)| *pause * 2);
            let pause = pause.min(MAX_RETRY_INTERVAL);
            failed.insert(to, (pause, Instant::now() + pause));
        }
        if self.replication.requires(to) {
            self.continue_without(to).await;
        }
        self.active.borrow_mut().remove(&to);
    }

    fn wants(&self, to: NodeId) -> bool {
        self.wanted.borrow().contains(&to)
    }

    async fn run_replication(self: &Rc<Self>, to: NodeId, store: StoreId) -> io::Result<()> {
        let client = PreAuthenticated {
            listener: REPLICATION_LISTENER.into(),
            ..PreAuthenticated::default()
        };
        let stream = self.node.open_bulk_stream(to).await?;
        let stream = relay::send_description(stream, &client).await?;
        let (log, replication) = (&*self.log, &*self.replication);
        let is_required = replication.requires(to);
        let caught_up = async {
            let started = ReplicaSender::begin(log, replication, to, stream, (store, self.syncs));
            let mut sending = started.await?;
            sending.catch_up().await?;
            io::Result::Ok(sending)
        };
        let mut sending = if is_required {
            timeout(RESUME_TIMEOUT, caught_up).await??
        } else {
            caught_up.await?
        };
        let (replicator, end) = (self.clone(), Rc::new(Notify::new()));
        let ended = end.clone();
        let naming = spawn_local(async move { replicator.name_when_chosen(to, &ended).await });
        let outcome = sending.follow_log(|| self.wants(to)).await;
        drop(sending);
        end.notify_one();
        // Waits for the task that names the follower, so that it cannot name this node after its
        // failure was handled.
        let _ = naming.await;
        outcome
    }

    /// Names a node as the follower in the metadata log while its replica has caught up and it is
    /// the chosen node. A node that was chosen during an interruption of the current follower may
    /// be named later and replaced soon.
    async fn name_when_chosen(&self, to: NodeId, end: &Notify) {
        loop {
            let is_chosen = self.chosen.get() == Some(to);
            if is_chosen && self.follower().await != Some(Some(to)) && self.name(Some(to)).await {
                tracing::info!(node = %to, "replication active: the other node has a complete replica of this node's data");
            }
            tokio::select! {
                biased;
                () = end.notified() => return,
                () = self.naming_is_due.notified() => {}
            }
        }
    }

    /// Continues without a follower that failed. Commits resume once the metadata log no longer
    /// names this follower.
    async fn continue_without(&self, to: NodeId) {
        match self.follower().await {
            Some(Some(named)) if named == to => {
                if !self.name(None).await {
                    return;
                }
                tracing::warn!(node = %to, "replication degraded: the replica on the other node is no longer updated, and this node's data has no complete replica until a node has received all of it");
            }
            Some(_) => {}
            // The local node is stopping, and `replicate` ends the wait of pending commits.
            None => return,
        }
        self.replication.release(to);
    }

    /// Returns the follower that the metadata log names for this node's session store. The outer
    /// `None` means that the node is stopping.
    async fn follower(&self) -> Option<Option<NodeId>> {
        loop {
            let view = self.node.view().await?;
            if let Some((_, store)) = self.own_store(&view) {
                return Some(store.follower);
            }
            sleep(TICK).await;
        }
    }

    /// Names the follower for this node's session store in the metadata log, and repeats this until
    /// the result is certain. Returns whether the metadata log names this follower.
    async fn name(&self, follower: Option<NodeId>) -> bool {
        loop {
            let Some(view) = self.node.view().await else {
                return false;
            };
            let Some((store, record)) = self.own_store(&view) else {
                sleep(TICK).await;
                continue;
            };
            if record.follower == follower {
                return true;
            }
            let is_removed = |node| view.state.member(node).is_err();
            if follower.is_some_and(is_removed) {
                return false;
            }
            let assign = Command::AssignStore {
                store,
                incarnation: record.incarnation,
                owner: self.node.id(),
                follower,
            };
            if self.node.propose(assign).await.is_err() {
                sleep(TICK).await;
            }
        }
    }
}

/// Returns nodes that could keep a replica of this node's log, the best first. Prefers nodes in
/// other zones, and nodes that keep few replicas. `machine` is this node, or its parent if it is a
/// failover instance.
fn candidates(state: &ClusterState, me: NodeId, machine: NodeId) -> Vec<NodeId> {
    let zone = |node: NodeId| state.member(node).map(|it| it.node.zone.as_str());
    let own_zone = zone(machine).unwrap_or_default();
    let followed_stores = |node: NodeId| {
        let stores = state.stores();
        stores.filter(|(_, it)| it.follower == Some(node)).count()
    };
    let members = state.members().filter(|member| {
        let node = member.node.id;
        let is_alone = state.failover_parent(node).is_none();
        node != me && node != machine && is_alone && member.status == MemberStatus::Ready
    });
    let mut members: Vec<_> = members.collect();
    members.sort_by_key(|member| {
        let node = member.node.id;
        let is_same_zone = !own_zone.is_empty() && member.node.zone == own_zone;
        // Prefers the node with the next higher ID, so that followers are evenly distributed.
        (is_same_zone, followed_stores(node), node < me, node)
    });
    members.iter().map(|member| member.node.id).collect()
}
