//! The disk store. It keeps sessions, their queues and retained messages through crashes and power loss.
//!
//! ```text
//!  router ── record(changes) ──▶ DiskStore ── one record ──▶ log ──▶ files
//!                                    │                        │
//!                                    ▼                        ▼ at the next start
//!                        dunlin_journal::StoreState ◀── all changes of all records
//! ```
//!
//! [`DiskStore`] writes changes as records of a log (`dunlin-log`). It also applies them to a
//! [`StoreState`](dunlin_journal::StoreState) in memory, which tells the compaction which data is still live. The
//! router has its own queues and its own index of retained messages, but shares the messages. Only the store has the
//! backlog of a long queue: the [`Pager`] writes it to files, and passes its messages to the router when the client
//! needs them.
//!
//! Start reading in `disk.rs`. [`inspect()`] reads a store for command-line tools, and [`Salvage`] repairs one.
#![forbid(unsafe_code)]

mod backlog_space;
mod compact;
mod damage;
mod discard;
mod disk;
pub mod downtime;
mod history;
mod inspect;
mod journal;
mod loading;
mod open;
mod page_cache;
mod page_reader;
mod pager;
mod pager_signal;
mod pin;
mod preload;
mod prepend;
mod recovery;
mod replica_retained;
mod restore;
mod retention;
mod salvage;
mod scrub;
mod shared_payloads;
mod snapshot;
#[cfg(test)]
mod tests;
mod unapplied;

pub use backlog_space::BacklogSpace;
pub use damage::Damage;
pub use disk::DiskStore;
pub use inspect::{StoreContents, StoreTotals, inspect};
pub use page_reader::PageReader;
pub use pager::{NextStep, Pager, PagerOptions};
pub use pin::SegmentPin;
pub use preload::Preload;
pub use replica_retained::read_retained;
pub use restore::RestoreSummary;
pub use salvage::{Salvage, SalvageReport, SessionCopy, SessionLoss};
pub use scrub::scrub_file;
