//! Decides when this node takes over the session store of a node that is down.
//!
//! The instance first only loads the replica, and joins after `cluster.takeover`. If the owner has exited, it waits as
//! long again as loading took, up to a second, so that a node that restarts at once keeps its sessions. Further
//! followers take their turns later.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_meta::{Incarnation, NodeId, SessionStore, StoreId};
use dunlin_node::ClusterView;
use dunlin_peer::{IDLE_TIMEOUT, PeerStatus};
use tokio::time::Instant;

use crate::host::StandbyState;

/// If the link to a node that was just marked as down ended less than this time ago, its process counts as exited.
const RECENT_DISCONNECT: Duration = Duration::from_secs(1);
/// Minimum time that an owner gets to come up after it has connected again.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);
/// Minimum wait for an owner that this process has never reached, because the whole cluster may be starting.
const START_GRACE: Duration = Duration::from_secs(10);
/// Minimum wait for an owner that has stopped on purpose without handing its store over.
const PLANNED_STOP_GRACE: Duration = Duration::from_secs(20);
/// Minimum wait for an owner that has just got the store and is loading it. Also limits the total time that repeated
/// reconnects can add through [`RECONNECT_GRACE`].
const NEW_OWNER_GRACE: Duration = Duration::from_secs(30);
/// Maximum wait for an owner that has exited, after its replica is loaded. A takeover serves a large store sooner than
/// a restart does.
const MAX_RESTART_GRACE: Duration = Duration::from_secs(1);
/// Additional wait for each follower that is asked to take over before this node.
const DELAY_PER_FOLLOWER: Duration = Duration::from_secs(3);
/// Time by which the standby process starts to load the replica before a takeover is due.
const LOAD_AHEAD: Duration = Duration::from_secs(2);
/// Pause after a failed takeover. It doubles with each further failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(8);

/// State of this node that takeovers depend on.
pub(crate) struct TakeoverContext<'a> {
    pub view: &'a ClusterView,
    /// Whether this node is returning, and takes over stores while it is down because of a deadlock.
    pub is_deadlocked: bool,
    pub peers: &'a [PeerStatus],
    /// Replicas on this machine that may be taken over, with the state of their standby process.
    pub replicas: &'a BTreeMap<StoreId, StandbyState>,
    /// Failover instances whose data is on this machine.
    pub instances: &'a [NodeId],
    /// Returns whether the owner of a store has announced the end of this incarnation.
    pub has_stopped: &'a dyn Fn(StoreId, Incarnation) -> bool,
}

/// Step of a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TakeoverStep {
    /// Start the standby process.
    Load,
    /// Turn the standby process into a failover instance.
    TakeOver,
    /// Kill the standby process, because the owner is back or another node has taken over.
    Cancel,
}

/// State machine for the takeovers of one node.
pub(crate) struct Takeover {
    /// Value of `cluster.takeover`.
    delay: Duration,
    absences: BTreeMap<StoreId, Absence>,
}

/// Period in which no node serves a session store.
struct Absence {
    incarnation: Incarnation,
    noticed_at: Instant,
    /// Time for which the owner had been silent when its absence was noticed. `None` if its process has exited.
    silent_for: Option<Duration>,
    has_stopped: bool,
    /// Number of links that had been established to the owner at the last check. A change shows that the owner has
    /// reconnected.
    links: u64,
    /// Earliest time of the takeover. It is postponed when the store's owner reconnects, when an attempt fails, and to
    /// give a restarting owner time to load its store.
    not_before: Instant,
    retry_interval: Duration,
    standby: Standby,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Standby {
    NotStarted,
    LoadingSince(Instant),
    Done,
}

impl Takeover {
    pub fn new(delay: Duration) -> Self {
        Takeover {
            delay,
            absences: BTreeMap::new(),
        }
    }

    /// Returns whether a takeover is in progress, so that [`Takeover::poll`] must be called often.
    pub fn is_busy(&self) -> bool {
        !self.absences.is_empty()
    }

    /// Returns the steps that are due. Report a step that fails with [`Takeover::schedule_retry`].
    pub fn poll(
        &mut self,
        situation: &TakeoverContext<'_>,
        now: Instant,
    ) -> Vec<(StoreId, TakeoverStep)> {
        let TakeoverContext { view, replicas, .. } = *situation;
        let orphans = replicas
            .keys()
            .filter_map(|id| Some((*id, view.state.store(*id)?)));
        let orphans: BTreeMap<_, _> = orphans
            .filter(|(id, store)| is_orphaned(situation, *id, store))
            .collect();
        let ended = self.absences.extract_if(.., |id, absence| {
            orphans
                .get(id)
                .is_none_or(|store| store.incarnation != absence.incarnation)
        });
        let loaded = ended.filter(|(id, absence)| {
            absence.standby != Standby::NotStarted && replicas.contains_key(id)
        });
        let mut steps: Vec<_> = loaded.map(|(id, _)| (id, TakeoverStep::Cancel)).collect();
        for (id, store) in orphans {
            let peer = situation.peers.iter().find(|peer| peer.node == store.owner);
            let links = peer.map_or(0, |peer| peer.links);
            let absence = self.absences.entry(id).or_insert_with(|| Absence {
                incarnation: store.incarnation,
                noticed_at: now,
                silent_for: peer.and_then(silent_for),
                has_stopped: (situation.has_stopped)(id, store.incarnation),
                links,
                not_before: now,
                retry_interval: RETRY_INTERVAL,
                standby: Standby::NotStarted,
            });
            if absence.links != links {
                absence.links = links;
                let latest = absence.noticed_at + self.delay + NEW_OWNER_GRACE;
                absence.not_before = latest.min(now + self.delay.max(RECONNECT_GRACE));
            }
            let due = absence.noticed_at + absence.grace_period(view, store, self.delay);
            if let Some(step) = absence.advance(due, replicas[&id], now) {
                steps.push((id, step));
            }
        }
        steps
    }

    /// Records that an attempt to take over a store has failed, and schedules the next attempt with exponential
    /// backoff.
    pub fn schedule_retry(&mut self, store: StoreId, now: Instant) {
        if let Some(absence) = self.absences.get_mut(&store) {
            absence.standby = Standby::NotStarted;
            absence.not_before = now + LOAD_AHEAD + absence.retry_interval;
            absence.retry_interval = MAX_RETRY_INTERVAL.min(2 * absence.retry_interval);
        }
    }
}

impl Absence {
    /// Returns how long the owner has to come back, counted from when its absence was noticed.
    fn grace_period(&self, view: &ClusterView, store: &SessionStore, delay: Duration) -> Duration {
        let state = &*view.state;
        let me = view.me;
        let parent = state.failover_parent(store.owner);
        if store.owner == me || store.is_promoted(me) || state.is_failover_pending(store.owner, me)
        {
            return Duration::ZERO;
        }
        let has_arrived = state
            .member(store.owner)
            .is_ok_and(|owner| owner.epoch.0 >= store.incarnation.0);
        let wait = if parent.is_some_and(|parent| state.is_down(parent)) {
            delay.saturating_sub(self.silent_for.unwrap_or_default())
        } else if !has_arrived {
            delay.max(NEW_OWNER_GRACE)
        } else if self.has_stopped {
            delay.max(PLANNED_STOP_GRACE)
        } else if self.links == 0 {
            delay.max(START_GRACE)
        } else {
            delay.saturating_sub(self.silent_for.unwrap_or_default())
        };
        let before = store
            .followers
            .iter()
            .take_while(|follower| **follower != me);
        let turns = before.filter(|follower| !state.is_down(**follower)).count();
        wait + DELAY_PER_FOLLOWER * turns as u32
    }

    fn advance(&mut self, due: Instant, state: StandbyState, now: Instant) -> Option<TakeoverStep> {
        if let Standby::LoadingSince(since) = self.standby
            && state != StandbyState::Loading
        {
            self.standby = Standby::Done;
            // This node's standby process has just finished loading the replica. If the process of the store's owner
            // has exited, it is usually being restarted, and needs longer than that to load its store. So the takeover
            // is postponed by the time that the standby took to load, up to a limit.
            if self.silent_for.is_none() && due > self.noticed_at {
                let grace = MAX_RESTART_GRACE.min(now - since);
                self.not_before = self.not_before.max(now + grace);
            }
        }
        let due = due.max(self.not_before);
        match self.standby {
            Standby::NotStarted if now + LOAD_AHEAD >= due => {
                self.standby = Standby::LoadingSince(now);
                Some(TakeoverStep::Load)
            }
            Standby::Done if now >= due => Some(TakeoverStep::TakeOver),
            _ => None,
        }
    }
}

/// Returns whether no node serves a store, and this node may do so from its replica.
fn is_orphaned(situation: &TakeoverContext<'_>, id: StoreId, store: &SessionStore) -> bool {
    let state = &*situation.view.state;
    let me = situation.view.me;
    let is_own = state.member(me).is_ok_and(|member| member.store == id);
    // The removal of an owner assigns its store to the node with the replica.
    let is_inherited = store.owner == me;
    let may_take = store.followers.contains(&me) || store.is_promoted(me);
    let was_interrupted =
        state.is_failover_pending(store.owner, me) && !situation.instances.contains(&store.owner);
    // An old log refuses the takeover until the leader has raised its version.
    let may_act_while_down = situation.is_deadlocked && state.allows_failovers_on_down_nodes();
    (situation.view.is_up || may_act_while_down)
        && !is_own
        && (is_inherited || was_interrupted || may_take && state.is_down(store.owner))
}

/// Returns the time since the last contact to a node that has just been marked as down, or `None` if it has exited. A
/// node that exits is marked as down at once. A node that vanishes is marked as down after its link has timed out.
fn silent_for(peer: &PeerStatus) -> Option<Duration> {
    let disconnected = peer.disconnected_for.filter(|_| peer.links > 0)?;
    (disconnected >= RECENT_DISCONNECT).then(|| disconnected + IDLE_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use dunlin_meta::Command;

    use super::*;
    use crate::testing::{
        apply_command, cluster_of_version, follow, id, peer, three_nodes, view_of,
    };

    const STORE: StoreId = StoreId::new(2).expect("not 0");

    #[test]
    fn a_deadlocked_node_only_takes_over_if_the_cluster_version_allows_it() {
        for (version, expected) in [(5, false), (6, true)] {
            let mut state = cluster_of_version(version);
            follow(&mut state, STORE, 2, 1);
            let node = id(2);
            let epoch = state.member(node).expect("a member").epoch;
            apply_command(&mut state, 1, Command::Down { node, epoch });
            let mut view = view_of(&state, 1);
            view.is_up = false;
            let situation = TakeoverContext {
                view: &view,
                is_deadlocked: true,
                peers: &[],
                replicas: &BTreeMap::new(),
                instances: &[],
                has_stopped: &|_, _| false,
            };
            let store = state.store(STORE).expect("a store");
            assert_eq!(is_orphaned(&situation, STORE, store), expected);
        }
    }

    /// Returns the milliseconds after which node 1 takes over from node 2, which is down. Its standby loads for
    /// `load_ms`. `link` returns the state of the link to node 2 at a time.
    fn takeover_after(load_ms: u64, link: impl Fn(u64) -> (u64, Option<u64>)) -> u64 {
        let mut state = three_nodes();
        follow(&mut state, STORE, 2, 1);
        let epoch = state.member(id(2)).expect("a member").epoch;
        apply_command(&mut state, 1, Command::Down { node: id(2), epoch });
        let view = view_of(&state, 1);
        let (mut takeover, start, mut loaded_at) =
            (Takeover::new(Duration::from_secs(1)), Instant::now(), None);
        let has_taken_over = |ms: &u64| {
            let (links, disconnected_ms) = link(*ms);
            let disconnected_for = disconnected_ms.map(Duration::from_millis);
            let standby = if loaded_at > Some(*ms) {
                StandbyState::Loading
            } else {
                StandbyState::Loaded
            };
            let situation = TakeoverContext {
                view: &view,
                is_deadlocked: false,
                peers: &[PeerStatus {
                    links,
                    disconnected_for,
                    ..peer(2)
                }],
                replicas: &[(STORE, standby)].into(),
                instances: &[],
                has_stopped: &|_, _| false,
            };
            let steps = takeover.poll(&situation, start + Duration::from_millis(*ms));
            if steps == [(STORE, TakeoverStep::Load)] {
                loaded_at = Some(ms + load_ms);
            }
            steps == [(STORE, TakeoverStep::TakeOver)]
        };
        (0..60_000)
            .step_by(100)
            .find(has_taken_over)
            .expect("a takeover")
    }

    #[test]
    fn a_node_that_exits_gets_the_time_to_restart() {
        assert_eq!(takeover_after(100, |ms| (1, Some(ms))), 1_000);
        assert_eq!(takeover_after(700, |ms| (1, Some(ms))), 1_400);
    }

    #[test]
    fn a_large_store_is_taken_over_a_second_after_it_is_loaded() {
        assert_eq!(takeover_after(3_000, |ms| (1, Some(ms))), 4_000);
    }

    #[test]
    fn a_lost_machine_is_taken_over_once_its_replica_is_loaded() {
        assert_eq!(takeover_after(300, |ms| (1, Some(1_500 + ms))), 300);
    }

    #[test]
    fn a_node_that_connects_again_gets_more_time_but_not_for_ever() {
        assert_eq!(
            takeover_after(100, |ms| (1 + u64::from(ms >= 500), None)),
            5_500
        );
        assert_eq!(takeover_after(100, |ms| (1 + ms / 500, None)), 31_000);
    }
}
