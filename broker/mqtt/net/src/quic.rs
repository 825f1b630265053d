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
//!
//! Source addresses can be forged, so only validated ones count towards connection limits, and failed handshakes never
//! cause bans. The broker sends a Retry if there are many unvalidated handshakes, or the handshake rate is exhausted.
//!
//! Bans, address limits and the loopback rule are checked again after each move. quinn reports a new address before it
//! has validated it, so a client can count towards a forged address, and a move never makes it local. For a relayed
//! client, only the relaying node knows and checks its moves.
//!
//! PING frames keep NAT bindings and idle timeouts alive, so only the MQTT keep alive ends idle connections. Dead peers
//! time out as with TCP keepalive.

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
