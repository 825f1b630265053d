//! Clients with persistent sessions that continue across crashes of the broker, and record what it has acknowledged.

mod persistent;
mod publisher;
mod subscriber;

pub use persistent::Persistent;
pub use publisher::{Publisher, Until};
pub use subscriber::{END, Subscriber};
