//! HTTP/1.1 client for plugins, sign-ins, webhooks, telemetry and commands.
//!
//! ```text
//!   Client::send -> AddressCheck, if any -> idle connection from the pool, or
//!                   Route (direct or through the outbound proxy) and TLS -> Response<Body>
//! ```
//!
//! `hyper-util` encodes the messages and keeps the pool. A request ends at its deadline, or when its future is dropped.
//! Threads without a runtime wait for it with a [`Waiter`].
//!
//! The crate has no policies. Its users decide which origins are allowed, and whether to follow a redirect or to repeat
//! a request. It ignores proxies in environment variables, and doesn't support HTTP/2, cookies or compressed bodies.
//!
//! Start reading at `client.rs`. `upload.rs` explains answers that arrive before the end of a request.
#![forbid(unsafe_code)]

mod body;
mod cancellation;
mod client;
mod connector;
mod error;
mod route;
mod settings;
mod upload;
mod waiter;
mod watchdog;
mod wire;

pub use body::Body;
pub use cancellation::Cancellation;
pub use client::Client;
pub use error::{Denied, Error};
pub use http;
pub use route::{AddressCheck, Route};
pub use settings::{ClientSettings, Tls};
pub use waiter::Waiter;
pub use watchdog::Watchdog;

/// Header fields that control the connection (RFC 9110, 7.2 and 7.6.1). If users could set them, client and server
/// might disagree about the length or the target of a message.
pub const CONNECTION_HEADERS: [&str; 11] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
