//! Decides when a leaving node can be removed: once the remaining nodes have enough copies of all its data. Also
//! lets a node notice its own removal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::{ClusterState, Command, Member, NodeId, Refusal, SessionStore, StoreId};
use dunlin_node::{ClusterView, Node, ProposeError};
use tokio::time::{Instant, sleep};

/// Interval at which the leader checks the leaving nodes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the leader lets the operator's command complete a removal before the leader does so itself. The
/// command may be connected to the leaving node, and would not learn the result otherwise.
const DELAY_BEFORE_LEADER_COMPLETES_REMOVAL: Duration = Duration::from_secs(3);
/// Interval at which `CompleteRemoval` is proposed again while the leaving node has a vote or a lease.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(100);
const MAX_ATTEMPTS: usize = 50;

/// Reason why a leaving node cannot be removed yet. Nodes are given by their names.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemovalObstacle {
    /// The remaining nodes have too few current copies of a store.
    #[error("store {store} of {owner} has {current} of {needed} copies on the remaining nodes")]
    Copies {
        store: StoreId,
        owner: String,
        current: usize,
        needed: usize,
    },
    /// Most of the remaining voters are not up.
    #[error("the remaining voters have no majority")]
    Majority,
    /// The leaving node still has a vote or a lease.
    #[error("the node still has a vote or a lease")]
    Lease,
    /// The named node is down. This may explain why the removal is blocked by too few copies or a missing majority.
    #[error("{0} is down (start it, or run `dunlin cluster remove {0}`)")]
    NodeDown(String),
    /// A remaining node accepts no replicas, which may be the cause of another obstacle.
    #[error("the disk of {0} is full (free some space)")]
    DiskFull(String),
}

/// Returns what the removal of a node waits for. The node can be removed if the list is empty.
pub fn removal_obstacles(view: &ClusterView, leaving: NodeId) -> Vec<RemovalObstacle> {
    let state = &*view.state;
    let stores = state.stores();
    let lacking = stores.filter_map(|(id, store)| too_few_copies(state, id, store, leaving));
    let mut obstacles: Vec<_> = lacking.collect();
    let voters = view.voters.iter().filter(|voter| **voter != leaving);
    let up = voters.clone().filter(|voter| state.is_up(**voter));
    if 2 * up.count() <= voters.count() {
        obstacles.push(RemovalObstacle::Majority);
    }
    if obstacles.is_empty() {
        return obstacles;
    }
    for Member { node, .. } in state.nodes() {
        if !state.is_up(node.id) {
            obstacles.push(RemovalObstacle::NodeDown(node.name.clone()));
        } else if node.id != leaving && view.is_disk_full(node.id) {
            obstacles.push(RemovalObstacle::DiskFull(node.name.clone()));
        }
    }
    obstacles
}

/// Removes a leaving node. Returns `false` if the removal is cancelled, meets an obstacle, or needs more than a few
/// seconds.
///
/// # Errors
/// This node cannot propose commands.
pub async fn complete_removal(node: &Node, leaving: NodeId) -> Result<bool, ProposeError> {
    for _ in 0..MAX_ATTEMPTS {
        let command = Command::CompleteRemoval {
            node: leaving,
            has_stopped: false,
        };
        match node.propose(command).await {
            Ok(()) | Err(ProposeError::Refused(Refusal::Removed)) => return Ok(true),
            Err(ProposeError::Refused(Refusal::WrongStatus)) => sleep(ATTEMPT_INTERVAL).await,
            Err(error) => return Err(error),
        }
        let Some(view) = node.view().await else { break };
        if !view.state.is_leaving(leaving) || !removal_obstacles(&view, leaving).is_empty() {
            return Ok(view.state.member(leaving).is_err());
        }
    }
    Ok(false)
}

/// Completes the removal of leaving nodes if no operator's command does so in time. Only acts while this node is the
/// leader.
pub(crate) async fn complete_removals(node: Arc<Node>) {
    let mut removable_since = BTreeMap::new();
    while let Some(view) = node.periodic_view().await {
        let is_leader = view.is_up && view.leader == Some(view.me);
        let is_removable = |id: &NodeId| {
            is_leader && view.state.is_leaving(*id) && removal_obstacles(&view, *id).is_empty()
        };
        removable_since.retain(|id, _| is_removable(id));
        // One node at a time, because each removal moves stores and changes the voters.
        if let Some(id) = view
            .state
            .nodes()
            .map(|member| member.node.id)
            .find(is_removable)
        {
            let since = *removable_since.entry(id).or_insert_with(Instant::now);
            if since.elapsed() >= DELAY_BEFORE_LEADER_COMPLETES_REMOVAL {
                // A refused removal is decided again at the next check.
                let _ = complete_removal(&node, id).await;
            }
        }
        drop(view);
        if removable_since.is_empty() {
            node.ticks().next(CHECK_INTERVAL).await;
        } else {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Returns the reason why the node `leaving` can't be removed yet, if it has a copy of the store and the remaining
/// nodes have too few copies of that store.
fn too_few_copies(
    state: &ClusterState,
    id: StoreId,
    store: &SessionStore,
    leaving: NodeId,
) -> Option<RemovalObstacle> {
    let (current, needed) = state.current_and_needed_copy_counts(id, leaving)?;
    let owner = state.member(store.owner).ok()?.node.name.clone();
    Some(RemovalObstacle::Copies {
        store: id,
        owner,
        current,
        needed,
    })
}

/// Waits until this node has been removed from the cluster.
pub async fn wait_until_removed(node: &Node) {
    const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
    while !node.is_removed() {
        node.ticks().next(REMOVAL_CHECK_INTERVAL).await;
    }
}

/// Awaits `work`. Returns `None` if this node is removed from the cluster first.
pub async fn unless_removed<T>(node: &Node, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        outcome = work => Some(outcome),
        () = wait_until_removed(node) => None,
    }
}

#[cfg(test)]
mod tests {
    use dunlin_meta::{Proposal, UnixTime};

    use super::*;
    use crate::testing::{apply_command, id, three_nodes, view_of};

    /// Returns a cluster of three nodes whose stores have these followers.
    fn cluster(count: u16, followers: [&[u64]; 3]) -> ClusterState {
        let mut state = three_nodes();
        for (owner, followers) in (1..).zip(followers) {
            let store = state.member(id(owner)).expect("a member").store;
            let name = Command::SetFollowers {
                store,
                incarnation: state.store(store).expect("a store").incarnation,
                followers: followers.iter().copied().map(id).collect(),
                are_enough: true,
                now: UnixTime(1),
            };
            apply_command(&mut state, owner, name);
            apply_command(&mut state, owner, Command::WantCopies { store, count });
        }
        state
    }

    fn obstacles_of_first(state: &ClusterState) -> Vec<String> {
        let mut view = view_of(state, 2);
        view.voters = [1, 2, 3].map(id).into();
        let obstacles = removal_obstacles(&view, id(1));
        obstacles.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_removal_waits_for_the_stores_that_the_node_owns_or_replicates() {
        assert_eq!(
            obstacles_of_first(&cluster(2, [&[2], &[], &[1]])),
            [
                "store 1 of n1 has 1 of 2 copies on the remaining nodes",
                "store 3 of n3 has 1 of 2 copies on the remaining nodes"
            ]
        );
    }

    #[test]
    fn a_removal_needs_no_more_copies_than_nodes_remain() {
        let state = cluster(3, [&[2, 3], &[1, 3], &[1, 2]]);
        assert!(obstacles_of_first(&state).is_empty());
    }

    #[test]
    fn a_node_that_is_down_has_neither_a_copy_nor_a_vote() {
        let mut state = cluster(2, [&[2, 3], &[3], &[2]]);
        let epoch = state.member(id(3)).expect("a member").epoch;
        apply_command(&mut state, 1, Command::Down { node: id(3), epoch });
        assert_eq!(
            obstacles_of_first(&state),
            [
                "store 1 of n1 has 1 of 2 copies on the remaining nodes",
                "the remaining voters have no majority",
                "n3 is down (start it, or run `dunlin cluster remove n3`)"
            ]
        );
    }

    #[test]
    fn the_last_step_is_refused_after_a_cancellation_or_the_loss_of_a_copy() {
        let is_removed = |followers: &[u64], is_leaving, has_stopped| {
            let mut state = cluster(2, [followers, &[3], &[2]]);
            let node = id(1);
            let proposer = state.member(id(2)).expect("a member");
            let batch = Proposal::Batch {
                node: id(2),
                epoch: proposer.epoch,
                sequence: proposer.sequence + 1,
                commands: vec![
                    Command::SetLeaving { node, is_leaving },
                    Command::CompleteRemoval { node, has_stopped },
                ],
            };
            state
                .apply(state.last_applied() + 1, batch)
                .expect("the next batch");
            state.member(node).is_err()
        };
        assert!(is_removed(&[2, 3], true, true));
        assert!(!is_removed(&[2], true, true));
        assert!(!is_removed(&[2, 3], false, true));
        assert!(!is_removed(&[2, 3], true, false));
    }
}
