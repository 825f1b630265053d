//! Metrics of the broker, for Prometheus and for `GET stats`.

mod bridges;
mod broker;
pub mod exposition;
mod limits;
mod plugins;
mod process;
mod sample;
pub mod stats;
mod store;
mod traffic;
