//! Ownership of sessions by connections: attached, detached, expired and ended.

pub mod arrival;
pub mod attach;
pub mod backlog_copy;
pub mod departure;
pub mod detach;
mod downtime;
pub mod ending;
pub mod moved_entry;
pub(crate) mod precopy;
pub(crate) mod presence;
pub mod purge;
pub mod removed_store;
pub mod repeated_events;
pub mod revocation;
