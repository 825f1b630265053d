//! Keeps replicas of session stores, and moves a store between machines: after a failure (takeover), at a planned stop
//! (handover), and back (failback). This crate starts no processes itself, and `dunlin-replication` sends the logs.
//!
//! # Replicas
//!
//! The metadata log names the followers of each store. A node is named as a follower once it has caught up and each
//! commit waits for it. A follower that stops responding is removed from that list before anything is committed without
//! it. So a named follower always has all acknowledged changes and can take over. A removed follower keeps its outdated
//! replica.
//!
//! The leader decides where replicas belong (`placement.rs`). The owner decides which nodes get its log now
//! (`followers.rs`), and `replicator.rs` carries this out. `removal.rs` decides when a node may leave the cluster.
//! `repair.rs` compares a copy with the others before it is served, and when it is damaged. `opening.rs` decides which
//! of these checks a starting node runs.
//!
//! # Moves of a store
//!
//! ```text
//!  node ── fails or stops ──▶ failover instance on a follower ── node has caught up ──▶ node
//!          takeover.rs, handover.rs                              failback.rs, taking_back.rs
//! ```
//!
//! A failover instance is a child process of the follower, which serves the store from the replica as if the failed node
//! had restarted after a crash. It loads the replica as a *standby* first, without being a member or writing anything.
//!
//! The state machines `takeover.rs`, `upkeep.rs`, `failback.rs` and `returning.rs` only decide. `coordinator.rs` and
//! `stopping.rs` carry out their decisions through [`FailoverHost`], which the broker implements with processes, and the
//! simulator without. `taking_back.rs` does the same for a returning node, through [`CopierHost`]. `starting.rs` gives a
//! store back early if the start of the whole cluster depends on that.
//! `deadlock.rs` decides when a returning node must run failover instances before it has its own store back.
#![forbid(unsafe_code)]

mod coordinator;
mod deadlock;
mod failback;
mod followers;
mod handover;
mod host;
mod opening;
mod placement;
mod removal;
mod repair;
mod replicator;
mod retained;
mod returning;
mod starting;
mod stopping;
mod takeover;
mod taking_back;
#[cfg(test)]
mod testing;
mod upkeep;

pub use coordinator::FailoverCoordinator;
pub use failback::Failback;
pub use followers::ReplicationSettings;
pub use handover::OutgoingHandover;
pub use host::{FailoverHost, InstanceOptions, InstanceState, StandbyState};
pub use opening::{AfterCheck, StoreFiles, StoreStage, StoreStep, await_store_check};
pub use removal::{
    RemovalObstacle, complete_removal, removal_obstacles, unless_removed, wait_until_removed,
};
pub use repair::{
    CheckDepth, RemainingDamage, ReplicaRepair, StoreCheck, check_before_serving, check_own_store,
    needs_repair, own_store, remaining_damage, repair_replica,
};
pub use replicator::replicate;
pub use starting::fail_back_unless_ready;
pub use stopping::SessionMove;
pub use taking_back::{Copier, CopierEnd, CopierHost, complete_failback, wait_for_failover};
