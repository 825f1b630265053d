//! MQTT over QUIC for clients: one bidirectional stream per connection.
//!
//! ```text
//!  accepting thread   UDP socket ─▶ Endpoint ─▶ QuicListener::accept ─▶ QuicIncoming
//!                                      │ packets, by connection ID           │
//!  worker                              ╰─▶ driver task ◀───────────── QuicTransport::accept
//!                                              ╰─▶ QuicStream
//! ```
//!
//! The accepting thread only receives packets and routes them. The worker decrypts, encrypts and sends them.

mod address_watch;
mod endpoint;
mod error;
mod keep_alive;
mod keys;
mod listener;
mod runtime;
mod session;
mod stream;
mod stream_limit;
mod transport;

pub use endpoint::QuicPort;
pub use error::QuicError;
pub(crate) use error::tls_alert;
pub(crate) use listener::{QuicIncoming, QuicListener};
pub(crate) use transport::QuicTransport;
