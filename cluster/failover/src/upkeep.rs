//! Decides which failover instances on this machine must start or end, and which replicas are no longer needed.
//!
//! Each copy is reused, also that of a returning node or an ending instance. A replica is deleted once it has been
//! unused for two leases of its owner in one Raft term, and the leader has then granted a lease. Until then, an entry
//! that names this node as a follower could still be committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dunlin_meta::{NodeId, Refusal, SessionStore, StoreId};
use dunlin_node::ClusterView;
use tokio::time::Instant;

use crate::host::InstanceState;

/// Minimum interval between two starts of the same failover instance, which logs its error each time that it fails.
const RESTART_INTERVAL: Duration = Duration::from_secs(3);
/// Time after which a failover instance is killed if it still runs although it was removed from the cluster.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a replica must be unneeded before it is deleted, as a multiple of the lease of the store's owner. The
/// owner may just have proposed this node as a follower, which makes the replica needed again. Within this time, a
/// leader with a majority commits either that proposal, or that the owner is down.
const DELETION_DELAY_LEASES: u32 = 2;
/// Time after a failback within which another failure of the node counts as a crash loop.
const CRASH_LOOP_INTERVAL: Duration = Duration::from_secs(15);
/// Minimum time for which a failover instance keeps its store, by the number of preceding failovers in a crash loop.
const MIN_FAILOVER_SECONDS_BY_CRASH_COUNT: [u64; 5] = [0, 0, 5, 15, 30];

/// Task for the processes and files on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UpkeepTask {
    /// Start the process of the instance with this ID and name.
    Start(NodeId, String),
    Retire {
        instance: NodeId,
        is_running: bool,
    },
    /// Remove the instance with this ID from the cluster, because its directory is gone. This assigns its store to the
    /// returning node.
    RemoveLost(NodeId),
    /// Log that the directory of the instance with this ID is gone, and that its store has no current replica. Only the
    /// operator can decide to continue from an outdated one.
    ReportLost(NodeId),
    DeleteReplica(StoreId),
}

/// State machine for the failover instances and replicas on one machine.
#[derive(Default)]
pub(crate) struct Upkeep {
    started_at: BTreeMap<NodeId, Instant>,
    removed_at: BTreeMap<NodeId, Instant>,
    /// For each replica, the time since which it has been unneeded in `term`.
    unneeded_since: BTreeMap<StoreId, Instant>,
    /// Raft term at the last poll.
    term: u64,
    /// Time at which this node requested its current lease.
    lease_requested_at: Option<Instant>,
    /// For each store that this node has taken over: the number of takeovers in a row, and when an instance last served
    /// the store.
    takeovers: BTreeMap<StoreId, (usize, Instant)>,
    /// Inherited stores that [`Upkeep::take_missing_replicas`] has returned.
    reported_missing: BTreeSet<StoreId>,
    /// Instances for which [`UpkeepTask::ReportLost`] was returned.
    reported_lost: BTreeSet<NodeId>,
}

impl Upkeep {
    /// Returns whether an instance is ending, so that [`Upkeep::poll`] must be called often.
    pub fn is_busy(&self) -> bool {
        !self.removed_at.is_empty()
    }

    /// Records when this node requested its current lease, which proves that the leader had a majority at that time.
    pub fn record_lease(&mut self, requested_at: Option<Instant>) {
        self.lease_requested_at = requested_at;
    }

    /// Returns the tasks that are due. `idle_replicas` are the replicas that no stream writes.
    pub fn poll(
        &mut self,
        view: &ClusterView,
        instances: &[InstanceState],
        idle_replicas: &[StoreId],
        now: Instant,
    ) -> Vec<UpkeepTask> {
        let exists =
            |id: &NodeId, _: &mut Instant| instances.iter().any(|instance| instance.id == *id);
        self.started_at.retain(exists);
        self.removed_at.retain(exists);
        self.takeovers
            .retain(|_, (_, served_at)| now - *served_at < CRASH_LOOP_INTERVAL);
        let mut tasks = Vec::new();
        for &InstanceState { id, is_running } in instances {
            match view.state.member(id) {
                Ok(member) => {
                    if let Some((_, served_at)) = self.takeovers.get_mut(&member.store) {
                        *served_at = now;
                    }
                    if !is_running
                        && self
                            .started_at
                            .get(&id)
                            .is_none_or(|at| now - *at >= RESTART_INTERVAL)
                    {
                        self.started_at.insert(id, now);
                        tasks.push(UpkeepTask::Start(id, member.node.name.clone()));
                    }
                }
                Err(Refusal::Removed) => {
                    if is_running {
                        // A removed instance gets some time to exit by itself.
                        let removed_at = *self.removed_at.entry(id).or_insert(now);
                        if now - removed_at < EXIT_TIMEOUT {
                            continue;
                        }
                    }
                    tasks.push(UpkeepTask::Retire {
                        instance: id,
                        is_running,
                    });
                }
                // This node has not applied the entry yet that adds the instance.
                Err(_) => {}
            }
        }
        tasks.extend(self.tasks_for_lost_instances(view, instances));
        tasks.extend(self.due_deletions(view, idle_replicas, now));
        tasks
    }

    fn tasks_for_lost_instances(
        &mut self,
        view: &ClusterView,
        instances: &[InstanceState],
    ) -> Vec<UpkeepTask> {
        let mut tasks = Vec::new();
        for (id, store) in view.state.stores() {
            if !has_lost_instance(view, instances, store) {
                continue;
            }
            // A follower takes the store over, but the returning node waits for the instance as long as its parent is up.
            let returning = view.state.preferred_owner(id);
            if returning.is_some_and(|returning| store.followers == [returning.node.id]) {
                tasks.push(UpkeepTask::RemoveLost(store.owner));
            } else if store.followers.is_empty() && self.reported_lost.insert(store.owner) {
                tasks.push(UpkeepTask::ReportLost(store.owner));
            }
        }
        tasks
    }

    fn due_deletions(
        &mut self,
        view: &ClusterView,
        idle_replicas: &[StoreId],
        now: Instant,
    ) -> Vec<UpkeepTask> {
        // Owners repeat their proposals for a new leader, which may also commit entries of earlier terms.
        if std::mem::replace(&mut self.term, view.term) != view.term {
            self.unneeded_since.clear();
        }
        let applied_by_leader = view.leader.and_then(|leader| view.applied.get(&leader));
        let is_behind = applied_by_leader.is_some_and(|index| *index > view.state.last_applied());
        let mut tasks = Vec::new();
        // Only a node that is in contact with the leader knows which nodes should have the replicas.
        let is_unneeded = |id: &StoreId| {
            let store = view.state.store(*id);
            view.is_up
                && view.hears_leader
                && store.is_none_or(|store| !needs_replica(store, view.me))
        };
        self.unneeded_since
            .retain(|id, _| idle_replicas.contains(id) && is_unneeded(id));
        for id in idle_replicas.iter().copied().filter(is_unneeded) {
            let owner = view.state.store(id).map_or(view.me, |store| store.owner);
            let delay = DELETION_DELAY_LEASES * view.state.lease(owner);
            let unneeded_since = *self.unneeded_since.entry(id).or_insert(now);
            // A leader that has lost its majority is still heard for several seconds, but grants no lease.
            if !is_behind && self.lease_requested_at >= Some(unneeded_since + delay) {
                tasks.push(UpkeepTask::DeleteReplica(id));
            }
        }
        tasks
    }

    /// Returns the stores that this node has inherited from removed nodes, but that are not among its `replicas`. Returns
    /// each store only once.
    pub fn take_missing_replicas(
        &mut self,
        view: &ClusterView,
        instances: &[InstanceState],
        replicas: &[StoreId],
    ) -> Vec<StoreId> {
        let state = &*view.state;
        // An instance that is being added or retired may have the replica in its directory.
        let are_members = instances
            .iter()
            .all(|instance| state.member(instance.id).is_ok());
        if !(view.is_up && view.is_current && are_members) {
            return Vec::new();
        }
        let own = state.member(view.me).ok().map(|member| member.store);
        let mut missing = Vec::new();
        for (id, store) in state.stores() {
            let is_inherited = store.owner == view.me && Some(id) != own;
            if is_inherited && !replicas.contains(&id) && self.reported_missing.insert(id) {
                missing.push(id);
            }
        }
        missing
    }

    /// Records that this node has taken over a store after a failure.
    pub fn taken_over(&mut self, store: StoreId, now: Instant) {
        let (count, served_at) = self.takeovers.entry(store).or_insert((0, now));
        *count += 1;
        *served_at = now;
    }

    /// Returns the minimum time for which the next failover instance keeps a store. This prevents a node in a crash
    /// loop from making its clients reconnect all the time.
    pub fn min_run_time(&self, store: StoreId) -> Duration {
        let count = self.takeovers.get(&store).map_or(0, |(count, _)| *count);
        Duration::from_secs(
            MIN_FAILOVER_SECONDS_BY_CRASH_COUNT
                [count.min(MIN_FAILOVER_SECONDS_BY_CRASH_COUNT.len() - 1)],
        )
    }
}

/// Returns whether a store belongs to a failover instance whose directory this machine has lost, for example in a
/// rollback. Such an instance can't be restarted.
fn has_lost_instance(
    view: &ClusterView,
    instances: &[InstanceState],
    store: &SessionStore,
) -> bool {
    let state = &*view.state;
    view.is_up
        && view.is_current
        && state.failover_parent(store.owner) == Some(view.me)
        && !state.is_up(store.owner)
        // A new instance gets its directory after it was added to the cluster.
        && !state.is_failover_pending(store.owner, view.me)
        && instances.iter().all(|instance| instance.id != store.owner)
}

/// Returns whether a node must keep its replica of a store: the replica is in use, is going to be used again, or may be
/// the most recent copy that is left if the owner fails.
fn needs_replica(store: &SessionStore, node: NodeId) -> bool {
    store.owner == node
        || store.followers.is_empty()
        || store.followers.contains(&node)
        || store.placement.contains(&node)
        || store.outdated_on(node).is_some()
}

#[cfg(test)]
mod tests {
    use dunlin_meta::{ClusterState, Command, NodeInfo, Proposal};

    use super::*;
    use crate::testing::{apply_command, follow, id, three_nodes, view_of};

    #[test]
    fn an_instance_without_a_directory_is_removed_if_the_returning_node_has_caught_up() {
        let mark_down = |state: &mut ClusterState, node| {
            let epoch = state.member(node).expect("a member").epoch;
            apply_command(state, 1, Command::Down { node, epoch });
        };
        let tasks = |state: &ClusterState, node, instances: &[InstanceState]| {
            Upkeep::default().poll(&view_of(state, node), instances, &[], Instant::now())
        };
        let mut state = three_nodes();
        let store = state.member(id(2)).expect("a member").store;
        follow(&mut state, store, 2, 1);
        mark_down(&mut state, id(2));
        let node = NodeInfo {
            id: id(4),
            name: "n4".into(),
            ..state.member(id(1)).expect("a member").node.clone()
        };
        let start = Command::StartFailover {
            node: node.clone(),
            store,
            parent: id(1),
        };
        apply_command(&mut state, 1, start);
        assert_eq!(tasks(&state, 1, &[]), []);
        let up = Proposal::Up {
            node,
            previous_epoch: state.member(id(4)).expect("a member").epoch,
            process: 4,
        };
        let applied = state.apply(state.last_applied() + 1, up);
        assert_eq!(applied.expect("a valid proposal").refused, []);

        let mut without_replica = state.clone();
        mark_down(&mut without_replica, id(4));
        let view = view_of(&without_replica, 1);
        let mut upkeep = Upkeep::default();
        let mut poll = || upkeep.poll(&view, &[], &[], Instant::now());
        assert_eq!(poll(), [UpkeepTask::ReportLost(id(4))]);
        assert_eq!(poll(), []);

        follow(&mut state, store, 4, 2);
        assert_eq!(tasks(&state, 1, &[]), []);
        mark_down(&mut state, id(4));
        let restarted = InstanceState {
            id: id(4),
            is_running: true,
        };
        assert_eq!(tasks(&state, 1, &[restarted]), []);
        assert_eq!(tasks(&state, 3, &[]), []);
        assert_eq!(tasks(&state, 1, &[]), [UpkeepTask::RemoveLost(id(4))]);

        apply_command(&mut state, 1, Command::Remove { node: id(4) });
        assert_eq!(state.store(store).expect("a store").owner, id(2));
    }

    #[test]
    fn only_replicas_of_stores_with_another_follower_are_deleted() {
        let mut state = three_nodes();
        let stores = [2, 3, 4].map(|store| StoreId::new(store).expect("not 0"));
        follow(&mut state, stores[0], 2, 3);
        let mut view = view_of(&state, 1);
        let delay = DELETION_DELAY_LEASES * view.state.lease(view.me);
        let (mut upkeep, now) = (Upkeep::default(), Instant::now());
        // Time without a leader doesn't count.
        for (delays, hears_leader) in [(0, true), (1, false), (2, true)] {
            view.hears_leader = hears_leader;
            upkeep.record_lease(Some(now + delays * delay));
            assert_eq!(upkeep.poll(&view, &[], &stores, now + delays * delay), []);
        }
        let deleted = [stores[0], stores[2]].map(UpkeepTask::DeleteReplica);
        upkeep.record_lease(Some(now + 3 * delay));
        assert_eq!(upkeep.poll(&view, &[], &stores, now + 3 * delay), deleted);
    }

    #[test]
    fn a_replica_is_kept_while_an_entry_that_names_its_node_may_be_pending() {
        let mut state = three_nodes();
        let store = StoreId::new(2).expect("not 0");
        follow(&mut state, store, 2, 3);
        let mut view = view_of(&state, 1);
        view.leader = Some(id(3));
        let delay = DELETION_DELAY_LEASES * state.lease(id(2));
        let (mut upkeep, start) = (Upkeep::default(), Instant::now());
        let mut poll = |view: &ClusterView, lease_delays: u32, delays: u32| {
            upkeep.record_lease(Some(start + lease_delays * delay));
            upkeep.poll(view, &[], &[store], start + delays * delay)
        };
        assert_eq!(poll(&view, 0, 0), []);
        assert_eq!(poll(&view, 0, 2), [], "the leader has no majority");
        view.term += 1;
        assert_eq!(poll(&view, 3, 3), [], "the leader is new");
        view.applied.insert(id(3), state.last_applied() + 1);
        assert_eq!(poll(&view, 4, 4), [], "this node lacks an entry");
        view.applied.insert(id(3), state.last_applied());
        assert_eq!(poll(&view, 4, 4), [UpkeepTask::DeleteReplica(store)]);
    }

    #[test]
    fn a_crash_loop_delays_the_failback() {
        let (view, store) = (view_of(&three_nodes(), 1), StoreId::new(2).expect("not 0"));
        let (mut upkeep, now) = (Upkeep::default(), Instant::now());
        for expected in [0, 0, 5, 15, 30, 30] {
            assert_eq!(upkeep.min_run_time(store).as_secs(), expected);
            upkeep.taken_over(store, now);
        }
        upkeep.poll(&view, &[], &[], now + CRASH_LOOP_INTERVAL);
        assert_eq!(upkeep.min_run_time(store), Duration::ZERO);
    }

    #[test]
    fn a_missing_replica_of_an_inherited_store_is_reported_once() {
        let store = StoreId::new(2).expect("not 0");
        let mut state = three_nodes();
        follow(&mut state, store, 2, 1);
        let mut upkeep = Upkeep::default();
        assert_eq!(
            upkeep.take_missing_replicas(&view_of(&state, 1), &[], &[]),
            []
        );

        let node = id(2);
        let epoch = state.member(node).expect("a member").epoch;
        apply_command(&mut state, 1, Command::Down { node, epoch });
        apply_command(&mut state, 1, Command::Remove { node });
        let view = view_of(&state, 1);
        assert_eq!(upkeep.take_missing_replicas(&view, &[], &[store]), []);
        assert_eq!(upkeep.take_missing_replicas(&view, &[], &[]), [store]);
        assert_eq!(upkeep.take_missing_replicas(&view, &[], &[]), []);
    }
}
