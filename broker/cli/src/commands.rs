//! Implementations of all commands except `dunlin serve`.

mod api_client;
mod api_connection;
mod bridges;
mod check;
mod clients;
mod cluster;
mod credentials;
mod drops;
pub mod history;
mod import;
pub mod live;
pub mod operator;
mod output;
pub(crate) mod owner;
mod passwd;
mod plugin;
mod reference;
mod screen;
mod store;
mod table;
mod top;
pub mod topics;

pub use bridges::bridges;
pub use check::{Findings, check, report};
pub use cluster::cluster;
pub use drops::drops;
pub use import::import;
pub use output::print;
pub use passwd::passwd;
pub use plugin::plugin;
pub use reference::reference;
pub use store::store;
pub use top::top;
