//! Failures of the broker process, its disk and its data directory.
//!
//! - `kill`: crashes lose no acknowledged message.
//! - `full`: a full disk loses no acknowledged message, and the broker continues when there is free space again.
//! - `hung`, `unread`: a disk that does not respond only affects clients that need it, and log output that no process
//!   reads affects none.
//! - `directory`, `damage`, `sync`: for an unusable directory, damaged data or a failed sync, the broker stops with an
//!   error message that contains the cause and the fix.
//! - `inflight`: unacknowledged messages are resent.
//! - `start`: health checks work while the broker loads its data.

mod damage;
mod directory;
mod faulty;
mod full;
mod hung;
mod inflight;
mod kill;
mod random;
mod scrub;
mod small_disk;
mod start;
mod sync;
mod unread;
mod wear;
