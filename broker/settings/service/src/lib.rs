//! The service through which the nodes of a cluster call each other.
//!
//! ```text
//!  calling node                               serving node
//!  Call::open ───────── Request ────────────▶ Dispatcher ──▶ Inbox of the request ──▶ handler
//!             ◀──────── frames, or opaque bytes such as MQTT and HTTP ──────────────▶
//! ```
//!
//! Each call has its own stream, and its first frame is a [`Request`]. This crate opens no connections and serves no
//! request: `dunlin-node` supplies the streams, and each part of the broker registers its handlers. Published messages
//! and the Raft log don't use calls.
//!
//! Start reading in `request.rs`, and continue in `dispatcher.rs`.
//!
//! # Adding a request
//!
//! 1. Add a variant to [`Request`], with `since` and the next cluster version. [`Call::open`] refuses it until the cluster
//!    has that version. The compiler and the tests then ask for its name, its [`Inbox`] and its expected bytes.
//! 2. Declare further frames with `wire_enum!`, give them limits with [`Frame`](dunlin_framing::Frame), and exchange them
//!    with a [`FrameStream`](dunlin_framing::FrameStream).
//! 3. Register the handler with [`Inbox::serve`], in the server and in the simulator.
#![forbid(unsafe_code)]

// The checks of the fuzz target name this crate, and its tests include them.
#[cfg(test)]
extern crate self as dunlin_service;

mod call;
mod client;
mod dispatcher;
#[cfg(test)]
mod formats;
mod frames;
mod request;

pub use call::Call;
pub use client::{RelayedClient, Serial};
pub use dispatcher::{Dispatcher, Inbox};
pub use frames::{BackupReply, BackupRequest, Confirmation, FilePiece};
pub use request::{ApiCaller, Request};
