//! Replication of the metadata log with Raft, this node's proposals for it, and the resulting cluster
//! state.
//!
//! Each data directory gets a random node ID, which is never reused. A node without peers logs no sessions or
//! subscriptions until another one joins.

pub(crate) mod consensus;
pub(crate) mod deleted_stores;
pub(crate) mod error;
pub(crate) mod expiry;
pub(crate) mod failover_record;
pub(crate) mod handle;
pub(crate) mod leader;
pub(crate) mod lease;
pub(crate) mod lost_members;
pub(crate) mod planned_stop;
pub(crate) mod proposals;
pub(crate) mod quiet_view;
pub(crate) mod reachability;
pub(crate) mod reports;
pub(crate) mod revocations;
pub(crate) mod roster;
pub(crate) mod rounds;
pub(crate) mod saved_log;
pub(crate) mod slow_disks;
pub(crate) mod snapshots;
pub(crate) mod state_machine;
pub(crate) mod view;
mod voters;
