//! Crash tests of a complete broker. Random clients use the real router, connections and store. Each crash either kills
//! only the broker, or is a power failure, in which the disk may lose unsynced data. All acknowledged messages must
//! survive. Only with `durability = "os"`, a power failure may lose recent ones.
//!
//! `world.rs` simulates the clients, `model.rs` tracks which messages they must receive, and `run.rs` runs and crashes
//! the broker. `syncs.rs` proves that each sync of the log is necessary. A run is reproducible from its seed.
//!
//! To run 10,000 crashes in release mode, or a single seed with a log of all events:
//!
//! ```text
//! DUNLIN_TEST_SCALE=100 cargo test --release -p dunlin-connection --test crash -- --nocapture
//! DUNLIN_CRASH_SEED=42 cargo test -p dunlin-connection --test crash nothing_ack -- --nocapture
//! ```
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod broker;
mod client;
mod inspect;
mod messages;
mod model;
mod points;
mod retained;
mod rng;
mod run;
mod sessions;
mod syncs;
mod wills;
mod wire;
mod world;
