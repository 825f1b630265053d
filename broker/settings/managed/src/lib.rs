//! Keeps what operators manage through the API in the data directory of a running broker.
//!
//! ```text
//!  documents   checks the files with managed users and bans
//!  bans        connects the ban table with the catalog
//!  catalog     opens the users, rules, queues and settings, and cleans up after deletions
//!  feeds       definitions of queues and streams, and their threads
//!  uploads     plugins and other files that managed settings name
//! ```
//!
//! The records and the rules for changing them are in `dunlin-catalog`, and `dunlin-reconciler` puts them into effect.
//! Start reading at [`catalog::file`].
#![forbid(unsafe_code)]

pub mod bans;
pub mod catalog;
pub mod documents;
pub mod feeds;
pub mod uploads;
