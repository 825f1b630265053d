//! Backup of a running broker or cluster. The node that gets the request collects the files of all stores.
//!
//! ```text
//!  this node                    each store, also this node's own
//!  calls ─────────────────────▶ pins its log, and notes the begin
//!            ◀───── Pinned ────
//!  after all have replied: ───▶ notes the end of its log
//!            ◀───── Cut ───────
//!  one after another: ────────▶ sends its segments up to this end
//! ```
//!
//! A store keeps its pin as long as the stream is open. `dunlin-backup` explains why the result is complete.

mod catalog;
mod collect;
mod directory;
mod error;
mod last_backup;
mod output;
mod schedule;
mod store;

pub use catalog::CatalogEntry;
pub use collect::Backup;
pub use directory::{BackupDirectory, DEFAULT_DIRECTORY, SavedBackup};
pub use error::BackupError;
pub use schedule::BackupSchedule;
pub use store::LocalStore;
