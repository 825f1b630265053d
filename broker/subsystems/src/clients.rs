//! Operations on the clients of the broker: gradual disconnects and iteration over sessions.

pub mod drain;

pub use dunlin_control::sessions;
