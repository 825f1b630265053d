//! Support for the tests of the other crates: an MQTT client, processes, certificates and a web server.
//!
//! Start with [`Daemon`], which runs `dunlin` like an operator does, and [`Client`], which can send any packet, valid
//! or not. [`Wait`] polls for a condition. Functions panic instead of returning errors, every wait has a time limit,
//! and dropping a process or server stops it.
//!
//! The crate contains no broker. It runs the binary that Cargo has built, so a change in the broker doesn't rebuild it.

pub mod backlog;
mod client;
mod daemon;
pub mod damage;
pub mod durable;
pub mod emqx;
pub mod families;
pub mod fleet;
pub mod flow;
mod frame;
pub mod http;
pub mod managed;
#[cfg(target_os = "linux")]
mod mosquitto;
#[cfg(target_os = "linux")]
mod namespace;
pub mod oidc;
pub mod plugin_code;
#[cfg(target_os = "linux")]
mod ports;
mod program;
mod scale;
pub mod settings;
#[cfg(target_os = "linux")]
mod signal;
pub mod tenants;
pub mod tls;
mod values;
mod wait;

pub use client::{Client, Dial};
pub use daemon::events::Events;
pub use daemon::{Daemon, LISTENER, dial};
pub use frame::Frame;
#[cfg(target_os = "linux")]
pub use mosquitto::Mosquitto;
#[cfg(target_os = "linux")]
pub use namespace::{run_each_isolated, run_isolated};
#[cfg(target_os = "linux")]
pub use ports::free_port;
pub use program::{Program, binary, input, installed, script};
pub use scale::scaled;
#[cfg(target_os = "linux")]
pub use signal::send_signal;
pub use values::{BOTH, fresh, id, properties};
pub use wait::Wait;
