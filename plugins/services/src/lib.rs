//! Services behind the imports of plugins: TCP and HTTP clients, token verification, metrics and
//! rate limits.
//!
//! The crate contains no WebAssembly, so it can be tested as ordinary Rust. `dunlin-plugins` calls
//! it when a plugin uses an import:
//!
//! | Import in `sdk/wit/0.1.0/host.wit` | Implementation |
//! |---|---|
//! | `http.send` | [`HttpClient::send`], blocks until the response or the deadline |
//! | `http.send` of connectors | [`ConnectorHttpClient::send`], also ends on [`Cancellation`] |
//! | `tcp.connection` | [`TcpClient::connect`] and [`TcpConnection`] |
//! | `crypto.verify-password` | [`Pbkdf2Hash::verify`], for the format that password files don't have |
//! | `crypto.verify-token` | [`KeySets::verify`], never waits for the network |
//! | `log.write`, `broker` | [`RateLimiter::try_acquire`] |
//! | `metrics.add`, `metrics.set` | [`PluginMetrics`], exported at `/metrics` |
//!
//! ```
//! use std::net::TcpListener;
//! use std::time::{Duration, Instant};
//!
//! use dunlin_plugin_services::{
//!     ClientTls, HttpClient, HttpError, KeySetSettings, KeySets, KeySource, Request, TokenError,
//! };
//!
//! // The client may not connect to this server, because its origin is not in the list.
//! let server = TcpListener::bind("127.0.0.1:0")?;
//! let tls = ClientTls::default();
//! let http = HttpClient::new(&[], &tls, None)?;
//! let request = Request {
//!     method: "GET".to_owned(),
//!     url: format!("http://{}/", server.local_addr()?),
//!     headers: Vec::new(),
//!     body: Vec::new(),
//! };
//! let answer = http.send(&request, Instant::now() + Duration::from_secs(5));
//! assert!(matches!(answer, Err(HttpError::NotGranted(_))));
//!
//! let devices = KeySetSettings {
//!     name: "devices".to_owned(),
//!     source: KeySource::Secret(vec![7; 32]),
//!     issuers: Vec::new(),
//!     audiences: vec!["mqtt".to_owned()],
//!     algorithms: vec!["HS256".to_owned()],
//! };
//! let sets = KeySets::new(&[devices], &tls, None)?;
//! assert_eq!(sets.verify("devices", "not.a.token", 1_700_000_000), Err(TokenError::Invalid));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Input from plugins, servers and files is untrusted: sizes, counts, durations and threads are
//! limited by constants next to the code that uses them. All types are `Sync`. The instances of a
//! plugin share them, except that each instance of a connector has its own clients.
//!
//! The crate deliberately doesn't
//!
//! - handle grants or plugin configuration: the host creates these types for each plugin, and loads
//!   no plugin whose imports are not granted;
//! - run asynchronously: the host calls blocking functions on separate threads;
//! - open connections or speak HTTP itself (see `dunlin-http-client`);
//! - retry requests, because only the plugin knows whether a request is idempotent;
//! - decrypt tokens (JWE) or use keys that a token contains or links to (`jwk`, `jku`, `x5u`);
//! - issue tokens, hash passwords (see `dunlin-auth`) or generate random bytes.
//!
//! Start reading at `http.rs`, then `http/guard.rs`, which rejects addresses that are not
//! allowed. For TCP, start at `tcp.rs`. For tokens, start at `keys.rs`, then `keys/token.rs`.
#![forbid(unsafe_code)]

mod error;
mod http;
mod keys;
mod metrics;
mod net;
mod pbkdf2_hash;
#[cfg(test)]
mod proxy_tests;
mod rate_limiter;
mod tcp;
#[cfg(test)]
mod test_server;

pub use dunlin_http_client::Cancellation;
pub use dunlin_net::client::OutboundProxy;
pub use error::SettingsError;
pub use http::{ConnectorHttpClient, HttpClient, HttpError, Request, Response};
pub use keys::{KeySetSettings, KeySets, KeySource, TokenError};
pub use metrics::{MetricValue, PluginMetrics};
pub use net::{error::TcpError, tls::ClientTls, tls::TlsFiles};
pub use pbkdf2_hash::{InvalidPbkdf2Hash, Pbkdf2Hash};
pub use rate_limiter::RateLimiter;
pub use tcp::{TcpClient, TcpConnection, TcpGrants};
