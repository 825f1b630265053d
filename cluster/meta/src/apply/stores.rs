//! Rules for session stores: owners, failover, topic filters and persistent sessions.

use crate::apply::transition::Transition;
use crate::changes::Change;
use crate::ids::{ClientHash, Generation, Incarnation, NodeId, StoreId, UnixTime};
use crate::refusal::Refusal;
use crate::state::members::{MemberStatus, NodeInfo, RaftRole};
use crate::state::routes::Interest;
use crate::state::session_table::PersistentSession;
use crate::state::stores::{RetainedState, SessionStore};

impl Transition<'_> {
    pub fn assign_store(
        &mut self,
        id: StoreId,
        incarnation: Incarnation,
        owner: NodeId,
        follower: Option<NodeId>,
    ) -> Result<(), Refusal> {
        // The new owner must be up, unless it is the member that the store was created for: after a failover, this
        // member gets its store back first and comes up afterwards.
        let member = self.state.member(owner)?;
        let is_there = member.status != MemberStatus::Down || member.store == id;
        if !is_there || follower == Some(owner) {
            return Err(Refusal::WrongStatus);
        }
        if let Some(follower) = follower {
            self.state.member(follower)?;
        }
        let index = self.state.last_applied;
        let store = self.state.stores.get_mut(id)?;
        if store.incarnation != incarnation {
            return Err(Refusal::NotOwner);
        }
        if store.owner != owner {
            self.made
                .extend(Change::record_owner_stopped_serving(id, store));
            store.owner = owner;
            store.begin_incarnation(Incarnation(index));
        }
        store.set_followers(Vec::from_iter(follower));
        self.made.push(Change::StoreAssigned { store: id });
        Ok(())
    }

    /// Adds a failover instance, which serves the store of a down node from the follower's replica.
    pub fn start_failover(
        &mut self,
        node: NodeInfo,
        id: StoreId,
        parent: NodeId,
    ) -> Result<(), Refusal> {
        self.check_version(&node)?;
        let owner = node.id;
        let own = self.state.member(parent)?.store;
        let before = self.state.stores.get_mut(id)?.owner;
        if before == owner {
            return Ok(()); // The follower missed the response and repeats its request.
        }
        match self.state.member(owner) {
            Err(Refusal::NotAMember) => {}
            Err(refusal) => return Err(refusal),
            Ok(_) => return Err(Refusal::WrongStatus), // This node has a store of its own.
        }
        // If the store's owner was removed, the store was assigned to its follower. The follower already serves a store
        // of its own, so it needs a failover instance for the additional one.
        let is_owner_removed = before == parent && id != own;
        if !is_owner_removed && !self.state.is_failover_pending(before, parent) {
            let store = self.unserved_store(id)?;
            if !store.followers.contains(&parent) && !store.is_promoted(parent) {
                return Err(Refusal::NotOwner);
            }
        }
        self.move_store(id, owner, parent)?;
        let parents = &mut self.state.members.failover_parents;
        parents.insert(owner, parent);
        self.add_member(node, id, RaftRole::Learner);
        self.made.push(Change::StoreAssigned { store: id });
        Ok(())
    }

    pub fn fail_back(&mut self, from: NodeId, id: StoreId) -> Result<(), Refusal> {
        let owner = self.state.preferred_owner(id).map(|owner| owner.node.id);
        let is_over = owner.is_none() && self.state.session_count(id) == 0;
        let parent = self.state.failover_parent(from);
        let parent = parent.filter(|_| self.state.has_replica_sets());
        let store = self.state.stores.owned_by(from, id)?;
        match owner {
            // The preferred owner must be a follower of the store. Otherwise, it may lack changes that were already
            // acknowledged to clients.
            Some(owner) if store.followers.contains(&owner) => {
                // The removal of the instance assigns the store to its first follower.
                store.followers.sort_by_key(|follower| *follower != owner);
                if let Some(parent) = parent.filter(|parent| *parent != owner) {
                    store.add_outdated(parent, UnixTime(0));
                }
            }
            // The preferred owner was removed and no session is left, so no other node needs to take over the store.
            None if is_over => (store.followers, store.outdated) = Default::default(),
            _ => return Err(Refusal::NotOwner),
        }
        self.remove(from)
    }

    pub fn set_retained_state(
        &mut self,
        from: NodeId,
        id: StoreId,
        state: RetainedState,
    ) -> Result<(), Refusal> {
        let store = match state {
            // `Stale` means that the store was unavailable for so long that it may have missed deletions of retained
            // messages. Its owner is down in that case, so the proposer doesn't have to own the store.
            RetainedState::Stale => self.unserved_store(id)?,
            RetainedState::Loading | RetainedState::Ready => {
                self.state.stores.owned_by(from, id)?
            }
        };
        // Ignore a change from `Stale` to `Loading`. A store that may have missed deletions of retained messages keeps
        // that mark until its owner has copied all retained messages from other nodes and sets `Ready`.
        let unchanged = store.retained == state;
        if unchanged || (store.retained, state) == (RetainedState::Stale, RetainedState::Loading) {
            return Ok(());
        }
        store.retained = state;
        self.made.push(Change::Retained { store: id, state });
        Ok(())
    }

    pub fn set_route(
        &mut self,
        from: NodeId,
        id: StoreId,
        filter: Box<str>,
        interest: Interest,
    ) -> Result<(), Refusal> {
        let store = self.state.stores.owned_by(from, id)?;
        let before = store.set_interest(&filter, interest);
        if before != interest {
            self.made.push(Change::Route {
                store: id,
                filter,
                before,
                interest,
            });
        }
        Ok(())
    }

    pub fn begin_session(
        &mut self,
        from: NodeId,
        client: ClientHash,
        store: StoreId,
    ) -> Result<(), Refusal> {
        self.state.stores.owned_by(from, store)?;
        let generation = Generation(self.state.last_applied);
        let session = PersistentSession { store, generation };
        self.state.sessions.begin(client, session)?;
        self.made.push(Change::SessionBegan { client, session });
        Ok(())
    }

    pub fn end_session(
        &mut self,
        client: ClientHash,
        generation: Generation,
    ) -> Result<(), Refusal> {
        let store = self.state.sessions.end(client, generation)?;
        if !self.is_served(store) {
            self.state.sessions.ended.insert((store, client), ());
        }
        let session = PersistentSession { store, generation };
        self.made.push(Change::SessionEnded { client, session });
        Ok(())
    }

    /// Returns whether the owner of a session store accepts clients.
    pub fn is_served(&self, store: StoreId) -> bool {
        let owner = self.state.store(store).map(|store| store.owner);
        let owner = owner.and_then(|owner| self.state.member(owner).ok());
        debug_assert!(owner.is_some(), "a session has no store with an owner");
        owner.is_some_and(|owner| owner.status == MemberStatus::Ready)
    }

    /// Returns a session store if its owner is down.
    fn unserved_store(&mut self, store: StoreId) -> Result<&mut SessionStore, Refusal> {
        let store = self.state.stores.get_mut(store)?;
        match self.state.members.get(store.owner) {
            Ok(owner) if owner.status != MemberStatus::Down => Err(Refusal::WrongStatus),
            _ => Ok(store),
        }
    }
}
