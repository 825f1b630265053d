//! Choice of the nodes to which the owner of a session store sends its log, and of those that it names as followers.
//!
//! A node that has a copy of the store needs only the end of the log, whereas any other node needs all of it. So the
//! owner waits for an absent node with a copy before it builds a new copy. The wait grows with the size of the store.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dunlin_meta::{MemberStatus, NodeId, SessionStore, StoreId};
use dunlin_node::ClusterView;
use tokio::time::Instant;

use crate::placement::shared_risk;

/// The owner waits for an unreachable replica one second per this many bytes of its store, before it replaces the
/// replica.
const STORE_BYTES_PER_WAIT_SECOND: u64 = 4 << 20;
/// Maximum time to wait for an unreachable node that has a replica, before a new replica is built on another node.
/// Applies while clients get no acknowledgements because the store has fewer than `min_copies` copies.
const MAX_REPLICA_WAIT_WHILE_ACKS_ARE_BLOCKED: Duration = Duration::from_secs(3);
/// Pause before replication to a node is tried again after the second failure in a row. Doubles with each further one.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Longest pause, and so the longest time for which a store lacks a copy after a slow node has recovered.
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum pause for the node that the store belongs to. It refuses the log until it has restarted, and then waits for it.
const MAX_RETRY_INTERVAL_FOR_FAILBACK: Duration = Duration::from_secs(4);
/// Time for which replication to a node must have worked after catching up, before the backoff between attempts to
/// replicate to that node is reset.
const STABLE_AFTER: Duration = Duration::from_secs(5);
/// Minimum wait for a follower that still receives the log although it is down, which happens while it has no link to a
/// third node. Its copy is complete, but it can't take over. A node that is stopping exits sooner.
const MIN_WAIT_FOR_DOWN_FOLLOWER: Duration = Duration::from_secs(20);

/// Settings of the replication of a node's session store.
#[derive(Clone, Copy, Debug)]
pub struct ReplicationSettings {
    /// Number of nodes that store the data, including the owner.
    pub copies: usize,
    /// Number of copies below which nothing is committed. With `None`, it depends on the size of the cluster.
    pub min_copies: Option<usize>,
    /// Maximum time to wait for an absent replica before the whole store is copied to another node.
    pub rebuild_after: Duration,
    /// Whether replicas must survive a power loss.
    pub syncs: bool,
}

/// Progress of a stream that replicates the log to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamEvent {
    /// The node has compared its replica with the log, and has room.
    Responded,
    /// The node has all committed changes, and commits wait for it.
    CaughtUp,
    Failed,
}

/// State of a store's owner on which the choice of followers depends.
pub(crate) struct OwnerContext<'a> {
    pub view: &'a ClusterView,
    pub store: (StoreId, &'a SessionStore),
    /// Nodes to which the owner has a link.
    pub connected: &'a BTreeSet<NodeId>,
    pub log_bytes: u64,
    /// Whether the owner is about to hand its store over. The current followers are then preferred, because the node
    /// that takes the store must stay a follower.
    pub is_stopping: bool,
}

/// Decision of [`Followers::plan`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Nodes to which a stream should replicate the log. Other streams must end.
    pub streams: BTreeSet<NodeId>,
    /// Followers that the metadata log should name.
    pub followers: Vec<NodeId>,
    /// Number of followers that the store should have.
    pub wanted: usize,
    /// Minimum number of followers that the cluster's metadata log must list for the store. With fewer, nothing may be
    /// committed.
    pub needed: usize,
    /// Whether a node with a full disk has to serve as a follower, because too few other nodes have room. The owner
    /// then accepts no new messages, and uses that node's remaining space only to record deliveries.
    pub needs_follower_with_full_disk: bool,
    /// Whether the metadata log lists an outdated replica that will not catch up, and that the followers make unnecessary.
    pub has_surplus_replica: bool,
}

/// State of the replication to one other node.
#[derive(Default)]
struct Peer {
    /// Time since which the node is unreachable, or has not responded after a failure.
    absent_since: Option<Instant>,
    /// Time since which the node is down, although its stream has caught up and still runs.
    down_since: Option<Instant>,
    /// Whether the last stream has failed, and no later one has caught up.
    has_failed: bool,
    is_disk_full: bool,
    caught_up_at: Option<Instant>,
    /// Pause before replication to this node is retried after its next failure.
    pause: Duration,
    retry_at: Option<Instant>,
}

impl Peer {
    /// Records whether the node is down, and returns whether it has been for too long to remain a follower.
    fn stays_down(&mut self, is_down: bool, max_wait: Duration, now: Instant) -> bool {
        if is_down && self.caught_up_at.is_some() {
            now - *self.down_since.get_or_insert(now) >= max_wait.max(MIN_WAIT_FOR_DOWN_FOLLOWER)
        } else {
            self.down_since = None;
            false
        }
    }
}

/// State machine that chooses the followers of a store.
pub(crate) struct Followers {
    settings: ReplicationSettings,
    peers: BTreeMap<NodeId, Peer>,
    /// Nodes that the previous call of `plan` selected as followers. The next call prefers them, because they have
    /// already received a part of the log.
    chosen: Vec<NodeId>,
    /// Whether the store has had no follower since the cluster had fewer than three nodes.
    is_alone_since_small: bool,
}

impl Followers {
    pub fn new(settings: ReplicationSettings) -> Self {
        debug_assert!(
            settings.copies >= 1 && settings.min_copies != Some(0),
            "the owner counts as a copy"
        );
        Followers {
            settings,
            peers: BTreeMap::new(),
            chosen: Vec::new(),
            is_alone_since_small: false,
        }
    }

    pub fn record(&mut self, node: NodeId, event: StreamEvent, now: Instant) {
        let peer = self.peers.entry(node).or_default();
        match event {
            // A node with a full disk may respond to each new stream and then refuse the data, so it still counts as
            // absent.
            StreamEvent::Responded if peer.is_disk_full && peer.has_failed => {}
            StreamEvent::Responded => peer.absent_since = None,
            StreamEvent::CaughtUp => {
                peer.caught_up_at = Some(now);
                peer.has_failed = false;
                peer.absent_since = None;
            }
            StreamEvent::Failed => {
                let caught_up_at = peer.caught_up_at.take();
                if caught_up_at.is_some_and(|at| now - at >= STABLE_AFTER) {
                    peer.pause = Duration::ZERO;
                }
                peer.has_failed = true;
                peer.absent_since.get_or_insert(now);
                peer.retry_at = Some(now + peer.pause);
                peer.pause = (peer.pause * 2).clamp(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL);
            }
        }
    }

    /// Records that the stream to a node was ended on purpose.
    pub fn stream_closed(&mut self, node: NodeId) {
        self.peers.entry(node).or_default().caught_up_at = None;
    }

    pub fn plan(&mut self, situation: &OwnerContext<'_>, now: Instant) -> Plan {
        let OwnerContext {
            view,
            store: (id, store),
            ..
        } = *situation;
        let state = &view.state;
        debug_assert_eq!(store.owner, view.me, "only the owner chooses followers");
        let returning = state
            .preferred_owner(id)
            .map(|owner| owner.node.id)
            .filter(|node| *node != view.me);
        // Two nodes keep their copies even while they are leaving the cluster: the node on this machine and, during a
        // failover, the store's original owner. A copy on a leaving node will disappear, so the store gets one extra
        // follower for each of these two that is leaving.
        let machine = state.machine_of(view.me);
        let fixed = returning.into_iter().chain([machine]);
        let leaving = fixed.filter(|node| state.is_leaving(*node)).count();
        // A failover instance always replicates to the node whose store it serves, so that the node can take it back.
        let wanted = (self.settings.copies - 1 + leaving).max(usize::from(returning.is_some()));
        let needed = (self.min_copies(situation) - 1).min(wanted);
        let ranked = self.rank(situation, returning);
        self.peers.retain(|node, _| ranked.contains(node));

        let keeps_copy = |node| !state.is_leaving(node) || returning == Some(node);
        let mut streams = BTreeSet::new();
        let mut present = Vec::new();
        let mut awaited = 0;
        let is_blocked = self.count_working(&store.followers) < needed;
        let max_wait = self.max_wait(situation.log_bytes, is_blocked);
        let lacks_room = view.lacks_room_for_copies(view.me, needed + 1);
        let usable = store.followers.iter().filter(|node| {
            situation.connected.contains(*node) && self.count_working(&[**node]) == 1
        });
        // If there are too few followers, nodes with full disks are tried too. Otherwise, nothing could be committed,
        // and consumers could never free any space.
        let tries_full_disks = lacks_room && usable.count() < needed;
        for &node in &ranked {
            let peer = self.peers.entry(node).or_default();
            let is_named = store.followers.contains(&node);
            let has_copy = is_named || store.outdated_on(node).is_some() || returning == Some(node);
            let status = state.member(node).ok().map(|member| member.status);
            let is_ready = status == Some(MemberStatus::Ready);
            // A returning node is down until it has its store back, and must stay a follower for that.
            let is_down = status == Some(MemberStatus::Down) && returning != Some(node);
            let stays_down = peer.stays_down(is_down, max_wait, now);
            peer.is_disk_full = view.is_disk_full(node);
            let is_full = peer.is_disk_full && !tries_full_disks;
            // A returning node that can't start refuses its replica. Attempts would only prolong the pause until the next one.
            let condition = view.conditions.get(&node);
            let can_start =
                condition.is_none_or(|condition| condition.configuration_error.is_empty());
            let is_reachable = situation.connected.contains(&node)
                && (is_ready || returning == Some(node) && can_start);
            if !is_reachable && !is_named {
                peer.absent_since.get_or_insert(now);
                peer.retry_at = None;
                peer.pause = Duration::ZERO;
            }
            if is_blocked {
                // Clients wait for any follower, so one that has often failed gets its next attempt soon.
                peer.retry_at = peer.retry_at.min(Some(now + MIN_RETRY_INTERVAL));
            } else if returning == Some(node) {
                peer.retry_at = peer
                    .retry_at
                    .min(Some(now + MAX_RETRY_INTERVAL_FOR_FAILBACK));
            }
            let may_try =
                (is_named || is_reachable && !is_full) && peer.retry_at.is_none_or(|at| at <= now);
            if view.is_too_slow(node) || stays_down {
                // A node that is too slow or stays down is not chosen as a follower. But if the metadata log already lists
                // it as one, and no retry pause is running, replication to it continues until another node has caught up.
                if is_named && may_try {
                    streams.insert(node);
                }
                continue;
            }
            let is_placed = store.placement.contains(&node);
            if may_try && !has_copy && !is_placed {
                peer.absent_since = None;
            }
            match peer.absent_since {
                None if may_try => present.push((node, has_copy, is_placed)),
                None => {}
                Some(since) => {
                    let is_useful = has_copy && keeps_copy(node) && !is_full;
                    if is_useful && now - since < max_wait {
                        awaited += 1;
                    }
                }
            }
            // The owner keeps trying to replicate to an absent node, because a response shows that the node is back.
            if may_try && (is_named || peer.absent_since.is_some()) {
                streams.insert(node);
            }
        }

        let copies = present
            .iter()
            .filter(|(node, has_copy, _)| *has_copy && keeps_copy(*node))
            .count();
        let mut new_copies = wanted.saturating_sub(copies + awaited);
        present.retain(|&(_, has_copy, is_placed)| {
            let is_new_copy = !has_copy && new_copies > 0;
            if is_new_copy {
                new_copies -= 1;
            }
            has_copy || is_new_copy || is_placed && awaited == 0
        });
        self.chosen = present
            .iter()
            .map(|(node, ..)| *node)
            .take(wanted)
            .collect();
        streams.extend(&self.chosen);
        let followers = self.followers_to_list(store, wanted, needed);
        // Ends the stream to a failed follower that is being dropped, because commits wait for a follower as long as
        // the metadata log lists it or it has a replication stream.
        let is_dropped =
            |node: &NodeId| store.followers.contains(node) && !followers.contains(node);
        streams.retain(|node| !is_dropped(node) || self.count_working(&[*node]) == 1);
        debug_assert!(followers.len() <= wanted, "more followers than wanted");
        debug_assert!(
            followers.len() >= needed.min(store.followers.len()),
            "a follower that min_copies needs was dropped"
        );
        debug_assert!(
            !streams.contains(&machine),
            "a replica is on the disk of its owner"
        );
        let mut used = streams.iter().chain(&followers);
        let needs_follower_with_full_disk = lacks_room && used.any(|node| view.is_disk_full(*node));
        // A listed follower may be lost, so only those that have caught up replace an outdated replica.
        let has_caught_up = |node: &NodeId| {
            let peer = self.peers.get(node);
            peer.is_some_and(|peer| peer.caught_up_at.is_some())
        };
        let is_surplus = |node: NodeId| {
            state.preferred_owner(id).map(|owner| owner.node.id) != Some(node)
                && !store.placement.contains(&node)
                && !streams.contains(&node)
        };
        let has_surplus_replica = followers.len() >= wanted.max(1)
            && followers.iter().all(has_caught_up)
            && store.outdated.iter().any(|it| is_surplus(it.node));
        Plan {
            streams,
            followers,
            wanted,
            needed,
            needs_follower_with_full_disk,
            has_surplus_replica,
        }
    }

    /// Returns the followers that the metadata log should list. A follower stays until a chosen node has caught up in
    /// its place. A failed follower stays only while `min_copies` requires it. Commits then wait for that follower, so
    /// its replica misses no committed change.
    fn followers_to_list(
        &self,
        store: &SessionStore,
        target_count: usize,
        min_count: usize,
    ) -> Vec<NodeId> {
        let peer = |node: &NodeId| self.peers.get(node);
        let is_working = |node: &&NodeId| {
            store.followers.contains(node) && peer(node).is_some_and(|peer| !peer.has_failed)
        };
        let has_caught_up =
            |node: &NodeId| peer(node).is_some_and(|peer| peer.caught_up_at.is_some());
        let chosen = self
            .chosen
            .iter()
            .filter(|node| has_caught_up(node) || is_working(node));
        let mut followers: Vec<_> = chosen.copied().collect();
        let working = store
            .followers
            .iter()
            .filter(is_working)
            .map(|node| (node, target_count));
        for (node, limit) in working.chain(store.followers.iter().map(|node| (node, min_count))) {
            if followers.len() < limit && !followers.contains(node) {
                followers.push(*node);
            }
        }
        followers
    }

    /// Returns whether a later plan may differ only because time has passed since `planned_at`.
    pub fn has_timeouts(&self, planned_at: Instant) -> bool {
        self.peers.values().any(|peer| {
            peer.absent_since.is_some()
                || peer.down_since.is_some()
                || peer.retry_at.is_some_and(|at| at > planned_at)
        })
    }

    /// Returns the number of followers whose stream has not failed.
    pub fn count_working(&self, followers: &[NodeId]) -> usize {
        let is_working = |node: &&NodeId| self.peers.get(node).is_none_or(|peer| !peer.has_failed);
        followers.iter().filter(is_working).count()
    }

    /// Returns the number of copies below which nothing is committed now.
    fn min_copies(&mut self, situation: &OwnerContext<'_>) -> usize {
        if let Some(count) = self.settings.min_copies {
            return count;
        }
        let count = situation.view.state.default_min_copies();
        let is_alone = situation.store.1.followers.is_empty();
        self.is_alone_since_small = is_alone && (count == 1 || self.is_alone_since_small);
        // A third node that joins must not stop the clients for as long as the first copy of a large store takes.
        if self.is_alone_since_small && situation.log_bytes > STORE_BYTES_PER_WAIT_SECOND {
            return 1;
        }
        count
    }

    /// Returns how long the owner waits for an unreachable node with a replica to return, before it copies the whole
    /// store to another node.
    fn max_wait(&self, log_bytes: u64, is_blocked: bool) -> Duration {
        let max_wait = Duration::from_secs(log_bytes / STORE_BYTES_PER_WAIT_SECOND);
        let limit = if is_blocked {
            MAX_REPLICA_WAIT_WHILE_ACKS_ARE_BLOCKED
        } else {
            Duration::MAX
        };
        max_wait.min(self.settings.rebuild_after).min(limit)
    }

    /// Returns all nodes that could keep a replica, the best first.
    fn rank(&self, situation: &OwnerContext<'_>, returning: Option<NodeId>) -> Vec<NodeId> {
        let OwnerContext {
            view,
            store: (_, store),
            ..
        } = *situation;
        let state = &view.state;
        let machine = state.machine_of(view.me);
        let nodes = state.nodes().map(|member| member.node.id);
        let mut nodes: Vec<_> = nodes.filter(|node| *node != machine).collect();
        nodes.sort_by_cached_key(|node| {
            let place = |list: &[NodeId]| {
                list.iter()
                    .position(|listed| listed == node)
                    .unwrap_or(usize::MAX)
            };
            let replicas = state
                .stores()
                .filter(|(_, other)| other.followers.contains(node));
            (
                returning != Some(*node),
                situation.is_stopping && !store.followers.contains(node),
                state.is_leaving(*node),
                place(&store.placement),
                place(&store.followers),
                store.outdated_on(*node).is_none(),
                place(&self.chosen),
                shared_risk(view, machine, *node),
                replicas.count(),
                // Prefers the node with the next higher ID, so that owners don't all choose the same one.
                (*node < machine, *node),
            )
        });
        nodes
    }
}
