//! Blocking HTTP/1.1 client for plugins, sign-ins, webhooks, telemetry and commands.
//!
//! ```text
//!   Client::send -> AddressCheck, if any -> idle connection from the pool, or
//!                   Socket (direct or through the outbound proxy) and TLS -> Response<Body>
//! ```
//!
//! Every wait ends at the request's deadline or on [`Cancellation`]. This is the only crate that uses `ureq`, which
//! encodes the messages and keeps the pool.
//!
//! The crate has no policies. Its users decide which origins are allowed, and whether to follow a redirect or to repeat
//! a request. It ignores proxies in environment variables, and doesn't support HTTP/2, cookies or compressed bodies.
//!
//! Start reading at `client.rs`, then `transport.rs`. The TCP client of plugins uses the module [`tcp`] directly.
#![forbid(unsafe_code)]

mod authorization;
mod body;
mod client;
mod error;
mod route;
mod settings;
pub mod tcp;
mod tls;
mod transport;

pub use body::Body;
pub use client::Client;
pub use error::{Denied, Error};
pub use http;
pub use route::AddressCheck;
pub use settings::ClientSettings;
pub use tcp::cancellation::Cancellation;
pub use tcp::stream::Watchdog;
pub use tls::Tls;
