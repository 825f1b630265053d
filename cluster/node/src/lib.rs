//! One node of a cluster: replicated metadata, membership, and messages to other nodes.
//!
//! ```text
//!  router ── ports::Cluster, ports::Forwarder ──▶ Forwarder ──▶ Link ──▶ other nodes
//!    ▲                                                │                      │
//!    └────────────────── Incoming ◀───────────────────┼──────────────────────┘
//!                                                     ▼
//!                       metadata thread: Consensus, StateMachine, Proposals
//! ```
//!
//! Nodes replicate their members and subscriptions with a Raft log (`dunlin-meta` defines its content). Messages are
//! not in the log. They are sent directly, once to each node with a subscriber. Retained messages
//! are sent to every node.
//!
//! [`Node`] implements the router's interface to the cluster and runs one thread for the log and
//! one for confirmations to other nodes. The broker's own threads send messages, and the threads of
//! `dunlin-peer` receive them. [`NodeBuilder`] lists everything that a node needs from its
//! environment. MQTT connections of clients, network code, replication and failover are in other crates.
//!
//! # Layers
//!
//! Each module depends only on those below it:
//!
//! | Module | Purpose |
//! |---|---|
//! | `storage` | Directories of this node's log, of replicas and of failover instances |
//! | `moving` | Moves persistent sessions to the nodes of their clients, and out of the stores of removed nodes |
//! | `serving` | Tasks for other nodes: relayed clients, ended sessions, wills, queued messages |
//! | `node` | [`Node`], its assembly, and the receiving end of the links |
//! | `control` | Metadata thread: follows the log, and applies its changes to the modules below |
//! | `joining` | Bootstrap, join tokens, certificates, removal |
//! | `messages` | Links, routes to other nodes, announced subscriptions, retained messages |
//! | `clients` | Ownership of client IDs, location of sessions, wills |
//! | `metadata` | Raft, the cluster state, this node's proposals, leases |
//! | `frames` | Encoding of frames between nodes |
//!
//! `messages` and `clients` do not know each other. Requests to the metadata thread go through
//! `metadata::handle::MetadataHandle`.
//!
//! # Where to start reading
//!
//! - A PUBLISH: `messages/planning.rs` decides which nodes get the message now or later, `messages/forwarder.rs` and
//!   `messages/link.rs` batch and send it, and `messages/incoming.rs` delivers it there and confirms it.
//! - A SUBSCRIBE: `messages/interests.rs` decides whether other nodes need to know, `metadata/proposals.rs` proposes
//!   the change, `control/effects.rs` updates the index of every node, and `messages/barriers.rs` releases the SUBACK.
//! - A CONNECT: `clients/placement.rs` finds the node with the session, and `clients/claims.rs` ends older connections.
//!
//! # Terms
//!
//! - *Session store*: the persistent sessions, queues and log that began on one node. Its *owner* is the node that
//!   serves it, and its *followers* keep *replicas*.
//! - *Failover instance*: a child process of a follower that serves the store of a failed node from the replica. When
//!   the failed node returns, it gets its store back (*failback*).
//! - *Epoch*: the period from the log entry that marks a node as up to the one that marks it as down.
#![forbid(unsafe_code)]

mod clients;
mod control;
mod feeds;
#[cfg(test)]
mod formats;
mod frames;
mod joining;
mod messages;
mod metadata;
mod moving;
mod names;
mod node;
mod problems;
mod serving;
mod settings;
mod storage;
#[cfg(test)]
mod testing;

pub use clients::attaching::{ClaimGuard, Eviction};
pub use clients::moves::SessionMoves;
pub use clients::placement::{PlacementError, SessionPlacement};
pub use clients::queued::count_waiting;
pub use clients::requests::ClaimError;
pub use control::event_loop::Metadata;
pub use control::service::ReadyError;
pub use dunlin_meta::{ClusterState, Command, MemberStatus, NodeId, Refusal, StoreId, Versions};
pub use dunlin_peer::{JoinToken, TokenError, exit_notice};
pub use feeds::{
    ClusterPlacement, is_permanent_owner_of_local_sessions, wait_until_session_moved_away,
};
pub use frames::control::{NodeCondition, NodeMemory};
pub use joining::admission::awaits_import;
pub use joining::authority::{AuthorityError, NodeCredentials};
pub use joining::bootstrap::{DataBeforeJoining, join_or_bootstrap};
pub use joining::join::PORT_FILE;
pub use joining::join::{bootstrap, is_member, join};
pub use joining::recover::saved_state;
pub use joining::retired::{
    archive_removed_node_data, has_instance_setting_changed, record_instance, retire,
};
pub use joining::tokens::{MAX_TOKEN_NODES, TOKEN_LIFETIME};
pub use messages::earlier_queues::EARLIER_QUEUES_TIMEOUT;
pub use messages::retained::AwaitedReplica;
pub use metadata::consensus::MetadataPreload;
pub use metadata::deleted_stores::DeletedStore;
pub use metadata::error::{MetadataError, Unreadable};
pub use metadata::failover_record::FailoverRecord;
pub use metadata::handle::ProposeError;
pub use metadata::saved_log::SavedLog;
pub use metadata::view::ClusterView;
pub use moving::planning::{BRIDGE_DELAY, expedite_session_moves, move_sessions_here};
pub use moving::requests::serve_moves;
pub use names::{add_names_to_node_ids, name_of_node};
pub use node::Node;
pub use node::builder::{NodeBuilder, NodeParts};
pub use node::enrolment::enrol_instance;
pub use node::inbox::{TransportInbox, process_id_from_exit_secret};
pub use node::scrub::{MetadataScrub, MetadataScrubber};
pub use problems::MISSING_FILE_DIGEST;
pub use problems::health::{ClusterHealth, MemberState, UnavailableStore};
pub use problems::problem::{ClusterProblem, ClusterProblemKind};
pub use problems::settings::{SETTING_DIGEST_PREFIX, SETTINGS_MARKER};
pub use serving::evictions::run_evictions;
pub use serving::exchange::{NODE_LISTENER, exchange_queues};
pub use serving::holding::WaitingSessionLocator;
pub use serving::queues::PEER_RECEIVE_MAXIMUM;
pub use serving::relay::ClusterSessionLocator;
pub use serving::tasks::serve_peers;
pub use settings::Settings;
pub use storage::directories::{FailoverDirectories, replica_directory};
