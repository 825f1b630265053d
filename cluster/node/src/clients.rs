//! Client IDs, sessions and wills across all nodes.

pub(crate) mod attaching;
pub(crate) mod claims;
mod coordinator;
mod forced_moves;
pub(crate) mod members;
pub(crate) mod moves;
pub(crate) mod offline_ids;
pub(crate) mod placement;
pub(crate) mod queued;
mod report;
pub(crate) mod requests;
pub(crate) mod session_directory;
pub(crate) mod spread;
pub(crate) mod stored_sessions;
pub(crate) mod unused_ids;
pub(crate) mod wills;
