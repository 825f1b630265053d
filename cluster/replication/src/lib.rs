//! Synchronous replication of a log over a byte stream. Changes are committed only after all followers have stored them.
//!
//! ```text
//!  owner                                                      follower
//!  log ── grew ──▶ Replication ──▶ send.rs ── Write, Sync ──▶ receive.rs ──▶ LogReplica, in copies/STORE
//!   ▲                   │                                         │
//!   └──── complete ─────┴────────────── Synced ◀──────────────────┘
//! ```
//!
//! A follower receives only what its replica lacks, see `send/align.rs`. This crate opens no streams, and doesn't choose
//! the followers: `dunlin-failover` does both.
//!
//! Start reading in `send.rs`. In the other direction, `recovery.rs` decides what a damaged copy needs, and
//! `repair.rs` fetches it.
#![forbid(unsafe_code)]

mod frame;
#[cfg(test)]
#[path = "../../meta/tests/meta/golden.rs"]
#[allow(dead_code, reason = "the tests of other crates use the rest")]
mod golden;
mod progress;
mod receive;
pub mod recovery;
mod repair;
mod send;
mod space;

pub use frame::{ReplicationRequest, write_frame};
pub use progress::Replication;
pub use receive::ReplicaStreams;
pub use repair::{RemoteCopy, Repair, serve_copy};
pub use send::ReplicaSender;
pub use space::FullDiskSpaceShare;
