//! Queues of sessions: the space in them, and deliveries from any thread.

pub mod backlogs;
pub mod capacity;
pub mod dropped;
pub(crate) mod expiry;
pub mod limits;
pub mod mailbox;
pub mod node_limits;
pub mod outbox;
pub mod overflow;
pub mod own_limits;
pub mod pacing;
pub mod paused;
pub mod refused;
pub mod refusing;
pub mod remedy;
pub(crate) mod shedding;
