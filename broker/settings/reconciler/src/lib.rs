//! Starts and stops a node, and puts the catalog into effect on it. This crate uses no files, sockets or threads,
//! so the simulator runs all of it.
//!
//! ```text
//!  start  stop                       the order of a start · of a stop
//!  readiness                         checks that a returning node could start, before it takes its sessions back
//!  uploads                           distributes plugins and other uploaded files
//!  tenant_data                       deletes the sessions and messages of a tenant
//!  drain  pacing                     disconnect clients over a given time · as fast as the workers can
//!  partitions  message_limits        refuse a change of partitions · a message of the API or a plugin
//!  client_gate                       holds new clients back until the node has the current catalog
//!  policies                          passes users and rules to the listeners
//!  review  session_terms  sessions   applies them to existing sessions
//! ```
#![forbid(unsafe_code)]
#![allow(async_fn_in_trait, reason = "the futures stay on one thread")]

mod client_gate;
pub mod drain;
pub mod message_limits;
pub mod pacing;
pub mod partitions;
mod policies;
mod readiness;
mod review;
mod session_terms;
pub mod sessions;
mod start;
pub mod stop;
mod tenant_data;
mod uploads;

pub use client_gate::ClientGate;
pub use policies::ManagedPolicies;
pub use readiness::{Readiness, ReadinessChecks, keep_checking};
pub use review::{ReviewCompletion, SessionReview};
pub use session_terms::SessionTerms;
pub use start::{LOST_NODES_DELAY, StartOptions, StartSteps, start_node};
pub use tenant_data::{DeleteError, EraseError, TenantData};
pub use uploads::{
    MAX_UPLOAD_BYTES, Peers, UploadStore, fetch_uploads, files_lack_majority, serve_uploads,
};
