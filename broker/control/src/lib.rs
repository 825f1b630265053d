//! Puts the catalog into effect on a node. This crate uses no files, sockets or threads, so the simulator runs all of it.
//!
//! ```text
//!  client_gate                       holds new clients back until the node has the current catalog
//!  policies                          passes users and rules to the listeners
//!  review  session_terms  sessions   applies them to existing sessions
//! ```
#![forbid(unsafe_code)]

mod client_gate;
mod policies;
mod review;
mod session_terms;
pub mod sessions;

pub use client_gate::ClientGate;
pub use policies::ManagedPolicies;
pub use review::{ReviewCompletion, SessionReview};
pub use session_terms::SessionTerms;
