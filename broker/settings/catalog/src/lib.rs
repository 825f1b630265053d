//! The catalog: users, access rules, bans, queues, streams, tokens, sign-ins and settings that operators change while the broker
//! runs, and the client IDs of bridges. Tenants and plugins are settings. Decision 094 explains the design.
//!
//! ```text
//!  Edit ── apply ──▶ next Catalog ── differences ──▶ Raft log, or the local log of a single broker
//!                                                                       │
//!          listeners, bans, queues, settings ◀── CatalogStore ◀─────────┘
//! ```
//!
//! A [`Catalog`] is one immutable version. Its records are [entries](dunlin_entries::Entries) that are parsed when they
//! are read, so cloning it is free, and each step above costs only as much as the change.
//!
//! This crate reaches the cluster and the disk only through traits, so the simulator runs all of it.
//! Each module uses only those below it:
//!
//! ```text
//!  store  waiter  settings_progress      the version in effect: commits changes, and follows the log
//!  files                                 the local log
//!  follow                                decides between the catalog of a node and that of its cluster
//!  version_6                             what a cluster with nodes of release 0.5.0 can store
//!  plan                                  the edits that lead to the queues, streams and rules of a file or version
//!  edit  superusers                      changes that operators request, and their limits
//!  user_changes  deadlines               rotations of passwords, and the dates at which users and passwords end
//!  check  compile  json                  validation, the form for access policies, and `access.json`
//!  settings                              versions of the managed settings
//!  objects                               queues, streams and rules as in a file, and their changes
//!  users rules feeds tenants             records
//!  profiles bans sign_ins tokens bridge_ids
//!  catalog  error                        versions and kinds of records
//!  observed                              a value for whose changes tasks can wait
//! ```
#![forbid(unsafe_code)]

pub mod bans;
mod bridge_ids;
mod catalog;
mod check;
mod compile;
mod deadlines;
pub mod edit;
mod error;
pub mod feeds;
pub mod files;
mod follow;
pub mod json;
pub mod objects;
mod observed;
pub mod plan;
pub mod profiles;
pub mod rules;
pub mod settings;
mod settings_progress;
pub mod sign_ins;
mod store;
pub mod superusers;
pub mod tenants;
pub mod tokens;
mod user_changes;
mod users;
mod version_6;
mod waiter;

pub use catalog::{Catalog, Head, Kind, Kinds, MAX_ENDED_LOGINS, shorten_author};
pub use dunlin_entries::{CommitError, SharedLog};
pub use error::InvalidRecord;
pub use settings_progress::SettingsProgress;
pub use store::{CatalogStore, LocalLog, StoreOptions, Update};
pub use waiter::CatalogWaiter;
