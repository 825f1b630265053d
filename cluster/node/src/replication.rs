//! Synchronous replication of a node's log to its followers, byte for byte. Changes are committed only after all
//! followers have stored them.
//!
//! ```text
//!  owner                                                      follower
//!  log ── grew ──▶ Replication ──▶ send.rs ── Write, Sync ──▶ receive.rs ──▶ LogReplica, in copies/STORE
//!   ▲                   │                                         │
//!   └────── wait ───────┴────────────── Synced ◀──────────────────┘
//! ```
//!
//! The metadata log names the followers of each store. A node is named there once it has caught up and each commit
//! waits for it. A follower that stops responding is removed there before anything is committed without it. So a named
//! follower always has all acknowledged changes and can take over, see `failover`. A removed follower keeps its
//! outdated replica, and later receives only what it lacks.
//!
//! The leader decides where replicas belong (`placement.rs`). The owner decides which nodes get its log now
//! (`followers.rs`), and `replicator.rs` carries this out.

mod followers;
pub(crate) mod frame;
mod placement;
pub(crate) mod progress;
pub(crate) mod receive;
pub(crate) mod replicator;
mod send;
