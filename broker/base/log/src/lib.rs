//! A checksummed, segmented write-ahead log with group commit.
//!
//! ```text
//!  append ─▶ open batch ─▶ written, synced ─▶ committed ─▶ wakers
//!  append ─▶       (each commit writes one batch with any number of records)
//!
//!  0000000000000001.log   0000000000000002.log   0000000000000003.log
//!  header batch batch …   header batch batch …   header batch batch ▏next
//! ```
//!
//! The log stores records without interpreting them. [`Log::append`] adds a record to the open batch in memory and
//! returns the [`Position`] at which it will be durable. [`Log::run`], on its own thread, writes and syncs the batch,
//! then wakes the tasks that wait for it. [`Log::open`] passes all surviving records to the caller, in the order in
//! which they were appended.
//!
//! Committed records survive crashes. With [`Durability::Fsync`], they also survive power loss, provided that the disk
//! keeps synced data. Of the records appended later, either all frames up to some point survive, or none. Damage to
//! synced data is reported with file and offset. A damaged last batch looks like a torn write, but [`LogEnd`] tells them
//! apart. [`Scrub`] finds damage early, and [`LogPatcher`] repairs it with the files of another copy.
//!
//! Disk space is reclaimed in whole segments. The caller appends the live records of the oldest segments again, waits
//! until they are committed, and calls [`Log::drop_before`]. Data that is too large to be replayed or written again
//! goes into an [`Attachment`], a segment that stays until it is removed by itself.
//!
//! The log can be replicated to another machine. A [`Replicator`] is notified of written data, and nothing counts as
//! committed until it confirms the replication. It can complete the [`CommitInFlight`] on its own thread.
//! [`LogReplica`] writes the replica, which can be opened as a [`Log`].
//! [`LogCursor`] reads a replica while it grows, so that little remains to be read when it is opened.
//!
//! Files outside the log have two formats: a [`ProtectedFile`] is replaced as a whole and repaired from its copy, and
//! [`Records`] are appended and survive damage to their neighbours.
//!
//! All I/O goes through [`Disk`]: [`Directory`] uses the file system, [`MemoryDisk`] and [`FaultyDisk`] are for tests.
//! Only the commits of [`Log::run`] and [`Directory`], which times its operations for the [`StallDetector`], read a clock.
//!
//! Start reading in `log.rs`. `format.rs` documents the file format, and `recovery.rs` reads it.
#![deny(unsafe_code)]

mod attachment;
mod batch;
mod cursor;
mod directory;
mod disk;
mod end;
mod end_mark;
mod error;
mod faulty;
mod format;
mod frames;
mod image;
mod in_flight;
mod kept_headers;
mod latency;
mod log;
#[cfg_attr(not(target_os = "linux"), path = "mapped_tail/disabled.rs")]
mod mapped_tail;
mod memory;
mod merge;
mod mirrored_records;
mod newest;
mod options;
mod outdated;
mod patch;
mod protected;
mod queue;
mod records;
mod recovery;
mod repairs;
mod replace;
mod replica;
mod replicator;
mod reserve;
mod run;
mod salvage;
mod schedule;
mod scrub;
mod segment;
mod segments;
mod space;
mod stall;
mod stats;
mod stream;
mod trim;
mod waker_slot;
mod watermark;
mod window;
mod withheld;
mod writer;

pub use attachment::Attachment;
pub use cursor::LogCursor;
pub use directory::{Directory, DirectoryError, create_private_directory};
pub use disk::{
    Disk, DiskFile, SyncPoint, ignore_not_found, is_unreadable, read_exact_at,
    read_zeroing_unreadable_sectors,
};
pub use end::{EndState, LogEnd};
pub use end_mark::END_MARK;
pub use error::{CommitError, OpenError};
pub use faulty::{
    FaultyDisk, FileDamage, SimulatedCrash, SimulatedSyncFailure, is_simulated_fault,
};
pub use format::{MAX_RECORD_BYTES, file_name as segment_name, is_segment};
pub use image::{SegmentImage, segment_numbers};
pub use in_flight::CommitInFlight;
pub use kept_headers::KeptHeaders;
pub use latency::{SLOW_OPERATION, earliest_slow_operation, slow_file};
pub use log::Log;
pub use memory::MemoryDisk;
pub use mirrored_records::{IntactRecords, Interruption, MirroredRecords};
pub use options::{CommitStage, Durability, MAX_SEGMENT_BYTES, Options};
pub use outdated::OutdatedMark;
pub use patch::LogPatcher;
pub use protected::{Edits, FileState, Fingerprint, ProtectedFile, Verified};
pub use queue::{Appended, Position, Urgency};
pub use records::{Record, Records, write_record};
pub use recovery::{Recovered, RecoveryProgress, RecoveryReport, ReplayFn, TornWrite, inspect};
pub use repairs::{RepairState, Repairs};
pub use replace::replace_file;
pub use replica::LogReplica;
pub use replicator::{LogOffset, Replicator};
pub use reserve::{fill_reserve, is_reserve};
pub use salvage::{DamagedPart, LogSalvage, RepairedLogRank, ReplacementLog, Salvaged};
pub use scrub::{
    CheckedSegment, Scrub, damaged_segments, evict_synced_data_from_page_cache, is_segment_intact,
};
pub use stall::{DiskSample, DiskState, StallDetector};
pub use stats::LogStats;
pub use stream::{FileRange, FileReader};
pub use trim::trim_replica;
pub use watermark::Watermark;
