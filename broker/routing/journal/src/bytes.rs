//! Binary encoding of changes: a byte for the kind of change, followed by its fields.
//!
//! The encoding of a kind never changes, because all later releases have to read it. New information needs a new kind in
//! `kind.rs`, and its bytes in `tests.rs`. A release refuses a log with a kind that it doesn't know, so a node may only
//! record the new change once the cluster version shows that all nodes can read it. `dunlin-migrate` adds what older
//! logs lack.

mod backlog;
mod flipped_bit;
mod groups;
mod kind;
mod large;
mod long_snapshot;
mod number;
mod page_file;
mod parts;
mod progress;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub use large::EncodedDeliveries;
pub use long_snapshot::EncodedPages;
pub use number::{RecordError, RecordReader};
pub use page_file::PageFileWriter;
