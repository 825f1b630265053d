//! Counts the copies of session stores that remain after the removal of a leaving node.

use crate::{ClusterState, MemberStatus, NodeId, StoreId};

impl ClusterState {
    /// Returns whether a node is leaving, and the remaining nodes have enough copies of all its data.
    pub fn may_complete_removal(&self, node: NodeId) -> bool {
        self.is_leaving(node)
            && self
                .stores()
                .all(|(id, _)| self.current_and_needed_copy_counts(id, node).is_none())
    }

    /// Returns the current and the needed number of copies of a store on the remaining nodes. Returns `None` if these
    /// nodes have enough copies, or if the `leaving` node has no copy of the store.
    pub fn current_and_needed_copy_counts(
        &self,
        id: StoreId,
        leaving: NodeId,
    ) -> Option<(usize, usize)> {
        let store = self.store(id)?;
        let owner = self.member(store.owner).ok()?.node.id;
        let machine = self.failover_parent(owner).unwrap_or(owner);
        let is_current = |node: NodeId| node == machine || store.followers.contains(&node);
        let is_own = self.member(leaving).is_ok_and(|member| member.store == id);
        if !is_own && !is_current(leaving) && store.outdated_on(leaving).is_none() {
            return None;
        }
        let remaining: Vec<_> = self
            .nodes()
            .filter(|member| member.node.id != leaving && !self.is_leaving(member.node.id))
            .collect();
        // The last copy must stay, even if all nodes are leaving.
        let needed = usize::from(store.wanted_copies?).min(remaining.len().max(1));
        let holders = remaining
            .into_iter()
            .filter(|member| is_current(member.node.id) && member.status != MemberStatus::Down);
        let current = holders.count();
        (current < needed).then_some((current, needed))
    }
}
