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
//!
//! Only `kill` also runs on macOS and Windows.

#[cfg(target_os = "linux")]
mod damage;
#[cfg(target_os = "linux")]
mod directory;
#[cfg(target_os = "linux")]
mod faulty;
#[cfg(target_os = "linux")]
mod full;
#[cfg(target_os = "linux")]
mod hung;
#[cfg(target_os = "linux")]
mod inflight;
mod kill;
mod random;
#[cfg(target_os = "linux")]
mod scrub;
#[cfg(target_os = "linux")]
mod small_disk;
#[cfg(target_os = "linux")]
mod start;
#[cfg(target_os = "linux")]
mod sync;
#[cfg(target_os = "linux")]
mod unread;
#[cfg(target_os = "linux")]
mod wear;
