//! Mock of the broker for native tests.
//!
//! The state is thread-local, so each test has its own mock. Initially, the time is fixed at
//! 2026-01-01T00:00:00Z, there are no key sets, and HTTP requests and TCP connections fail.
//!
//! ```
//! use dunlin_sdk::{http, mock};
//!
//! mock::http(|request| {
//!     assert_eq!(request.url, "https://example.org/who");
//!     Ok(http::Response::new(200, "alice"))
//! });
//! let response = http::Request::get("https://example.org/who").send()?;
//! assert_eq!(response.body, b"alice");
//! # Ok::<(), http::Error>(())
//! ```

use std::{
    hash::{BuildHasher, RandomState},
    time::{Duration, Instant, SystemTime},
};

use crate::calls::{Error, Level, Metadata, NameType, Request, Response, TokenError};
use state::{HTTP, TOKENS, with};

pub(crate) mod imports;
mod peer;
mod server;
mod state;
mod token;

pub use peer::Peer;
pub use server::Server;
pub use state::{Published, pass, tcp};

/// Sets the function that answers the plugin's HTTP requests.
pub fn http(answer: impl FnMut(&Request) -> Result<Response, Error> + 'static) {
    HTTP.set(Some(Box::new(answer)));
}

/// Makes the clocks follow the real time, and the random bytes differ between runs. For tests with
/// real servers.
pub fn real_clock() {
    with(|broker| {
        broker.wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        broker.monotonic += broker.elapsed();
        broker.running_since = Some(Instant::now());
        broker.random = RandomState::new().hash_one(broker.wall) / 2;
    });
}

/// Sets the wall clock to a time since 1970-01-01T00:00:00Z.
pub fn time(wall: Duration) {
    with(|broker| broker.wall = wall.saturating_sub(broker.elapsed()));
}

/// Adds a key set with a shared secret.
///
/// [`sign`] creates tokens for it (HS256), and
/// [`crypto::verify_token`](crate::crypto::verify_token) accepts them.
pub fn keys(key_set: impl Into<String>, secret: impl Into<Vec<u8>>) {
    with(|broker| broker.keys.insert(key_set.into(), secret.into()));
}

/// Sets the `audiences` of a key set added by [`keys`]. A token's `aud` must name one of them. Without
/// any, only tokens without `aud` are accepted.
pub fn audiences(key_set: impl Into<String>, audiences: &[&str]) {
    let audiences = audiences.iter().map(|name| (*name).to_owned()).collect();
    with(|broker| broker.audiences.insert(key_set.into(), audiences));
}

/// Creates a token with these claims (a JSON object) for a key set added by [`keys`].
///
/// # Panics
/// If the key set doesn't exist.
pub fn sign(key_set: &str, claims: &str) -> String {
    let secret = with(|broker| broker.keys.get(key_set).cloned());
    match secret {
        Some(secret) => token::sign(&secret, claims),
        None => panic!("unknown key set {key_set}; add it with mock::keys"),
    }
}

/// Sets the function that answers [`crypto::verify_token`](crate::crypto::verify_token) instead of
/// the key sets added by [`keys`].
pub fn tokens(answer: impl FnMut(&str, &str) -> Result<String, TokenError> + 'static) {
    TOKENS.set(Some(Box::new(answer)));
}

/// Registers `hash` as the hash of `password` for
/// [`crypto::verify_password`](crate::crypto::verify_password).
pub fn password(hash: impl Into<String>, password: impl Into<Vec<u8>>) {
    with(|broker| broker.passwords.insert(hash.into(), password.into()));
}

/// Sets the values that [`Batch::metadata`](crate::connector::Batch::metadata) returns, each for the
/// message at an index. Replaces all earlier values.
pub fn metadata<V: Into<String>>(values: impl IntoIterator<Item = (usize, Metadata, V)>) {
    let entry = |(index, field, value): (_, _, V)| ((index, field), value.into());
    let values = values.into_iter().map(entry).collect();
    with(|broker| broker.metadata = values);
}

/// Sets the values that the functions in [`certificate`](mod@crate::certificate) return. Replaces all
/// earlier values.
pub fn certificate<N: Into<String>>(
    alternative_names: impl IntoIterator<Item = (NameType, N)>,
    fingerprint: Option<&str>,
) {
    let entry = |(name_type, name): (_, N)| (name_type, name.into());
    let names = alternative_names.into_iter().map(entry).collect();
    with(|broker| {
        broker.alternative_names = names;
        broker.fingerprint = fingerprint.map(Into::into);
    });
}

/// Returns all logged lines.
pub fn lines() -> Vec<(Level, String)> {
    with(|broker| broker.lines.clone())
}

/// Returns the value of a counter.
pub fn counter(name: &str) -> u64 {
    with(|broker| broker.counters.get(name).copied().unwrap_or(0))
}

/// Returns the value of a gauge.
pub fn gauge(name: &str) -> Option<f64> {
    with(|broker| broker.gauges.get(name).copied())
}

/// Returns all published messages.
pub fn published() -> Vec<Published> {
    with(|broker| broker.published.clone())
}

/// Returns the client IDs that the plugin has disconnected.
pub fn disconnected() -> Vec<String> {
    with(|broker| broker.disconnected.clone())
}

/// Returns how often the plugin has invalidated its cached answers.
pub fn invalidated() -> u64 {
    with(|broker| broker.invalidated)
}
