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
    cell::RefCell,
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    time::{Duration, Instant, SystemTime},
};

use crate::{
    Qos,
    calls::{Error, Level, Request, Response, TcpError, TokenError},
};

pub(crate) mod imports;
mod peer;
mod server;
mod token;

pub use peer::Peer;
pub use server::Server;

/// Initial time: 2026-01-01T00:00:00Z.
const START_TIME: Duration = Duration::from_secs(1_767_225_600);

type Http = Box<dyn FnMut(&Request) -> Result<Response, Error>>;
type Tcp = Box<dyn FnMut(&str, u16) -> Result<Box<dyn Peer>, TcpError>>;
type Tokens = Box<dyn FnMut(&str, &str) -> Result<String, TokenError>>;

thread_local! {
    static BROKER: RefCell<Broker> = RefCell::default();
    // Separate from `BROKER`, because these functions may access it.
    static HTTP: RefCell<Option<Http>> = const { RefCell::new(None) };
    static TCP: RefCell<Option<Tcp>> = const { RefCell::new(None) };
    static TOKENS: RefCell<Option<Tokens>> = const { RefCell::new(None) };
}

struct Broker {
    wall: Duration,
    monotonic: Duration,
    /// Time of the call to [`real_clock`]. The clocks add the time since then.
    running_since: Option<Instant>,
    random: u64,
    keys: BTreeMap<String, Vec<u8>>,
    passwords: BTreeMap<String, Vec<u8>>,
    lines: Vec<(Level, String)>,
    counters: BTreeMap<String, u64>,
    gauges: BTreeMap<String, f64>,
    published: Vec<Published>,
    disconnected: Vec<String>,
    invalidated: u64,
}

impl Default for Broker {
    fn default() -> Self {
        Broker {
            wall: START_TIME,
            monotonic: Duration::from_secs(1),
            running_since: None,
            random: 0,
            keys: BTreeMap::new(),
            passwords: BTreeMap::new(),
            lines: Vec::new(),
            counters: BTreeMap::new(),
            gauges: BTreeMap::new(),
            published: Vec::new(),
            disconnected: Vec::new(),
            invalidated: 0,
        }
    }
}

impl Broker {
    fn elapsed(&self) -> Duration {
        self.running_since
            .map_or(Duration::ZERO, |start| start.elapsed())
    }
}

/// Message published by the plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// Topic name.
    pub topic: String,
    /// Application payload.
    pub payload: Vec<u8>,
    /// QoS level.
    pub qos: Qos,
    /// RETAIN flag.
    pub retain: bool,
}

/// Sets the function that answers the plugin's HTTP requests.
pub fn http(answer: impl FnMut(&Request) -> Result<Response, Error> + 'static) {
    HTTP.set(Some(Box::new(answer)));
}

/// Sets the function that answers the plugin's attempts to connect to a host and port.
///
/// The function can return a [`Server`], a [`std::net::TcpStream`] or another [`Peer`].
pub fn tcp(connect: impl FnMut(&str, u16) -> Result<Box<dyn Peer>, TcpError> + 'static) {
    TCP.set(Some(Box::new(connect)));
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

/// Advances the wall clock and the monotonic clock.
pub fn pass(time: Duration) {
    with(|broker| {
        broker.wall += time;
        broker.monotonic += time;
    });
}

/// Adds a key set with a shared secret.
///
/// [`sign`] creates tokens for it (HS256), and
/// [`crypto::verify_token`](crate::crypto::verify_token) accepts them.
pub fn keys(key_set: impl Into<String>, secret: impl Into<Vec<u8>>) {
    with(|broker| broker.keys.insert(key_set.into(), secret.into()));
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

fn with<R>(work: impl FnOnce(&mut Broker) -> R) -> R {
    BROKER.with_borrow_mut(work)
}
