//! [`Entries`], the keys and values in which the metadata log and the catalog keep managed objects.
//!
//! Versions of the map share everything that has not changed. So Raft's state machine, the admin API and the workers
//! that check passwords all read one copy of a million users, and [`Entries::changes_since`] finds a change without
//! looking at the rest.
//!
//! This crate doesn't know what the entries mean: `dunlin-catalog` does. Start reading at `entries.rs`. `node.rs` has
//! the tree, and [`SharedLog`] is what the catalog needs from a cluster.
#![forbid(unsafe_code)]

mod cursor;
mod entries;
mod node;
mod parts;
mod shared_log;

pub use entries::{Changes, Entries};
pub use parts::{Part, split};
pub use shared_log::{CommitError, LocalFuture, SharedLog, Versioned};
