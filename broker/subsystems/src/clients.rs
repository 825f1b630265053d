//! Operations on the clients of the broker: stored bans, gradual disconnects, and iteration over sessions.

pub mod bans;
pub mod drain;
pub mod sessions;
