//! MQTT over QUIC, with a quinn client and a broker process.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod client_certificates;
mod configuration;
mod connections;
mod fixture;
mod lifecycle;
#[cfg(target_os = "linux")]
mod moves;
#[cfg(target_os = "linux")]
mod relay;
