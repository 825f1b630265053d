//! Guarantees of connectors. The tests play both the plugin and the local broker.

mod fixture;
mod local_broker;
mod plugin;
mod receiving;
mod replacing;
mod sending;
mod skipping;
