//! Implementations of all commands except `dunlin serve`.

mod api_client;
mod api_connection;
mod bridges;
mod check;
mod clients;
mod cluster;
mod credentials;
mod drops;
pub(crate) mod history;
mod import;
pub(crate) mod live;
pub(crate) mod operator;
mod output;
pub(crate) mod owner;
mod passwd;
mod plugin;
mod reference;
mod screen;
mod store;
mod table;
mod top;
pub(crate) mod topics;

pub(crate) use bridges::bridges;
pub(crate) use check::check;
pub use check::{Findings, report};
pub(crate) use cluster::cluster;
pub(crate) use drops::drops;
pub(crate) use import::import;
pub(crate) use output::print;
pub(crate) use passwd::passwd;
pub(crate) use plugin::plugin;
pub(crate) use reference::reference;
pub(crate) use store::store;
pub(crate) use top::top;
