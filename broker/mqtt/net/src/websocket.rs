//! MQTT over WebSocket.
//!
//! [`upgrade()`] answers the HTTP request of a client, [`request_upgrade`] sends one to a server. `frames` decodes
//! frames without I/O, and `stream` combines it with a socket. The crate `tungstenite` provides the handshake, header format,
//! opcodes and close codes. Its connection type is not used, because it collects complete messages, allocates the
//! announced message size, and keeps its buffers while a connection is idle.

mod client_upgrade;
pub(crate) mod frames;
mod stream;
mod upgrade;

pub use client_upgrade::WebSocketError;
pub(crate) use client_upgrade::request_upgrade;
pub(crate) use stream::WebSocket;
pub(crate) use upgrade::upgrade;
pub use upgrade::{
    UpgradeError, UpgradeRefusal, accept_upgrade, is_ip_or_localhost, is_same_origin,
};
