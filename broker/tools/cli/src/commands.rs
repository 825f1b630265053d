//! Implementations of all commands except `dunlin serve`.

mod api_client;
mod api_endpoint;
mod api_liveness;
mod api_lookup;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod bans;
pub(crate) mod bridges;
pub(crate) mod bug_report;
pub(crate) mod check;
mod clients;
pub(crate) mod cluster;
pub(crate) mod config;
mod confirm;
mod credentials;
mod dead_letters;
pub(crate) mod drops;
pub(crate) mod feeds;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod live;
pub(crate) mod operator;
pub(crate) mod output;
pub(crate) mod owner;
pub(crate) mod passwd;
pub(crate) mod plugin;
mod progress;
mod reference;
mod reload;
pub(crate) mod request;
mod response_body;
pub(crate) mod restore;
mod screen;
mod scrub;
#[cfg(windows)]
pub(crate) mod service;
pub(crate) mod sign_ins;
pub(crate) mod store;
mod table;
pub(crate) mod template;
pub(crate) mod tenants;
pub(crate) mod tokens;
pub(crate) mod top;
pub(crate) mod topics;
pub(crate) mod users;

pub use check::{Findings, report};
#[doc(hidden)]
pub use users::parse_users;
