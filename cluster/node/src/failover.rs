//! Moves of a session store between machines: after a failure (takeover), at a planned stop (handover), and back
//! (failback).
//!
//! ```text
//!  node ── fails or stops ──▶ failover instance on a follower ── node has caught up ──▶ node
//!          takeover.rs, handover.rs                              failback.rs, returning.rs
//! ```
//!
//! A failover instance is a child process of the follower, which serves the store from the replica as if the failed node
//! had restarted after a crash. It loads the replica as a *standby* first, without being a member or writing anything.
//!
//! The state machines `takeover.rs`, `upkeep.rs`, `failback.rs` and `returning.rs` only decide. `coordinator.rs` and
//! `stopping.rs` carry out their decisions through [`FailoverHost`](host::FailoverHost), which the broker implements with
//! processes and with `directories.rs`, `enrolment.rs` and `own_log.rs`, and the simulator without.

pub(crate) mod coordinator;
pub(crate) mod directories;
pub(crate) mod enrolment;
pub(crate) mod failback;
pub(crate) mod handover;
pub(crate) mod host;
pub(crate) mod own_log;
pub(crate) mod returning;
pub(crate) mod stopping;
mod takeover;
mod upkeep;
