//! MQTT sessions as state machines without I/O, for the server and the client.
//!
//! A session receives decoded packets and the current time. It appends outgoing bytes to a buffer and returns at most
//! one [`ClientRequest`] per packet. It has no socket, clock, task or queue: its driver (`dunlin-connection`) handles
//! the request and passes back the result.
//!
//! ```text
//!               packet                     ClientRequest::Publish, Subscribe, ...
//!   decode ───────────────▶ Server::receive ───────────────▶ driver ──▶ router
//!                                  │ acknowledgements               │
//!                                  ▼                                │
//!   socket ◀────────────────── out: Vec<u8> ◀── acknowledge, send_suback, deliver
//! ```
//!
//! A connection starts as [`Handshake`] and becomes a [`Server`] with CONNACK. [`SessionState`] is the part of a
//! session that outlives the connection. [`Client`] is the other side, for bridges, tools and tests:
//! [`client::Options::connect`] starts it, and it returns [`client::Event`]s.
//!
//! This crate doesn't route or store messages and doesn't check permissions.
//!
//! Start reading at [`Server::receive`], then `outbound.rs` and `inbound.rs`, which implement the QoS flows for both
//! sides.
#![forbid(unsafe_code)]

mod alias;
mod broker_properties;
pub mod client;
mod delivery;
mod encode;
mod failure;
mod handshake;
mod id;
mod idle_state;
mod inbound;
mod incoming;
mod message;
mod message_limits;
mod message_number;
mod outbound;
mod packed_source;
mod packet_id_set;
mod provenance;
mod send_context;
mod server;
mod server_options;
mod will;

pub use broker_properties::{BRIDGE_PROPERTY, PURGE_REASON_STRING};
pub use client::Client;
pub use delivery::{Delivery, Identifiers};
pub use failure::Failure;
pub use handshake::{AcceptOptions, Handshake, Negotiated};
pub use id::{MessageId, SessionId};
pub use idle_state::IdleSessionState;
pub use inbound::{Acknowledgement, DeferredAck, Inbound, ReceivedPublish};
pub use incoming::{IncomingPublish, ResolvedTopic};
pub use message::{Arrival, Message, MessageParts};
pub use message_limits::MessageLimit;
pub use message_number::MessageNumber;
pub use outbound::{Outbound, SendOutcome};
pub use provenance::{PROVENANCE_PROPERTY, Provenance, ProvenanceProperties};
pub use server::burst::{may_receive_burst, receive_in_burst, write_burst};
pub use server::receive::{AckOutcome, ClientDisconnect, ClientRequest, FinishedDelivery};
pub use server::{Server, SessionState};
pub use server_options::ServerOptions;
pub use will::Will;
