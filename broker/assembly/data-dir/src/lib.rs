//! The data directory of a running broker: opens its store, and keeps it healthy.
//!
//! ```text
//!  backup       collects the stores of all nodes, also on a schedule
//!  scrub        finds damaged files, and has them repaired
//!  storage      opens, restores and repairs the store, and keeps its disk budget
//!  disk_watch   detects a stalled disk
//!  ports        traits through which backups and scrubs use the cluster
//! ```
//!
//! The formats are in `dunlin-log`, `dunlin-journal` and `dunlin-backup`. Repair from another node's copy is in
//! `dunlin-replication` and `dunlin-failover`. Start reading at [`storage`].
#![forbid(unsafe_code)]

pub mod backup;
pub mod disk_watch;
pub mod ports;
pub mod scrub;
pub mod storage;
