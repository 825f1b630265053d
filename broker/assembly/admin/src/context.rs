//! State and handles of the running broker, which API handlers use.

mod broker;
pub mod census;
mod config;
pub mod increases;
pub mod lags;
mod live_stats;
mod mqtt;
mod mqtt_login;
pub(crate) mod open_metrics;
pub(crate) mod reader_counts;
pub mod records;
mod reloaded;
mod settings;
mod tls;
mod token_updates;
pub(crate) mod tokens;
pub mod trends;
pub(crate) mod waiting_requests;

pub use broker::Admin;
pub use config::{ActiveConfig, ReloadError, ReloadReply, ReloadRequest};
pub use live_stats::{Counts, Flood, LiveStats};
pub use mqtt::MqttEndpoint;
pub use reader_counts::ReaderCounts;
pub use reloaded::Reloaded;
pub use tls::AdminTls;
pub use tokens::AdminTokens;
pub use waiting_requests::WaitingRequests;
