//! Counts the copies that session stores need, and those that remain after the removal of a node.

use crate::{ClusterState, MemberStatus, NodeId, SessionStore, StoreId};

impl ClusterState {
    /// Returns the number of disks on which a change must be before it is acknowledged, unless the operator has set
    /// another. A cluster of two nodes would stop whenever one of them does if it needed both.
    pub fn default_min_copies(&self) -> usize {
        if self.nodes().count() >= 3 { 2 } else { 1 }
    }

    /// Returns a store with sessions that would continue from an outdated replica if the machine of `lost` were removed.
    pub fn store_left_outdated_by(&self, lost: NodeId) -> Option<&SessionStore> {
        let (_, store) = self.stores().find(|(id, store)| {
            let machine = self.machine_of(store.owner);
            machine == lost
                && store.followers.iter().all(|node| *node == lost)
                && store.outdated.iter().any(|replica| replica.node != lost)
                && self.session_count(*id) > 0
        })?;
        Some(store)
    }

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
        let machine = self.machine_of(owner);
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
