//! Deterministic simulation of whole clusters in a single thread.
//!
//! ```text
//!           Run: clients, faults, time              Checker: delivery guarantees
//!                        │
//!  Cluster ── Process ── Process ── Process         real broker and node code
//!                │          │          │
//!             Network   FaultyDisk  ManualClock     simulated, with a seeded Rng
//! ```
//!
//! A [`Plan`] bootstraps a cluster on 3 to 7 machines and connects MQTT clients. In three of four runs, it injects
//! faults into processes, disks and the network. All nodes that have applied the same entries of the Raft log must
//! always have the same cluster state. After all faults are repaired, all delivery guarantees must have been met. In
//! half of the runs, each node replicates its MQTT sessions to another node, and some nodes may lose their own copy
//! permanently.
//!
//! Faults overlap in some runs, and follow each other in others. The exceptions of the guarantees mostly concern
//! overlapping faults, so the checks are strictest in runs with one fault at a time.
//!
//! Each run is determined by its seed and can be repeated. `tests/seeds.rs` explains how to run one or many seeds. The
//! simulator doesn't test the real transport, file system or clocks, and starts no failover processes.
//!
//! Start reading at `run.rs`. [`ViolationKind`] lists the checks. `checker.rs` checks clients that subscribe and
//! publish at random, and `device_log.rs` checks devices that have wills and change nodes. `run/full_disks.rs` and
//! `cluster/planned_stop.rs` check how nodes behave during these two faults.
#![forbid(unsafe_code)]

mod bug;
mod checker;
mod client;
mod cluster;
mod counts;
mod device_log;
mod incidents;
mod network;
mod panics;
mod process;
mod replicas;
mod rng;
mod run;
mod time;
mod violation;
mod wake;

pub use bug::Bug;
pub use counts::{EventCounts, Trace};
pub use run::{Outcome, Plan};
pub use time::SimTime;
pub use violation::{Violation, ViolationKind};
