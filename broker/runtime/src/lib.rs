//! Starts, reloads and stops a broker.

mod broker;
mod client_gate;
mod error;
mod fallback;
mod file_watch;
mod main_loop;
mod parent;
mod reload;
mod serve;
mod shutdown;
mod start;

pub use error::Error;
pub use serve::run;
