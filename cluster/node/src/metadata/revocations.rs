//! Revocation of leases by the leader, before it appends the removal of their members.
//!
//! Other nodes take over the stores and client IDs of a removed member at once, so it must have stopped serving by
//! then.
//!
//! The leader stops renewing the lease, and waits until it has expired or is released. A planned removal is refused and
//! repeated meanwhile, so that it delays no other command, and its entry checks the copies again.

use std::collections::BTreeMap;
use std::time::Instant;

use dunlin_meta::{ClusterState, Command, NodeId};

use crate::metadata::expiry::down_timeout;

/// Members whose leases the leader doesn't renew.
#[derive(Default)]
pub(crate) struct Revocations {
    by_node: BTreeMap<NodeId, Revocation>,
    last_number: u64,
}

struct Revocation {
    /// Distinguishes the member's response from responses to earlier revocations.
    number: u64,
    /// Time at which the leader revoked the member's lease. No lease of the member has begun since then.
    since: Instant,
    is_released: bool,
}

impl Revocations {
    /// Revokes the leases of these members, unless they are already revoked. Returns whether all these leases have
    /// ended.
    pub fn revoke(&mut self, nodes: &[NodeId], state: &ClusterState, now: Instant) -> bool {
        let mut have_ended = true;
        for &node in nodes {
            // A member that is down is included, because it may come up before its removal is applied.
            let revocation = self.by_node.entry(node).or_insert_with(|| {
                self.last_number += 1;
                Revocation {
                    number: self.last_number,
                    since: now,
                    is_released: false,
                }
            });
            let has_expired = now - revocation.since > down_timeout(state.lease(node));
            if state.is_up(node) && !revocation.is_released && !has_expired {
                have_ended = false;
            }
        }
        have_ended
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.by_node.contains_key(&node)
    }

    /// Returns the members that must be asked to release their leases, with the numbers of the revocations.
    pub fn unanswered_revocation_numbers(&self, state: &ClusterState) -> Vec<(NodeId, u64)> {
        self.by_node
            .iter()
            .filter(|(node, revocation)| !revocation.is_released && state.is_up(**node))
            .map(|(node, revocation)| (*node, revocation.number))
            .collect()
    }

    /// Records that a member has stopped serving in response to the revocation with this number.
    pub fn record_release(&mut self, node: NodeId, number: u64) {
        if let Some(revocation) = self.by_node.get_mut(&node)
            && revocation.number == number
        {
            revocation.is_released = true;
        }
    }

    /// Allows the renewal of all leases again.
    pub fn clear(&mut self) {
        self.by_node.clear();
    }
}

/// Returns the members that a command removes even if they are up.
pub(crate) fn members_to_revoke(command: &Command, state: &ClusterState) -> Vec<NodeId> {
    let (parent, includes_parent) = match command {
        Command::Remove { node } => (*node, true),
        // The replaced node itself needs no revocation (`false`), because it must already be down. Its failover
        // instances may still be up, so their leases are revoked.
        Command::Replace { replaced, .. } => (*replaced, false),
        _ => return Vec::new(),
    };
    let is_removed = |node: &NodeId| {
        (includes_parent && *node == parent) || state.failover_parent(*node) == Some(parent)
    };
    let members = state.members().map(|member| member.node.id);
    members.filter(is_removed).collect()
}

#[cfg(test)]
mod tests {
    use dunlin_meta::{TokenHash, UnixTime};

    use super::*;
    use crate::testing::{apply_command, cluster_of_version, id};

    fn mark_down(state: &mut ClusterState, node: NodeId) {
        let epoch = state.member(node).expect("a member").epoch;
        apply_command(state, 1, Command::Down { node, epoch });
    }

    #[test]
    fn a_silent_member_is_awaited_until_its_lease_has_expired_or_it_is_down() {
        let mut state = cluster_of_version(5);
        let mut revocations = Revocations::default();
        let begin = Instant::now();
        let lease = state.lease(id(2));
        assert!(!revocations.revoke(&[id(2)], &state, begin));
        assert!(!revocations.revoke(&[id(2)], &state, begin + lease));
        assert!(revocations.revoke(&[id(2)], &state, begin + 2 * lease));
        mark_down(&mut state, id(3));
        assert!(revocations.revoke(&[id(3)], &state, begin));
        assert!(revocations.contains(id(3)));
    }

    #[test]
    fn only_the_response_to_the_current_revocation_ends_a_lease() {
        let state = cluster_of_version(5);
        let mut revocations = Revocations::default();
        let now = Instant::now();
        revocations.revoke(&[id(2)], &state, now);
        let (node, earlier) = revocations.unanswered_revocation_numbers(&state)[0];
        revocations.clear();
        revocations.revoke(&[node], &state, now);
        revocations.record_release(node, earlier);
        assert!(!revocations.revoke(&[node], &state, now));
        let (_, current) = revocations.unanswered_revocation_numbers(&state)[0];
        revocations.record_release(node, current);
        assert!(revocations.revoke(&[node], &state, now));
    }

    #[test]
    fn failover_instances_lose_their_leases_with_their_parent() {
        let mut state = cluster_of_version(5);
        let failed = state.member(id(3)).expect("a member");
        let store = failed.store;
        let mut node = failed.node.clone();
        node.id = id(4);
        let follow = Command::AssignStore {
            store,
            incarnation: state.store(store).expect("a store").incarnation,
            owner: id(3),
            follower: Some(id(2)),
        };
        apply_command(&mut state, 3, follow);
        mark_down(&mut state, id(3));
        let start = Command::StartFailover {
            node: node.clone(),
            store,
            parent: id(2),
        };
        apply_command(&mut state, 2, start);
        let remove = Command::Remove { node: id(2) };
        assert_eq!(members_to_revoke(&remove, &state), [id(2), id(4)]);
        node.id = id(5);
        let replace = Command::Replace {
            node,
            token: TokenHash([0; 32]),
            now: UnixTime(0),
            replaced: id(2),
        };
        assert_eq!(members_to_revoke(&replace, &state), [id(4)]);
    }
}
