//! Synchronous replication of a node's log to a follower, byte for byte. If there is a follower,
//! changes are committed only after it has stored them.
//!
//! ```text
//!  owner                                                      follower
//!  log ── grew ──▶ Replication ──▶ send.rs ── Write, Sync ──▶ receive.rs ──▶ LogReplica, in copies/STORE
//!   ▲                   │                                         │
//!   └────── wait ───────┴────────────── Synced ◀──────────────────┘
//! ```
//!
//! The metadata log names the follower of each store. A follower is named there once it has caught
//! up and each commit waits for it. A follower that stops responding is removed there before
//! anything is committed without it. So the named follower always has all acknowledged changes and
//! can take over: see `failover.rs`, and `handover.rs` for planned stops.

pub(crate) mod failback;
pub(crate) mod failover;
mod frame;
pub(crate) mod handover;
pub(crate) mod progress;
pub(crate) mod receive;
pub(crate) mod replicator;
mod send;
