//! Thread-local state of the mocked broker.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::peer::Peer;
use crate::{
    Qos,
    calls::{Error, Level, Metadata, NameType, Request, Response, TcpError, TokenError},
};

/// Initial time: 2026-01-01T00:00:00Z.
const START_TIME: Duration = Duration::from_secs(1_767_225_600);

type Http = Box<dyn FnMut(&Request) -> Result<Response, Error>>;
type Tcp = Box<dyn FnMut(&str, u16) -> Result<Box<dyn Peer>, TcpError>>;
type Tokens = Box<dyn FnMut(&str, &str) -> Result<String, TokenError>>;

thread_local! {
    static BROKER: RefCell<Broker> = RefCell::new(Broker {
        wall: START_TIME,
        monotonic: Duration::from_secs(1),
        ..Broker::default()
    });
    // The test's callbacks are stored outside `BROKER`, because they may borrow it while they run.
    pub(super) static HTTP: RefCell<Option<Http>> = const { RefCell::new(None) };
    pub(super) static TCP: RefCell<Option<Tcp>> = const { RefCell::new(None) };
    pub(super) static TOKENS: RefCell<Option<Tokens>> = const { RefCell::new(None) };
}

#[derive(Default)]
pub(super) struct Broker {
    pub wall: Duration,
    pub monotonic: Duration,
    /// Time of the call to [`real_clock`]. The clocks add the time since then.
    pub running_since: Option<Instant>,
    pub random: u64,
    pub keys: BTreeMap<String, Vec<u8>>,
    /// Accepted audiences by key set.
    pub audiences: BTreeMap<String, Vec<String>>,
    pub passwords: BTreeMap<String, Vec<u8>>,
    pub metadata: BTreeMap<(usize, Metadata), String>,
    pub alternative_names: Vec<(NameType, String)>,
    pub fingerprint: Option<String>,
    pub lines: Vec<(Level, String)>,
    pub counters: BTreeMap<String, u64>,
    pub gauges: BTreeMap<String, f64>,
    pub published: Vec<Published>,
    pub disconnected: Vec<String>,
    pub invalidated: u64,
}

impl Broker {
    pub fn elapsed(&self) -> Duration {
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

/// Sets the function that answers the plugin's attempts to connect to a host and port.
///
/// The function can return a [`Server`](super::Server), a [`std::net::TcpStream`] or another [`Peer`].
pub fn tcp(connect: impl FnMut(&str, u16) -> Result<Box<dyn Peer>, TcpError> + 'static) {
    TCP.set(Some(Box::new(connect)));
}

/// Advances the wall clock and the monotonic clock.
pub fn pass(time: Duration) {
    with(|broker| {
        broker.wall += time;
        broker.monotonic += time;
    });
}

pub(super) fn with<R>(work: impl FnOnce(&mut Broker) -> R) -> R {
    BROKER.with_borrow_mut(work)
}
