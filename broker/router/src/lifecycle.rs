//! Ownership of sessions by connections: attached, detached, expired and ended.

pub mod attach;
pub mod detach;
pub mod ending;
pub mod revocation;
