//! Shared parts of authentication plugins: a [`cache`] of results, and logins with the users, password hashes and
//! access rules of a database for mosquitto-go-auth, or the hashes of one for EMQX. The crate implements no database
//! protocol.
//!
//! Start reading at [`Logins`], which turns a [`Database`] into a plugin:
//!
//! ```text
//!   cache -> servers (read the account) -> password (verify the hash) -> rules (for the grant)
//! ```
#![forbid(unsafe_code)]

pub mod cache;
mod database;
mod emqx;
mod password;
mod plugin;
mod rules;
mod servers;

pub use database::{Account, Database, MAX_ANSWER_BYTES};
pub use emqx::is_superuser;
pub use plugin::Logins;
pub use rules::Filters;
