//! Backup files, and the merge of several stores into one.
//!
//! ```text
//!  logs of all stores ── Encoder ──▶ backup file ── Archive ──┐
//!                                                             ├─▶ Source, ... ── Merge ──▶ Staging ──▶ data directory
//!  replicas on a surviving node ──────────────────────────────┘
//! ```
//!
//! A backup contains the unchanged files of each store, so a broker only copies bytes. All interpretation happens when
//! the backup is restored: [`Merge`] selects one copy of each session and retained message, delivers the messages that
//! were on their way between nodes, and writes a new log.
//!
//! This crate uses no network and no clock. `dunlin-data-dir` collects the files from the nodes of a cluster.
//!
//! Start reading in `file.rs` for the format, and in `merge.rs` for the reason why a backup of running nodes is
//! complete.

#![forbid(unsafe_code)]

mod error;
mod file;
mod locations;
mod merge;
mod part;
mod source;
mod staging;

pub use error::{FileError, MergeError, StagingError};
pub use file::archive::Archive;
pub use file::frames::{CHUNK_BYTES, Encoder, chunks};
pub use file::manifest::{
    ACCESS_ENTRY, BANS_ENTRY, Entry, LOCATIONS_ENTRY, Manifest, SavedStore, UPLOADS_DIRECTORY,
};
pub use file::verify::verify;
pub use locations::Locations;
pub use merge::{Merge, MergeSummary};
pub use part::{BackupPart, InvalidPart, PART_FILE};
pub use source::Source;
pub use staging::{LAYOUT_FILE, SESSIONS_FILE, Staging, complete_interrupted_restore};
