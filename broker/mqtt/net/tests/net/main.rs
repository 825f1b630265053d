//! Tests of listeners and handshakes with real sockets.
#![allow(missing_docs, reason = "tests")]
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod authority;
mod corpus;
mod plain;
mod proxy;
mod quic;
mod server;
mod tls;
mod tls_records;
mod websocket;
