//! Rules for nodes: joining, epochs and removal.

use crate::apply::transition::Transition;
use crate::changes::Change;
use crate::ids::{Epoch, Incarnation, NodeId, StoreId, TokenHash, UnixTime};
use crate::refusal::Refusal;
use crate::state::ClusterState;
use crate::state::invariants;
use crate::state::members::{MemberStatus, NodeInfo, RaftRole};

impl Transition<'_> {
    pub fn join(&mut self, node: NodeInfo, token: TokenHash, now: UnixTime) -> Result<(), Refusal> {
        if self.state.members.contains(node.id) {
            return Ok(()); // The node missed the response and repeats its request.
        }
        self.state.tokens.check(token, now)?;
        self.check_version(&node)?;
        self.admit(node, RaftRole::Learner)
    }

    pub fn replace(
        &mut self,
        node: NodeInfo,
        token: TokenHash,
        now: UnixTime,
        replaced: NodeId,
    ) -> Result<(), Refusal> {
        let members = &self.state.members;
        if members.contains(node.id) {
            return Ok(());
        }
        self.state.tokens.check(token, now)?;
        self.check_version(&node)?;
        let member = members.get(replaced)?;
        if member.status != MemberStatus::Down {
            return Err(Refusal::WrongStatus);
        }
        let store = member.store;
        let has_replica = self.state.store(store).is_some_and(|store| {
            store.owner != replaced || !store.followers.is_empty() || !store.outdated.is_empty()
        });
        if has_replica && !members.removed.contains(&node.id) {
            self.add_member(node, store, RaftRole::Learner);
        } else {
            self.admit(node, RaftRole::Learner)?;
        }
        self.remove(replaced)
    }

    /// Adds a node to the cluster, with a new session store.
    pub fn admit(&mut self, node: NodeInfo, role: RaftRole) -> Result<(), Refusal> {
        if self.state.members.removed.contains(&node.id) {
            return Err(Refusal::Removed);
        }
        let store = self.state.stores.create(node.id)?;
        self.add_member(node, store, role);
        Ok(())
    }

    pub fn add_member(&mut self, node: NodeInfo, store: StoreId, role: RaftRole) {
        self.made.push(Change::Joined {
            node: node.id,
            store,
        });
        self.state.members.add(node, store, role);
    }

    pub fn up(&mut self, node: NodeInfo, previous: Epoch, process: u64) -> Result<(), Refusal> {
        let (id, epoch) = (node.id, Epoch(self.state.last_applied));
        let member = self.state.member(id)?;
        let (newest, store) = (member.epoch, self.state.store(member.store));
        if newest != previous {
            return Err(Refusal::EpochEnded { newest });
        }
        // During a failover, another node serves this member's session store. The member may come up only after it has
        // got back the store, with the changes that clients have made since.
        if store.is_some_and(|store| store.owner != id) {
            return Err(Refusal::NotOwner);
        }
        self.check_version(&node)?;
        self.end_epoch(id)?;
        let member = self.state.members.get_mut(id)?;
        let own = member.store;
        debug_assert!(epoch > member.epoch, "the epoch of a member did not grow");
        member.node = node;
        member.epoch = epoch;
        member.process = process;
        member.status = MemberStatus::Starting;
        member.sequence = 0;
        let stores = self.state.stores.by_id.values_mut();
        for store in stores.filter(|store| store.owner == id) {
            store.begin_incarnation(Incarnation(epoch.0));
        }
        // The store's owner is back and has all acknowledged changes, so cancel any plan to serve the store from an
        // outdated replica.
        if let Ok(store) = self.state.stores.get_mut(own) {
            store.set_promoted_replica(None);
        }
        self.made.push(Change::Up { node: id, epoch });
        Ok(())
    }

    pub fn ready(&mut self, node: NodeId) -> Result<(), Refusal> {
        let member = self.state.members.get_mut(node)?;
        if member.status != MemberStatus::Ready {
            member.status = MemberStatus::Ready;
            self.made.push(Change::Ready { node });
        }
        Ok(())
    }

    pub fn down(&mut self, node: NodeId, epoch: Epoch) -> Result<(), Refusal> {
        self.state.members.in_epoch(node, epoch)?;
        self.end_epoch(node)
    }

    pub fn expire(&mut self, node: NodeId, epoch: Epoch, lease_ms: u64) -> Result<(), Refusal> {
        if self.state.lease(node).as_millis() > lease_ms.into() {
            return Err(Refusal::WrongStatus);
        }
        self.down(node, epoch)
    }

    pub fn remove(&mut self, node: NodeId) -> Result<(), Refusal> {
        self.end_epoch(node)?;
        self.state.members.remove(node);
        self.reassign_stores(node);
        self.made.push(Change::Removed { node });
        // Failover instances that the removed node has started are its child processes, so they end with it and are
        // removed, too.
        let instances = self.state.members.failover_instances(node);
        instances
            .into_iter()
            .try_for_each(|instance| self.remove(instance))
    }

    pub fn raise_version(&mut self, version: u16) -> Result<(), Refusal> {
        let mut members = self.state.members.by_id.values();
        if let Some(member) = members.find(|it| !it.node.versions.contains(version)) {
            let by = member.node.id;
            return Err(Refusal::UnsupportedVersion { by, version });
        }
        self.force_version(version);
        Ok(())
    }

    pub fn force_version(&mut self, version: u16) {
        if version > self.state.version {
            self.state.version = version;
            self.made.push(Change::Version { version });
        }
    }

    pub fn check_version(&self, node: &NodeInfo) -> Result<(), Refusal> {
        let version = self.state.version;
        if node.versions.contains(version) {
            Ok(())
        } else {
            let by = node.id;
            Err(Refusal::UnsupportedVersion { by, version })
        }
    }

    /// Marks a member as down if it is up. This ends its epoch, and the clean sessions in the session stores that it
    /// owns.
    fn end_epoch(&mut self, node: NodeId) -> Result<(), Refusal> {
        let ClusterState {
            members,
            stores,
            sessions,
            ..
        } = &mut *self.state;
        let member = members.get_mut(node)?;
        if member.status == MemberStatus::Down {
            return Ok(());
        }
        let before = std::mem::replace(&mut member.status, MemberStatus::Down);
        let epoch = member.epoch;
        self.made.push(Change::Down { node, epoch });
        let is_owned = |store: &StoreId| stores.by_id.get(store).is_some_and(|it| it.owner == node);
        if before == MemberStatus::Ready {
            sessions.ended.retain(|(store, _), ()| !is_owned(store));
        }
        sessions.mark_duplicate_sessions_as_ended(is_owned);
        for (id, store) in &mut stores.by_id {
            if store.owner == node {
                self.made
                    .extend(Change::record_owner_stopped_serving(*id, store));
            }
        }
        Ok(())
    }

    /// Assigns the session stores of a removed node to a node that has the data: the first follower of the store, or
    /// the node with the newest outdated replica, or else the member that the store was created for. Removes other
    /// stores, together with their sessions.
    fn reassign_stores(&mut self, node: NodeId) {
        let incarnation = Incarnation(self.state.last_applied);
        let ClusterState {
            members,
            stores,
            sessions,
            ..
        } = &mut *self.state;
        let lost = stores.by_id.extract_if(.., |id, store| {
            store.forget_copy(node);
            store.placement.retain(|placed| *placed != node);
            if store.owner != node {
                return false;
            }
            let preferred = members.preferred_owner(*id).map(|owner| owner.node.id);
            let follower = store.followers.first().copied();
            let outdated = store.outdated.first().map(|replica| replica.node);
            let successor = follower.or(outdated).or(preferred);
            if let Some(successor) = successor {
                store.set_promoted_replica(Some(successor));
                // If the store's new owner has a current replica, or is the node that the store was created for, it
                // takes the store directly, and its copy no longer counts as a replica. Any other node must first start
                // a failover instance, so its outdated replica stays listed as promoted until then.
                if follower.is_some() || Some(successor) == preferred {
                    store.forget_copy(successor);
                }
                store.owner = successor;
                store.begin_incarnation(incarnation);
                self.made.push(Change::StoreAssigned { store: *id });
            }
            successor.is_none()
        });
        let lost: Vec<_> = lost.collect();
        if lost.is_empty() {
            return;
        }
        sessions.remove_stores(|store| stores.by_id.contains_key(store));
        debug_assert_eq!(invariants::check_sessions(self.state), Ok(()));
        self.made
            .extend(lost.into_iter().map(|(store, lost)| Change::StoreRemoved {
                store,
                routes: lost.persistent_routes,
            }));
    }
}
