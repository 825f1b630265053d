//! Rules for the replicas of session stores: followers, their placement, and outdated replicas.

use crate::apply::transition::Transition;
use crate::changes::Change;
use crate::ids::{Incarnation, NodeId, StoreId, UnixTime};
use crate::refusal::Refusal;
use crate::state::ClusterState;

/// First cluster version that records whose copy of its own session store is outdated.
const OUTDATED_OWN_COPIES_VERSION: u16 = 6;

impl Transition<'_> {
    pub fn set_followers(
        &mut self,
        from: NodeId,
        (id, incarnation): (StoreId, Incarnation),
        followers: Vec<NodeId>,
        are_enough: bool,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        self.check_distinct_members(&followers)?;
        let preferred = self.state.preferred_owner(id).map(|owner| owner.node.id);
        let store = self.state.stores.owned_by(from, id)?;
        if store.incarnation != incarnation || followers.contains(&from) {
            return Err(Refusal::NotOwner);
        }
        for previous in store.followers.clone().into_iter().rev() {
            store.add_outdated(previous, now);
        }
        store.set_followers(followers);
        if are_enough {
            let is_useful = |node| Some(node) == preferred || store.placement.contains(&node);
            store.outdated.retain(|replica| is_useful(replica.node));
        }
        self.made.push(Change::StoreAssigned { store: id });
        Ok(())
    }

    pub fn place_replicas(&mut self, id: StoreId, nodes: Vec<NodeId>) -> Result<(), Refusal> {
        self.check_distinct_members(&nodes)?;
        self.state.stores.get_mut(id)?.placement = nodes;
        Ok(())
    }

    pub fn promote(&mut self, id: StoreId, node: NodeId) -> Result<(), Refusal> {
        let state = &*self.state;
        let store = state.store(id).ok_or(Refusal::NotOwner)?;
        let is_up = |node: &NodeId| state.is_up(*node);
        let is_preferred = state
            .preferred_owner(id)
            .is_some_and(|it| it.node.id == node);
        if store.outdated_on(node).is_none() {
            return Err(Refusal::NotOwner);
        }
        if is_up(&store.owner) || store.followers.iter().any(is_up) {
            return Err(Refusal::WrongStatus);
        }
        self.state
            .stores
            .get_mut(id)?
            .set_promoted_replica(Some(node));
        if is_preferred {
            self.move_store(id, node, node)?;
        }
        self.made.push(Change::StoreAssigned { store: id });
        Ok(())
    }

    /// Assigns a store back to the node that it was created for, if the failover instance that served the store is down
    /// together with the node that ran the instance, and the original node has the only current replica. This happens
    /// without a command for the store: the original node can't propose one while it waits for its store, and all other
    /// nodes may be down.
    pub fn reassign_unserved_stores_to_original_nodes(&mut self) -> Result<(), Refusal> {
        let state = &*self.state;
        let stranded = state.stores().filter_map(|(id, store)| {
            let is_lost =
                state.is_down(state.failover_parent(store.owner)?) && state.is_down(store.owner);
            let returning = state.preferred_owner(id)?.node.id;
            (is_lost && store.followers == [returning] && state.has_replica_sets())
                .then_some((id, returning))
        });
        for (store, node) in stranded.collect::<Vec<_>>() {
            self.move_store(store, node, node)?;
            self.made.push(Change::StoreAssigned { store });
        }
        Ok(())
    }

    /// Makes a node the owner of a session store, which it serves from the copy on the disk of the member `holder`. If
    /// the previous owner is a failover instance, removes it from the cluster.
    pub fn move_store(&mut self, id: StoreId, to: NodeId, holder: NodeId) -> Result<(), Refusal> {
        let incarnation = Incarnation(self.state.last_applied);
        let has_replica_sets = self.state.has_replica_sets();
        let before = self.state.stores.get_mut(id)?.owner;
        let parent = self.state.failover_parent(before);
        let store = self.state.stores.get_mut(id)?;
        // End the store's clean sessions, and mark its retained messages as incomplete.
        self.made
            .extend(Change::record_owner_stopped_serving(id, store));
        store.owner = to;
        store.begin_incarnation(incarnation);
        if has_replica_sets {
            // The history of the store continues from the promoted copy, so no other copy is current any more.
            let diverged = store.is_promoted(holder).then(|| store.followers.clone());
            for node in diverged
                .into_iter()
                .flatten()
                .chain([parent.unwrap_or(before)])
            {
                store.add_outdated(node, UnixTime(0));
            }
            store.set_promoted_replica(None);
            store.forget_copy(holder);
        } else {
            store.followers.clear();
        }
        parent.map_or(Ok(()), |_| self.remove(before))
    }

    /// Records for which members the changes of this entry have made the copy of their own session store outdated, or
    /// current again. A member that gets a snapshot instead of the entries couldn't tell that it has missed a failover.
    pub fn track_outdated_own_copies(&mut self) {
        if self.state.version < OUTDATED_OWN_COPIES_VERSION {
            return;
        }
        for change in &self.made {
            match *change {
                // `Up` proves nothing, because a process can propose it before it learns of the failover.
                Change::Ready { node } => {
                    self.state.members.with_outdated_copy.remove(&node);
                }
                Change::StoreAssigned { store } => self.state.update_own_copy(store),
                // A failover can be under way when the cluster reaches the version.
                Change::Version { .. } => {
                    for store in Vec::from_iter(self.state.stores.by_id.keys().copied()) {
                        self.state.update_own_copy(store);
                    }
                }
                _ => {}
            }
        }
    }

    fn check_distinct_members(&self, nodes: &[NodeId]) -> Result<(), Refusal> {
        for (place, node) in nodes.iter().enumerate() {
            self.state.member(*node)?;
            if nodes[..place].contains(node) {
                return Err(Refusal::WrongStatus);
            }
        }
        Ok(())
    }
}

impl ClusterState {
    /// Records whether the preferred owner of a session store has a current copy, if another node serves the store.
    fn update_own_copy(&mut self, id: StoreId) {
        let (Some(store), Some(member)) = (self.store(id), self.preferred_owner(id)) else {
            return;
        };
        let node = member.node.id;
        if store.followers.contains(&node) {
            self.members.with_outdated_copy.remove(&node);
        } else if store.owner != node {
            self.members.with_outdated_copy.insert(node);
        }
    }
}
