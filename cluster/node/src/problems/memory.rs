//! Nodes whose memory would not suffice for a failover.

use std::collections::BTreeMap;

use dunlin_meta::{ClusterState, Member, NodeId};

use crate::frames::control::NodeMemory;
use crate::problems::problem::{ClusterProblem, ClusterProblemKind};

/// Reports each node that would run short of memory if it served the largest of the stores whose replicas it keeps.
pub(super) fn find_failover_memory_shortages(
    state: &ClusterState,
    memory: &BTreeMap<NodeId, NodeMemory>,
) -> Vec<ClusterProblem> {
    let problem = |member: &Member| {
        let (node, name) = (member.node.id, &member.node.name);
        let own = memory.get(&node)?;
        let owners = state.stores().filter_map(|(_, store)| {
            // The memory use of a node already includes its failover instances.
            let is_added =
                store.followers.contains(&node) && state.failover_parent(store.owner) != Some(node);
            let owner = state.member(store.owner).ok().filter(|_| is_added)?;
            Some((&*owner.node.name, memory.get(&store.owner)?.own_bytes))
        });
        let (owner, added_bytes) = owners.max_by_key(|(_, bytes)| *bytes)?;
        if own.has_room_for(added_bytes) {
            return None;
        }
        let percent = NodeMemory::MAX_MEMORY_USE_PERCENT;
        let [used, added, limit] =
            [own.used_bytes, added_bytes, own.limit_bytes].map(|it| it.div_ceil(1 << 20));
        let text = format!(
            "{name} would run short of memory in a failover: it uses {used} MiB, and would need {added} MiB more for the \
             sessions of {owner}, which together is above {percent} % of its limits.memory of {limit} MiB. It would then refuse \
             new sessions. Raise its limits.memory to at least {} MiB, shorten queues, delete retained messages, which a \
             failover loads a second time, or add a node",
            ((used + added) * 100).div_ceil(percent),
        );
        Some(ClusterProblem {
            kind: ClusterProblemKind::Memory,
            subject: name.clone(),
            text,
        })
    };
    state.members().filter_map(problem).collect()
}

#[cfg(test)]
mod tests {
    use dunlin_meta::Command;

    use super::*;
    use crate::testing::{apply_command, cluster_of_version, id};

    /// Returns the problems if node 1 keeps the replicas of `owners`. All nodes have a limit of 1,000 MiB, and those
    /// with a size in MiB have reported it.
    fn problems(owners: &[u64], sizes: &[u64]) -> Vec<ClusterProblem> {
        let mut state = cluster_of_version(4);
        for owner in owners {
            let store = state.member(id(*owner)).expect("a member").store;
            let assign = Command::AssignStore {
                store,
                incarnation: state.store(store).expect("a store").incarnation,
                owner: id(*owner),
                follower: Some(id(1)),
            };
            apply_command(&mut state, *owner, assign);
        }
        let memory = sizes.iter().map(|size| NodeMemory {
            used_bytes: size << 20,
            own_bytes: size << 20,
            limit_bytes: 1_000 << 20,
        });
        find_failover_memory_shortages(&state, &(1..).map(id).zip(memory).collect())
    }

    #[test]
    fn a_node_needs_room_for_the_largest_store_whose_replica_it_keeps() {
        assert_eq!(problems(&[2], &[400, 450, 900]), []);
        assert_eq!(problems(&[], &[900, 900, 900]), []);
        assert_eq!(problems(&[2, 3], &[400, 450, 100]), []);
        let [problem] = &problems(&[2, 3], &[400, 550, 100])[..] else {
            panic!("only the first node keeps replicas");
        };
        assert_eq!(problem.subject, "n1");
        for part in ["550 MiB more for the sessions of n2,", "at least 1118 MiB"] {
            assert!(problem.text.contains(part), "{}", problem.text);
        }
    }
}
