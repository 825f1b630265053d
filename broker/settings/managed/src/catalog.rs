//! Connects the catalog with the data directory, the queues and the listeners.
//!
//! ```text
//!  leftovers   rules of users that were deleted from a password file
//!  deletions   deletes the messages of deleted queues and streams
//!  file        opens the catalog in a data directory
//! ```

pub mod deletions;
pub mod file;
pub mod leftovers;
