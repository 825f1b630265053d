//! Binary encoding of changes: a byte for the kind of change, followed by its fields.
//!
//! The encoding of a kind never changes, because all later releases have to read it. New information needs a new kind,
//! declared in `kind.rs` with the [`FormatVersion`] that introduces it. Until all nodes of a cluster can read that
//! version, the change is written with older kinds instead (see `format.rs`).

mod backlog;
mod flipped_bit;
mod format;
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

pub use format::FormatVersion;
pub use large::EncodedDeliveries;
pub use long_snapshot::EncodedPages;
pub use number::{RecordError, RecordReader};
pub use page_file::PageFileWriter;
