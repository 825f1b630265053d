//! State machine of the metadata log, which all nodes of a cluster replicate with Raft: the commands in the log, and
//! the state that results from them.
//!
//! ```text
//!  a node ── Proposal ──▶ the leader ──▶ Raft ──▶ entry 17 ──▶ ClusterState::apply, on every node
//!                                                                        │
//!                              its topic index, links and sessions ◀── Changes
//! ```
//!
//! All nodes apply the same entries in the same order, and [`ClusterState::apply`] uses no clock, randomness or
//! socket. So every node has the same [`ClusterState`] and can read it without asking others.
//!
//! This crate contains no Raft implementation and no I/O. `dunlin-node` replicates the log.
//!
//! # Contents of the log
//!
//! The log contains facts that every node needs, and decisions that must not differ between nodes:
//! - the members, with their addresses and status: [`Member`], and the duration of their leases
//! - the filters that each session store subscribes to: [`SessionStore::clean_routes`] and
//!   [`SessionStore::persistent_routes`]. A filter is there once, however many subscribers it has. Shared
//!   subscriptions are included with their prefix `$share/group/`.
//! - the store that has a client's persistent session: [`ClusterState::session`]. If two nodes create a session for the
//!   same client, the first one in the log wins.
//! - the owner and the followers of each session store, the cluster version, and hashes of join tokens
//! - the nodes whose own store is outdated after a failover: [`ClusterState::has_outdated_own_copy`]
//! - the subscriptions of queues and streams that would survive a crash: [`ClusterState::durable_filters`]
//! - the catalog of users, rules, bans, queues and settings: [`ClusterState::access`]
//!
//! The log never contains messages, retained messages, queues, connections or clean sessions. Each entry costs a disk
//! sync on a majority of the voters, and work and memory on all nodes. Data that comes with each CONNECT or PUBLISH is
//! therefore sent directly between nodes.
//!
//! # Example: a SUBSCRIBE
//!
//! A client with a clean session on node 2 subscribes to `door/+` with QoS 1. It is the first subscriber there, so
//! node 2 proposes the new interest of its session store. Changes that occur while this proposal is in flight are
//! batched into the next one. A second subscriber of `door/+` needs no proposal.
//!
//! ```
//! # use std::num::NonZeroU64;
//! use dunlin_meta::*;
//! # let node = |number| NodeInfo {
//! #     id: NodeId(NonZeroU64::new(number).unwrap()),
//! #     name: format!("dunlin-{number}"),
//! #     addresses: vec![format!("dunlin-{number}:7883")],
//! #     zone: String::new(),
//! #     versions: Versions::SUPPORTED,
//! # };
//! # let mut state = ClusterState::default();
//! # let cluster = ClusterIdentity { id: 1, client_id_key: [0; 16] };
//! # state.apply(1, Proposal::Bootstrap { cluster, first_node: node(1) })?;
//! # state.apply(2, Proposal::Up { node: node(1), previous_epoch: Epoch(0), process: 1 })?;
//! # let (token, now, expires) = (TokenHash([0; 32]), UnixTime(0), UnixTime(1));
//! # state.apply(3, Proposal::Batch {
//! #     node: node(1).id,
//! #     epoch: Epoch(2),
//! #     sequence: 1,
//! #     commands: vec![
//! #         Command::AddToken { token, now, expires },
//! #         Command::Join { node: node(2), token, now },
//! #     ],
//! # })?;
//! # state.apply(4, Proposal::Up { node: node(2), previous_epoch: Epoch(0), process: 2 })?;
//! # let [node_1, node_2] = [node(1).id, node(2).id];
//! # let store = state.member(node_2)?.store;
//! let interest = Interest { clean: Some(1), persistent: None };
//! let subscribe = Proposal::Batch {
//!     node: node_2,
//!     epoch: Epoch(4), // Node 2 came up with entry 4.
//!     sequence: 1,
//!     commands: vec![Command::Route { store, filter: "door/+".into(), interest }],
//! };
//! let changes = state.apply(5, subscribe.clone())?;
//! let before = Interest::default();
//! assert_eq!(changes.made, [Change::Route { store, filter: "door/+".into(), before, interest }]);
//!
//! // If the response is lost, node 2 proposes the batch again. The repetition has no effect.
//! assert_eq!(state.apply(6, subscribe), Err(Refusal::AlreadyApplied));
//! # let changes = state.apply(7, Proposal::Batch {
//! #     node: node_1,
//! #     epoch: Epoch(2),
//! #     sequence: 2,
//! #     commands: vec![Command::Down { node: node_2, epoch: Epoch(4) }],
//! # })?;
//! # assert!(matches!(changes.made[..], [Change::Down { .. }, Change::CleanRoutesRemoved { .. }]));
//! # Ok::<(), Refusal>(())
//! ```
//!
//! Every node adds the route to its topic index, and from then on forwards messages for `door/front` to node 2. Node 2
//! sends the SUBACK once all nodes that are up have applied entry 5.
//!
//! # Example: a node fails
//!
//! Node 2 loses power. When its lease expires, the leader appends [`Proposal::Expire`] for the node's epoch. The other
//! nodes see [`Change::Down`], and [`Change::CleanRoutesRemoved`] for `door/+`, because clean sessions end with their
//! connections. Persistent sessions and their routes remain, and messages for them are queued.
//!
//! When node 2 restarts, [`Proposal::Up`] starts a new [`Epoch`] for the node and a new [`Incarnation`] for its session
//! store. Delayed proposals of the old epoch are refused. Before node 2 accepts clients with [`Command::Ready`], it
//! - deletes sessions that [ended](ClusterState::ended_sessions) in the meantime,
//! - ends sessions in the log that it no longer has, and
//! - proposes routes that have changed.
//!
//! # Where to start reading
//!
//! Each module uses only those below it:
//!
//! ```text
//!  apply.rs  snapshot.rs  difference.rs  operations on the whole state
//!  image.rs                              shares its large tables between processes
//!  proposal.rs  layout.rs  changes.rs    entries of the log, their encoding and their effects
//!  state.rs                              ClusterState, with its parts in state/
//!  refusal.rs  wire.rs  ids.rs  join.rs  parts that the other modules share
//! ```
//!
//! [`Proposal`] and [`Command`] define the entries, and `apply.rs` applies them. `layout.rs` defines the encoding. A
//! [snapshot](ClusterState::snapshot) is the state as a sequence of chunks, and [`ClusterState::changes_since`] and
//! [`ClusterState::route_changes_since`] compute the changes that it brings to a running node.
#![forbid(unsafe_code)]

mod apply;
mod changes;
mod difference;
pub mod hash;
mod ids;
mod image;
mod join;
mod layout;
mod proposal;
mod refusal;
mod route_name;
mod snapshot;
mod state;
pub mod wire;

pub use changes::{Change, Changes};
pub use ids::{
    ClientHash, ClusterIdentity, Epoch, Generation, Incarnation, NodeId, StoreId, TokenHash,
    UnixTime,
};
pub use image::RebasedTables;
pub use proposal::{Command, MAX_BATCH_BYTES, Proposal, next_batch};
pub use refusal::Refusal;
pub use route_name::RouteName;
pub use snapshot::SnapshotDecoder;
pub use state::access::max_catalog_entries;
pub use state::members::{Member, MemberStatus, NodeInfo, RaftRole, Versions};
pub use state::routes::{Interest, Routes};
pub use state::session_table::{PersistentSession, SessionTable};
pub use state::stores::{OutdatedReplica, RetainedState, SessionStore};
pub use state::{ClusterState, DEFAULT_MEMBER_LEASE_DURATION};
pub use wire::{DecodeError, wire_enum, wire_struct};
