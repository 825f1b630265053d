//! Load generator for any MQTT broker on this machine, used by `dunlin bench` and `benches/speed`.
//!
//! A single thread runs all publishers and subscribers. For plain TCP, it has its own epoll loop and shares only
//! `dunlin-codec` with the broker. TLS, WebSocket and QUIC use the outgoing connections of `dunlin-net`. The generator
//! tracks every message. Its main result is the broker's CPU time per delivery, which doesn't depend on the speed of
//! the generator.
//!
//! The generator connects only to loopback addresses. It is not a conformance test: a protocol violation by the broker
//! ends the run.
//!
//! Start reading at [`traffic`], which measures what a [`plan`] describes. It runs an [`exchange`] of messages between
//! the clients of a [`fleet`], which a [`topology`] connects, and records them in a [`ledger`].
#![forbid(unsafe_code)]

mod broker_options;
pub mod devices;
pub mod error;
pub mod exchange;
pub mod fleet;
pub mod histogram;
pub mod idle;
pub mod ledger;
pub mod outbox;
pub mod payload;
pub mod plan;
pub mod poller;
pub mod process;
mod reactor;
pub mod report;
pub mod scenario;
mod sockets;
pub mod stamp;
pub mod stream;
pub mod subscribe;
pub mod topology;
pub mod traffic;
pub mod transport;
pub mod visits;
