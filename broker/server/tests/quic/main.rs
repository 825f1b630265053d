//! MQTT over QUIC, with a quinn client and a broker process.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

#[path = "../support/daemon.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod daemon;
#[path = "../support/ports.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod ports;
#[path = "../support/mod.rs"]
mod support;

mod configuration;
mod connections;
mod fixture;
mod lifecycle;
#[cfg(target_os = "linux")]
mod moves;
#[cfg(target_os = "linux")]
mod relay;
