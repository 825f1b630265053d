//! Encoding of a cluster state as a sequence of chunks. They replace old entries of the metadata log, on disk and for
//! nodes that have missed these entries.

mod encoder;

use std::sync::Arc;

use crate::ids::{ClientHash, ClusterIdentity, Incarnation, NodeId, StoreId, TokenHash, UnixTime};
use crate::route_name::RouteName;
use crate::state::ClusterState;
use crate::state::access::StagedEdit;
use crate::state::invariants;
use crate::state::members::{Member, MemberStatus};
use crate::state::routes::Interest;
use crate::state::session_table::PersistentSession;
use crate::state::stores::{OutdatedReplica, RetainedState, SessionStore};
use crate::wire::{DecodeError, Reader, wire_enum, wire_struct};

/// First byte of each chunk of a snapshot. The chunk number follows, counting from 0, and then the items.
const FORMAT: u8 = 1;

/// Number of [`Item::Route`] in the encoding.
const ROUTE_ITEM: u8 = 6;

/// Item of a snapshot. [`ClusterState::snapshot`] defines their order.
enum Item {
    Head {
        index: u64,
        cluster: ClusterIdentity,
        version: u16,
        voters: u16,
        last_store_id: u16,
    },
    Member {
        member: Member,
    },
    Removed {
        node: NodeId,
    },
    Token {
        token: TokenHash,
        expires: UnixTime,
    },
    /// Session store. The topic filters that its sessions subscribe to follow as [`Item::Route`].
    Store {
        store: StoreId,
        owner: NodeId,
        follower: Option<NodeId>,
        incarnation: Incarnation,
        retained: RetainedState,
    },
    /// All replicas of a session store. [`Item::Store`] has room for only one follower, so this item is added if the
    /// store has several followers, outdated replicas or a planned placement of replicas.
    Replicas {
        store: StoreId,
        followers: Vec<NodeId>,
        outdated: Vec<OutdatedReplica>,
        placement: Vec<NodeId>,
    },
    /// Interest of a session store in a topic filter, for either clean or persistent sessions.
    Route {
        store: StoreId,
        filter: Box<str>,
        interest: Interest,
    },
    /// Like [`Item::Route`], for only the messages of one partition.
    PartitionRoute {
        store: StoreId,
        partition: Box<str>,
        filter: Box<str>,
        interest: Interest,
    },
    Session {
        client: ClientHash,
        session: PersistentSession,
    },
    /// Hashes of the durable topic filters of a queue or stream.
    DurableFilters {
        client: ClientHash,
        filters: Vec<u64>,
    },
    End,
    Failover {
        node: NodeId,
        parent: NodeId,
    },
    Ended {
        store: StoreId,
        client: ClientHash,
    },
    /// Copy of a session in a store that doesn't own the session.
    Copy {
        store: StoreId,
        client: ClientHash,
    },
    /// Duration of the leases that a member has announced.
    Lease {
        node: NodeId,
        lease_ms: u64,
    },
    /// Member that is going to be removed.
    Leaving {
        node: NodeId,
    },
    /// Member whose copy of its own session store is outdated.
    OutdatedOwnCopy {
        node: NodeId,
    },
    /// Configured number of copies of a session store.
    WantedCopies {
        store: StoreId,
        count: u16,
    },
    /// Hash of the name of a current or earlier stream.
    StreamName {
        name: u64,
    },
    /// Marks the number of voters in [`Item::Head`] as set by an operator.
    ExplicitVoters,
    /// Version of the managed users and access rules. Their entries follow as [`Item::AccessEntry`].
    Access {
        version: u64,
        importer: Option<NodeId>,
    },
    AccessEntry {
        key: String,
        value: String,
    },
    /// Entry of a change of the managed users and access rules that `node` has not completed yet.
    StagedAccessEntry {
        node: NodeId,
        key: String,
        value: String,
    },
}

wire_enum! {
    Item {
        1 Head { index cluster version voters last_store_id }
        2 Member { member }
        3 Removed { node }
        4 Token { token expires }
        5 Store { store owner follower incarnation retained }
        6 Route { store filter interest }
        7 Session { client session }
        8 End {}
        9 Failover { node parent }
        10 Ended { store client }
        40 ExplicitVoters {} since 2
        41 Access { version importer } since 3
        42 AccessEntry { key value } since 3
        43 Replicas { store followers outdated placement } since 4
        44 StagedAccessEntry { node key value } since 4
        50 Copy { store client } since 4
        55 Lease { node lease_ms } since 4
        60 Leaving { node } since 5
        61 WantedCopies { store count } since 5
        68 StreamName { name } since 5
        69 PartitionRoute { store partition filter interest } since 5
        70 OutdatedOwnCopy { node } since 6
        71 DurableFilters { client filters } since 6
    }
    MemberStatus { 0 Down {} 1 Starting {} 2 Ready {} }
}

wire_struct! {
    Member { node store role epoch process status sequence digests }
    PersistentSession { store generation }
    OutdatedReplica { node since is_promoted }
}

/// Decodes a [snapshot](ClusterState::snapshot) chunk by chunk.
#[derive(Debug, Default)]
pub struct SnapshotDecoder {
    state: ClusterState,
    /// Entries of the catalog in the current chunk, which are faster to add together.
    access_entries: Vec<(String, String)>,
    chunks: u64,
    complete: bool,
}

impl SnapshotDecoder {
    /// Returns whether `chunk` is the next one of the snapshot. Chunks can be missing if a connection between nodes was
    /// lost. Also returns `true` for chunks of an unknown format, which [`add`](Self::add) refuses.
    pub fn is_next(&self, chunk: &[u8]) -> bool {
        let mut input = Reader(chunk);
        input.byte() != Ok(FORMAT) || input.read() == Ok(self.chunks)
    }

    /// Decodes the next chunk. After an error, start again with a new decoder and the first chunk.
    pub fn add(&mut self, chunk: &[u8]) -> Result<(), DecodeError> {
        let mut input = Reader(chunk);
        if input.byte()? != FORMAT {
            return Err(DecodeError("unsupported snapshot format"));
        }
        if input.read::<u64>()? != self.chunks {
            return Err(DecodeError("snapshot chunks are out of order"));
        }
        self.chunks += 1;
        while !input.is_empty() {
            if self.complete {
                return Err(DecodeError("unexpected data after the end of a snapshot"));
            }
            // An `Item` would need an allocation for each of millions of filters.
            if let Some(fields) = input.0.strip_prefix(&[ROUTE_ITEM]) {
                input = Reader(fields);
                let store = input.read()?;
                let filter = input.text()?;
                self.add_route(store, filter, input.read()?)?;
            } else {
                self.add_item(input.read()?)?;
            }
        }
        let entries = &mut self.state.access.document.entries;
        entries.extend(self.access_entries.drain(..));
        Ok(())
    }

    /// Returns the decoded cluster state. Call it after the last chunk.
    pub fn finish(mut self) -> Result<ClusterState, DecodeError> {
        if !self.complete || self.state.cluster.is_none() {
            return Err(DecodeError("snapshot is incomplete"));
        }
        for store in self.state.stores.by_id.values_mut() {
            store.count_filters();
        }
        // A node must be able to start with every snapshot that it has stored, so release builds accept a state that
        // violates an invariant. In debug builds, the next log entry would fail at the assertion.
        if cfg!(debug_assertions) {
            invariants::check(&self.state).map_err(DecodeError)?;
            invariants::check_sessions(&self.state).map_err(DecodeError)?;
        }
        Ok(self.state)
    }

    fn add_route(
        &mut self,
        store: StoreId,
        name: &str,
        interest: Interest,
    ) -> Result<(), DecodeError> {
        let store = self.state.stores.by_id.get_mut(&store);
        let store = store.ok_or(DecodeError("route without a store"))?;
        if let Some(qos) = interest.clean {
            store.clean_routes.append(name, qos);
        }
        if let Some(qos) = interest.persistent {
            store.persistent_routes.append(name, qos);
        }
        Ok(())
    }

    fn add_item(&mut self, item: Item) -> Result<(), DecodeError> {
        let state = &mut self.state;
        match item {
            Item::Head {
                index,
                cluster,
                version,
                voters,
                last_store_id,
            } => {
                state.last_applied = index;
                state.cluster = Some(cluster);
                state.version = version;
                state.voters = voters;
                state.stores.last_id = last_store_id;
            }
            Item::Member { member } => {
                state.members.by_id.insert(member.node.id, member);
            }
            Item::Removed { node } => {
                state.members.removed.insert(node);
            }
            Item::Token { token, expires } => {
                state.tokens.0.insert(token, expires);
            }
            Item::Store {
                store,
                owner,
                follower,
                incarnation,
                retained,
            } => {
                let store = state
                    .stores
                    .by_id
                    .entry(store)
                    .or_insert(SessionStore::new(owner));
                store.followers = Vec::from_iter(follower);
                store.incarnation = incarnation;
                store.retained = retained;
            }
            Item::Route {
                store,
                filter,
                interest,
            } => self.add_route(store, &filter, interest)?,
            Item::Replicas {
                store,
                followers,
                outdated,
                placement,
            } => {
                let store = state.stores.by_id.get_mut(&store);
                let store = store.ok_or(DecodeError("replicas without a store"))?;
                (store.followers, store.outdated) = (followers, outdated);
                store.placement = placement;
            }
            Item::PartitionRoute {
                store,
                partition,
                filter,
                interest,
            } => {
                let name = RouteName::of_partition(&filter, &partition);
                self.add_route(store, &name, interest)?;
            }
            Item::Session { client, session } => {
                state.sessions.by_client.append(client, session);
            }
            Item::DurableFilters { client, filters } => {
                state.sessions.set_durable_filters(client, filters);
            }
            Item::Failover { node, parent } => {
                state.members.failover_parents.insert(node, parent);
            }
            Item::Ended { store, client } => {
                state.sessions.ended.insert((store, client), ());
            }
            Item::Copy { store, client } => {
                state.sessions.copies.insert((store, client), ());
            }
            Item::Lease { node, lease_ms } => {
                state.members.leases_ms.insert(node, lease_ms);
            }
            Item::Leaving { node } => {
                state.members.leaving.insert(node);
            }
            Item::OutdatedOwnCopy { node } => {
                state.members.with_outdated_copy.insert(node);
            }
            Item::WantedCopies { store, count } => {
                let store = state.stores.by_id.get_mut(&store);
                let store = store.ok_or(DecodeError("number of copies without a store"))?;
                store.wanted_copies = Some(count);
            }
            Item::StreamName { name } => {
                Arc::make_mut(&mut state.stream_names).insert(name);
            }
            Item::ExplicitVoters => state.has_explicit_voters = true,
            Item::Access { version, importer } => {
                state.access.document.version = version;
                state.access.importer = importer;
            }
            Item::AccessEntry { key, value } => self.access_entries.push((key, value)),
            Item::StagedAccessEntry { node, key, value } => {
                let staged = &mut state.access.staged;
                let staged = staged.get_or_insert_with(|| StagedEdit::new(node));
                Arc::make_mut(&mut staged.entries).insert(key, value);
            }
            Item::End => self.complete = true,
        }
        Ok(())
    }
}
