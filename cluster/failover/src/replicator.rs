//! Replicates this node's log to the nodes that [`Followers`] chooses, and names them in the metadata log.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dunlin_log::Log;
use dunlin_meta::{Command, NodeId, SessionStore, StoreId};
use dunlin_node::{ClusterView, Node};
use dunlin_replication::{ReplicaSender, Replication, ReplicationRequest};
use dunlin_service::Request;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout};

use crate::followers::{Followers, OwnerContext, Plan, ReplicationSettings, StreamEvent};
use crate::repair::serve_repair_requests;
use crate::{placement, removal};

/// Interval between checks whether this node needs another follower for its log, unless the process is idle.
// It is shorter than the steps of the timeouts in `ReplicaSender`, which runs on the same thread. tokio makes two system
// calls for a new timer that is the earliest of its thread, and each commit would otherwise have such a timer.
const TICK: Duration = Duration::from_millis(100);
/// Interval at which the leader checks the distribution of all replicas.
const PLACEMENT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time for a node that the metadata log lists as a follower to catch up with the log after an interruption.
/// Nothing is committed in the meantime.
const RESUME_TIMEOUT: Duration = Duration::from_secs(3);

/// Replicates this node's log to other nodes while this node is running, and places replicas and completes removals
/// while it is the leader. Blocks on disk access, so run it on its own thread, in a `LocalSet` or local runtime.
pub async fn replicate(
    node: Arc<Node>,
    log: Arc<Log>,
    replication: Arc<Replication>,
    settings: ReplicationSettings,
) {
    spawn_local(place_replicas(node.clone(), settings.copies - 1));
    spawn_local(removal::complete_removals(node.clone()));
    spawn_local(serve_repair_requests(node.clone(), log.clone()));
    // The channel needs no bound, because each stream sends at most three events.
    let (events, mut received) = unbounded_channel();
    let mut replicator = Replicator {
        sources: StreamContext {
            node: node.clone(),
            log,
            replication: replication.clone(),
            events,
        },
        syncs: settings.syncs,
        copies: u16::try_from(settings.copies).expect("the configuration limits cluster.copies"),
        followers: Followers::new(settings),
        streams: BTreeMap::new(),
        is_holding: false,
    };
    let mut first = None;
    loop {
        // Changes count from here on, because the disk can block this thread until the view is outdated.
        let poll = node.ticks().next_poll(TICK);
        replication.wake_senders();
        let Some(view) = node.periodic_view().await else {
            break;
        };
        // Handles all queued events of the replication streams before `update` decides which streams to end. There is
        // no `await` in between, so no event of an ended stream can be left in the channel.
        if let Some((to, event)) = first.take() {
            replicator.record(to, event);
        }
        while let Ok((to, event)) = received.try_recv() {
            replicator.record(to, event);
        }
        let planned_at = Instant::now();
        // Only one proposal is in flight at a time. Commits stop waiting for a node only after the result of the
        // proposal is known.
        let command = replicator.update(&view);
        let is_settled = command.is_none() && replicator.is_settled(planned_at);
        if let Some(command) = command {
            let proposed = node.propose(command).await;
            if proposed.is_ok() {
                continue;
            }
        }
        drop(view);
        first = if is_settled {
            tokio::select! {
                biased;
                event = received.recv() => event,
                () = poll => None,
            }
        } else {
            timeout(TICK, received.recv()).await.ok().flatten()
        };
    }
    // Replication stays enabled, so commits keep waiting for the followers, until this node has closed its connections
    // to all other nodes. Otherwise, it could acknowledge data to another node although that data has no replica.
    while !node.has_ended() {
        sleep(TICK).await;
    }
    replication.disable();
}

async fn place_replicas(node: Arc<Node>, followers: usize) {
    while let Some(view) = node.periodic_view().await {
        if view.is_up && view.leader == Some(view.me) {
            for (store, nodes) in placement::plan_replica_moves(&view, followers) {
                // A refused change is decided again at the next check.
                let _ = node.propose(Command::PlaceReplicas { store, nodes }).await;
            }
        }
        drop(view);
        node.ticks().next(PLACEMENT_INTERVAL).await;
    }
}

struct Replicator {
    sources: StreamContext,
    syncs: bool,
    copies: u16,
    followers: Followers,
    streams: BTreeMap<NodeId, JoinHandle<()>>,
    /// Whether commits wait because of `min_copies`.
    is_holding: bool,
}

impl Replicator {
    fn record(&mut self, to: NodeId, event: StreamEvent) {
        // A plan depends on the previous one, so an event can take several rounds to have its whole effect.
        self.sources.node.ticks().note_activity();
        self.followers.record(to, event, Instant::now());
        if event == StreamEvent::Failed {
            self.streams.remove(&to);
        }
    }

    /// Returns whether only activity can change the plan that was made at `planned_at`.
    fn is_settled(&self, planned_at: Instant) -> bool {
        !self.is_holding
            && !self.followers.has_timeouts(planned_at)
            && self.sources.log.repairs().pending().is_empty()
    }

    /// Starts and ends streams. Returns a command if the metadata log should name other followers, should forget an
    /// outdated replica, or lacks the configured number of copies.
    fn update(&mut self, view: &ClusterView) -> Option<Command> {
        let Some((id, store)) = own_store(view) else {
            if view.is_partitioned {
                // A follower may now start a failover for this node, so replication ends.
                self.end_streams(&BTreeSet::new());
            }
            return None;
        };
        let situation = OwnerContext {
            view,
            store: (id, store),
            connected: &self.sources.node.connected_peers(),
            log_bytes: self.sources.log.bytes(),
            is_stopping: self.sources.node.is_draining(),
        };
        let plan = self.followers.plan(&situation, Instant::now());
        self.end_streams(&plan.streams);
        let is_following = |node| self.streams.contains_key(&node);
        self.sources
            .replication
            .set_followers(&store.followers, is_following, plan.needed);
        self.sources.node.set_min_copies(plan.needed + 1);
        self.log_held_acknowledgements(&plan);
        self.sources
            .log
            .set_follower_disk_full(plan.needs_follower_with_full_disk);

        let incarnation = store.incarnation;
        let syncs = self.syncs;
        let begin = ReplicationRequest::BeginIncarnation {
            store: id,
            incarnation,
            syncs,
        };
        for &to in &plan.streams {
            let start = || spawn_local(self.sources.clone().replicate_to(to, begin.clone()));
            self.streams.entry(to).or_insert_with(start);
        }
        let count = self.copies;
        if store.wanted_copies != Some(count) {
            return Some(Command::WantCopies { store: id, count });
        }
        // Naming the same followers again drops the outdated replicas that were still needed the last time.
        let drops_replica =
            plan.has_surplus_replica && self.sources.log.repairs().pending().is_empty();
        if plan.followers == store.followers && !drops_replica {
            return None;
        }
        Some(self.set_followers_command(&situation, plan))
    }

    fn end_streams(&mut self, except: &BTreeSet<NodeId>) {
        for (node, stream) in self
            .streams
            .extract_if(.., |node, _| !except.contains(node))
        {
            stream.abort();
            self.followers.stream_closed(node);
        }
    }

    fn set_followers_command(&self, situation: &OwnerContext<'_>, plan: Plan) -> Command {
        let (id, store) = &situation.store;
        let followers = plan.followers;
        let are_enough = followers.len() >= plan.wanted;
        for node in followers
            .iter()
            .filter(|node| !store.followers.contains(node))
        {
            debug_assert!(
                self.sources.replication.requires(*node),
                "commits wait for a follower before it is named"
            );
            tracing::info!(%node, "replication active: the other node has a complete replica of this node's data");
        }
        for node in store
            .followers
            .iter()
            .filter(|node| !are_enough && !followers.contains(node))
        {
            tracing::warn!(
                %node,
                copies = followers.len() + 1,
                "replication degraded: another node has stopped keeping a current replica of this node's data, so new \
                 changes are only on `copies` disks; replication recovers automatically \
                 when that node catches up, or when a different node can take the replica"
            );
        }
        let incarnation = store.incarnation;
        let now = self.sources.node.unix_time();
        Command::SetFollowers {
            store: *id,
            incarnation,
            followers,
            // If the command says that the store has enough followers, outdated replicas are deleted. They must be
            // kept during a repair, because they may have the only intact copy of a damaged file.
            are_enough: are_enough && self.sources.log.repairs().pending().is_empty(),
            now,
        }
    }

    fn log_held_acknowledgements(&mut self, plan: &Plan) {
        let is_holding = self.followers.count_working(&plan.followers) < plan.needed;
        let was_holding = std::mem::replace(&mut self.is_holding, is_holding);
        match (was_holding, is_holding) {
            (false, true) => tracing::warn!(
                "fewer copies of this node's data than cluster.min_copies, holding acknowledgements until another node has caught up"
            ),
            (true, false) => tracing::info!(
                "this node's data has at least cluster.min_copies copies again, resuming acknowledgements"
            ),
            _ => {}
        }
    }
}

/// Returns this node's session store if the node is up and no other node has taken the store over.
fn own_store(view: &ClusterView) -> Option<(StoreId, &SessionStore)> {
    let member = view.state.member(view.me).ok()?;
    let store = view.state.store(member.store)?;
    (view.is_up && store.owner == view.me).then_some((member.store, store))
}

/// Everything that a stream to a follower needs.
#[derive(Clone)]
struct StreamContext {
    node: Arc<Node>,
    log: Arc<Log>,
    replication: Arc<Replication>,
    events: UnboundedSender<(NodeId, StreamEvent)>,
}

impl StreamContext {
    async fn replicate_to(self, to: NodeId, begin: ReplicationRequest) {
        let Err(error) = self.stream_log(to, &begin).await;
        tracing::info!(node = %to, %error, "replication to node failed, retrying");
        if error.kind() == io::ErrorKind::TimedOut {
            // Commits wait until the metadata log drops the follower, which takes an election if it is the leader.
            self.node.suspect(to);
        }
        self.report(to, StreamEvent::Failed);
    }

    async fn stream_log(&self, to: NodeId, begin: &ReplicationRequest) -> io::Result<Infallible> {
        let caught_up = async {
            let call = self.node.call(to, &Request::Replica {}).await?;
            let stream = call.into_stream();
            let mut sender =
                ReplicaSender::begin(&self.log, &self.replication, to, stream, begin).await?;
            self.report(to, StreamEvent::Responded);
            sender.catch_up().await?;
            io::Result::Ok(sender)
        };
        let mut sender = if self.replication.requires(to) {
            timeout(RESUME_TIMEOUT, caught_up).await??
        } else {
            caught_up.await?
        };
        self.report(to, StreamEvent::CaughtUp);
        sender.follow_log().await
    }

    fn report(&self, to: NodeId, event: StreamEvent) {
        // Sending fails only during shutdown.
        let _ = self.events.send((to, event));
    }
}
