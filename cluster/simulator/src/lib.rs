//! Deterministic simulation of whole clusters in a single thread.
//!
//! ```text
//!           Run: clients, faults, time              Checker: delivery guarantees
//!                        │
//!  Cluster ── Process ── Process ── Process         real broker and node code: nodes, failover instances, copiers
//!                │          │          │
//!             Network    Machine   ManualClock      simulated, with a seeded Rng
//! ```
//!
//! A [`Plan`] bootstraps a cluster on 3 to 7 machines and connects MQTT clients. In most runs, it injects
//! faults into processes, disks and the network, and destroys whole machines. All nodes that have applied the same entries
//! of the Raft log must always have the same cluster state. After all faults are repaired, all delivery guarantees must
//! have been met. The seed also chooses the number of copies of each session store, and the size of the stores. Takeover,
//! handover and failback run as in the server, and copying or loading a store takes simulated time.
//!
//! Faults overlap in some runs, and follow each other in others. The exceptions of the guarantees mostly concern
//! overlapping faults, so the checks are strictest in runs with one fault at a time.
//!
//! Each run is determined by its seed and can be repeated. `tests/seeds.rs` explains how to run one or many seeds. The
//! simulator doesn't test the real transport, file system, processes or clocks.
//!
//! Start reading at `run.rs`. [`ViolationKind`] lists the checks. `checker.rs` checks clients that subscribe and
//! publish at random, and `device_log.rs` checks devices that have wills and change nodes. `run/stores.rs` checks
//! failovers and replicas. `run/full_disks.rs` and `cluster/planned_stop.rs` check how nodes behave during these two faults.
//! `run/mix.rs` lists the faults. `run/damage.rs` damages files, and `run/integrity.rs` checks that they are repaired.
//! `feed_log.rs` checks a declared queue and a stream, and `run/features.rs` the other features that a seed can choose.
//! `run/accounts.rs` compares the accounts of tenants with the stored data, and `run/drops.rs` finds the losses that a full
//! disk budget excuses. `features.rs` and `run/scenario.rs` have the choices of a seed.
#![forbid(unsafe_code)]

mod bug;
mod checker;
mod client;
mod cluster;
mod counts;
mod device_log;
mod environment;
mod features;
mod feed_log;
mod incidents;
mod machine;
mod network;
mod panics;
mod plugin;
mod process;
mod rng;
mod run;
mod session_stores;
mod time;
mod violation;
mod wake;

pub use bug::Bug;
pub use counts::{EventCounts, EventHash};
pub use run::{Outcome, Plan};
pub use time::SimTime;
pub use violation::{Violation, ViolationKind};
