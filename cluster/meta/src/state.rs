//! Replicated state: the result of applying all entries of the metadata log.

pub(crate) mod access;
mod copies;
mod filter_table;
pub(crate) mod frozen;
pub(crate) mod invariants;
pub(crate) mod members;
pub(crate) mod routes;
pub(crate) mod session_table;
pub(crate) mod sessions;
pub(crate) mod stores;
mod table;
pub(crate) mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dunlin_entries::Versioned;

use crate::ids::{ClientHash, ClusterIdentity, Epoch, NodeId, StoreId, TokenHash, UnixTime};
use crate::refusal::Refusal;
use crate::state::access::Access;
use crate::state::members::{Member, MemberStatus, Members};
use crate::state::session_table::{PersistentSession, SessionTable};
use crate::state::sessions::Sessions;
use crate::state::stores::{SessionStore, Stores};
use crate::state::tokens::Tokens;

/// Default number of members that vote in Raft.
pub(crate) const DEFAULT_VOTERS: u16 = 3;
/// Default number of voters in clusters that have at least this many nodes.
const LARGE_CLUSTER_VOTERS: u16 = 5;
/// First cluster version in which the default number of voters depends on the number of nodes.
pub(crate) const AUTOMATIC_VOTERS_VERSION: u16 = 2;

/// First cluster version with several followers per session store, outdated replicas and their placement.
const REPLICA_SETS_VERSION: u16 = 4;

/// Maximum number of stream names that a cluster remembers. At this limit, every name counts as already used.
const MAX_STREAM_NAMES: usize = 65_536;

/// Duration of the leases of a member that has announced none. Before cluster version 4, this applies to all members.
pub const DEFAULT_MEMBER_LEASE_DURATION: Duration = Duration::from_secs(10);

/// Replicated state of the cluster. Nodes that have applied the same entries have equal states,
/// whether they applied every entry or started from a [snapshot](ClusterState::snapshot).
///
/// Clones share unchanged data, so cloning is cheap. Changes cost more while a clone exists.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterState {
    /// Log index of the last applied entry.
    pub(crate) last_applied: u64,
    /// Identity of the cluster; `None` until the first log entry is applied.
    pub(crate) cluster: Option<ClusterIdentity>,
    pub(crate) version: u16,
    pub(crate) voters: u16,
    /// Whether an operator has set `voters`. Cluster version 1 doesn't record this.
    pub(crate) has_explicit_voters: bool,
    pub(crate) members: Members,
    pub(crate) stores: Stores,
    pub(crate) sessions: Sessions,
    pub(crate) tokens: Tokens,
    pub(crate) access: Access,
    /// Hashes of the names of current and earlier streams.
    pub(crate) stream_names: Arc<BTreeSet<u64>>,
}

impl ClusterState {
    /// Returns the index of the last applied entry.
    pub fn last_applied(&self) -> u64 {
        self.last_applied
    }

    /// Returns a copy for display, which has the numbers of sessions and filters, but not the sessions and filters
    /// themselves. Unlike a clone, it doesn't keep their memory when they change. Never apply entries to it.
    pub fn summary(&self) -> ClusterState {
        let mut summary = self.clone();
        summary.sessions = Sessions {
            by_client: self.sessions.by_client.counts_only(),
            ..Sessions::default()
        };
        for store in summary.stores.by_id.values_mut() {
            store.omit_filters();
        }
        summary
    }

    /// Returns the identity of the cluster, or `None` before the first log entry.
    pub fn cluster(&self) -> Option<&ClusterIdentity> {
        self.cluster.as_ref()
    }

    /// Returns the cluster version, which decides what commands the log may contain.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Returns whether the cluster version supports replica sets: several followers per session store, a list of
    /// outdated replicas, and a planned placement of replicas.
    pub(crate) fn has_replica_sets(&self) -> bool {
        self.version >= REPLICA_SETS_VERSION
    }

    /// Returns whether a stream whose name has this hash may have existed in this cluster. Clients may remember offsets
    /// of that stream, so a new stream with the name must not reuse them.
    pub fn knows_stream(&self, name: u64) -> bool {
        self.stream_names.contains(&name) || self.stream_names.len() >= MAX_STREAM_NAMES
    }

    /// Returns whether a member's copy of its own session store may lack what a failover instance has acknowledged. That
    /// lasts until the member has a current replica, or is ready with the store. Always `false` before cluster version 6.
    pub fn has_outdated_own_copy(&self, node: NodeId) -> bool {
        self.members.with_outdated_copy.contains(&node)
    }

    /// Returns whether a member is leaving, which means that it will be removed once other nodes have its data.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.members.leaving.contains(&node)
    }

    /// Returns the number of voters for a cluster of this many nodes, not counting failover instances: the number that
    /// an operator has set, or else five for five or more nodes, and three for fewer.
    pub fn wanted_voters(&self, nodes: usize) -> u16 {
        let is_default = self.voters == DEFAULT_VOTERS && !self.has_explicit_voters;
        let is_large = nodes >= usize::from(LARGE_CLUSTER_VOTERS);
        if is_default && is_large && self.version >= AUTOMATIC_VOTERS_VERSION {
            LARGE_CLUSTER_VOTERS
        } else {
            self.voters
        }
    }

    /// Returns all members, ordered by ID.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.by_id.values()
    }

    /// Returns the nodes that were removed from the cluster since an older state, even if they weren't members in it.
    pub fn removed_since<'a>(&'a self, older: &'a ClusterState) -> impl Iterator<Item = NodeId> {
        self.members
            .removed
            .difference(&older.members.removed)
            .copied()
    }

    /// Returns the number of nodes that were removed from the cluster.
    pub fn removed_count(&self) -> usize {
        self.members.removed.len()
    }

    /// Returns a member, or the reason why this ID is not a member.
    pub fn member(&self, node: NodeId) -> Result<&Member, Refusal> {
        self.members.get(node)
    }

    /// Returns whether a node is a member that is starting or ready.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.member(node)
            .is_ok_and(|member| member.status != MemberStatus::Down)
    }

    /// Returns whether a node is a member that is marked as down.
    pub fn is_down(&self, node: NodeId) -> bool {
        self.member(node)
            .is_ok_and(|member| member.status == MemberStatus::Down)
    }

    /// Returns the node on whose machine a member runs: the parent of a failover instance, otherwise the member itself.
    pub fn machine_of(&self, node: NodeId) -> NodeId {
        self.failover_parent(node).unwrap_or(node)
    }

    /// Returns the owner of a store if it is ready and has loaded the store. A node that has inherited the store of a
    /// removed node owns it, but doesn't serve it.
    pub fn ready_owner(&self, store: StoreId) -> Option<&Member> {
        let owner = self.member(self.store(store)?.owner).ok()?;
        (owner.status == MemberStatus::Ready && owner.store == store).then_some(owner)
    }

    /// Returns the longest time for which a member serves clients without contact to the leader. An announced duration
    /// stays valid when the member restarts.
    pub fn lease(&self, node: NodeId) -> Duration {
        let announced = self.members.leases_ms.get(&node).copied();
        announced.map_or(DEFAULT_MEMBER_LEASE_DURATION, Duration::from_millis)
    }

    /// Returns the node that runs this failover instance, or `None` for a regular member.
    pub fn failover_parent(&self, node: NodeId) -> Option<NodeId> {
        self.members.failover_parents.get(&node).copied()
    }

    /// Returns the members that aren't failover instances.
    pub fn nodes(&self) -> impl Iterator<Item = &Member> {
        self.members()
            .filter(|member| self.failover_parent(member.node.id).is_none())
    }

    /// Returns the member that a session store was created for, or the node that replaced this member. Another node may
    /// serve the store at the moment. `None` if the member was removed and not replaced.
    pub fn preferred_owner(&self, store: StoreId) -> Option<&Member> {
        self.members.preferred_owner(store)
    }

    /// Returns all session stores, ordered by ID.
    pub fn stores(&self) -> impl Iterator<Item = (StoreId, &SessionStore)> {
        self.stores.by_id.iter().map(|(id, store)| (*id, store))
    }

    /// Returns a session store, or `None` if it doesn't exist or was removed.
    pub fn store(&self, store: StoreId) -> Option<&SessionStore> {
        self.stores.by_id.get(&store)
    }

    /// Returns whether a session store has existed and was removed. Its ID is never used again.
    pub fn is_store_removed(&self, store: StoreId) -> bool {
        store.get() <= self.stores.last_id && self.store(store).is_none()
    }

    /// Returns the persistent session of a client.
    pub fn session(&self, client: ClientHash) -> Option<PersistentSession> {
        self.sessions.by_client.get(client)
    }

    /// Returns the hashes of the [durable topic filters](crate::Command::DurableFilters) of a queue or stream.
    pub fn durable_filters(&self, client: ClientHash) -> &[u64] {
        let filters = self.sessions.durable_filters.get(&client);
        filters.map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns all persistent sessions.
    pub fn sessions(&self) -> impl Iterator<Item = (ClientHash, PersistentSession)> {
        self.sessions.by_client.iter()
    }

    /// Returns the number of persistent sessions in a session store.
    pub fn session_count(&self, store: StoreId) -> usize {
        self.sessions.by_client.count_in(store)
    }

    /// Returns all persistent sessions as a table that is cheap to clone.
    pub fn session_table(&self) -> &SessionTable {
        &self.sessions.by_client
    }

    /// Returns the clients whose persistent sessions in this store ended while no node accepted clients for it. The
    /// store may still contain these sessions.
    pub fn ended_sessions(&self, store: StoreId) -> impl Iterator<Item = ClientHash> {
        let ended = self.sessions.ended.iter().map(|(key, ())| *key);
        ended.filter_map(move |(at, client)| (at == store).then_some(client))
    }

    /// Returns the hashes of all join tokens that were not revoked, with their expiry. Some may have expired.
    pub fn tokens(&self) -> impl Iterator<Item = (TokenHash, UnixTime)> {
        self.tokens
            .0
            .iter()
            .map(|(token, expires)| (*token, *expires))
    }

    /// Returns when a join token expires, or `None` if the token is unknown, revoked or already deleted after its
    /// expiry.
    pub fn token_expiry(&self, token: TokenHash) -> Option<UnixTime> {
        self.tokens.0.get(&token).copied()
    }

    /// Returns the entries of the catalog, or `None` if the cluster never had any.
    pub fn access(&self) -> Option<&Versioned> {
        Some(&self.access.document).filter(|document| document.version > 0)
    }

    /// Returns whether a change of the catalog still lacks its last part.
    pub fn has_staged_edit(&self) -> bool {
        self.access.staged.is_some()
    }

    /// Returns a hash of the topic filters that all session stores subscribe to. Nodes that have applied the log up to
    /// the same index must have the same hash. A difference points to a bug or to faulty memory.
    pub fn routes_hash(&self) -> u64 {
        let parts = self.stores.by_id.iter().flat_map(|(id, store)| {
            [
                u64::from(id.get()),
                store.clean_routes.hash(),
                store.persistent_routes.hash(),
            ]
        });
        parts.fold(0, |hash: u64, part| {
            let mixed = (hash ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            mixed.rotate_left(32)
        })
    }

    /// Returns whether `node` is a failover instance that `parent` has started and that was never up. In this case,
    /// `parent` still has the replica of the session store.
    pub fn is_failover_pending(&self, node: NodeId, parent: NodeId) -> bool {
        let member = self.member(node);
        self.failover_parent(node) == Some(parent)
            && member.is_ok_and(|member| member.epoch == Epoch::default())
    }
}
