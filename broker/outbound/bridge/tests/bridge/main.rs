//! Tests bridges between a `dunlin` and a `mosquitto` process, and webhooks.

mod brokers;
mod client;
mod downgrades;
mod errors;
mod forwarding;
mod restarts;
mod speed;
mod stalled_store;
mod starting;
#[cfg(feature = "webhooks")]
mod webhook;
