//! Resolves the names of nodes with a deadline, and remembers their last addresses.
//!
//! `getaddrinfo` has no deadline and can't be cancelled: it takes 10 seconds or more if the DNS server doesn't respond.
//! Each lookup therefore has its own thread. Tokio's blocking threads aren't used, because a runtime waits for them when
//! it stops.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long callers wait for a lookup, counted from its start. A later result is remembered for the next attempt.
pub(crate) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of names that are remembered or being resolved.
const MAX_NAMES: usize = 1024;

/// Resolver that uses the name service of the operating system.
pub(crate) static SYSTEM_RESOLVER: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::new(|name| Ok(name.to_socket_addrs()?.collect())));

/// Prepares to try `addresses` (`host:port`) one after another, so that an unresponsive DNS server delays the attempts
/// only once. Starts to resolve all names, and returns the IP addresses followed by the names.
pub fn order_for_connecting(addresses: &[String]) -> Vec<&String> {
    let (mut literals, names): (Vec<_>, Vec<_>) = addresses
        .iter()
        .partition(|it| parse_ip_literal(it).is_some());
    for name in &names {
        // An error is reported when the name is used.
        let _ = SYSTEM_RESOLVER.start(name);
    }
    literals.extend(names);
    literals
}

/// Returns the socket address in `address` (`host:port`) if the host is an IP address.
pub(crate) fn parse_ip_literal(address: &str) -> Option<SocketAddr> {
    address.parse().ok()
}

type LookupResult = Result<Vec<SocketAddr>, String>;
type LookupFunction = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

pub(crate) struct Resolver {
    look_up: Arc<LookupFunction>,
    names: Arc<Mutex<HashMap<String, KnownName>>>,
}

#[derive(Default)]
struct KnownName {
    /// Result of the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// Lookup in progress, which all callers share.
    running: Option<Lookup>,
}

#[derive(Clone)]
struct Lookup {
    deadline: Instant,
    result: watch::Receiver<Option<LookupResult>>,
}

impl Resolver {
    /// Creates a resolver that calls the blocking function `look_up`.
    pub fn new(
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            look_up: Arc::new(look_up),
            names: Arc::default(),
        }
    }

    /// Returns the current addresses of `name` (`host:port`), or an error for display.
    pub async fn resolve(&self, name: &str) -> LookupResult {
        let mut lookup = self.start(name)?;
        let finished = timeout_at(lookup.deadline, lookup.result.wait_for(Option::is_some)).await;
        let result = finished.ok().and_then(|result| result.ok()?.clone());
        result.unwrap_or_else(|| {
            let seconds = RESOLVE_TIMEOUT.as_secs();
            Err(format!("the DNS server did not respond within {seconds} s"))
        })
    }

    /// Returns the addresses that `name` had when it was last resolved.
    pub fn last_addresses(&self, name: &str) -> Vec<SocketAddr> {
        let names = self.names.lock();
        let known = names.get(name);
        known.map_or_else(Vec::new, |known| known.addresses.clone())
    }

    /// Starts a lookup of `name`, or returns the one in progress.
    fn start(&self, name: &str) -> Result<Lookup, String> {
        let mut names = self.names.lock();
        if names.len() >= MAX_NAMES && !names.contains_key(name) {
            names.retain(|_, known| known.running.is_some());
            if names.len() >= MAX_NAMES {
                return Err("too many DNS lookups are in progress".into());
            }
        }
        let known = names.entry(name.to_owned()).or_default();
        if let Some(lookup) = &known.running {
            return Ok(lookup.clone());
        }
        let (finished, result) = watch::channel(None);
        let (look_up, names, name) = (self.look_up.clone(), self.names.clone(), name.to_owned());
        let thread = std::thread::Builder::new().name("resolver".into());
        let started = thread.spawn(move || {
            let result = look_up(&name).map_err(|error| error.to_string());
            if let Some(known) = names.lock().get_mut(&name) {
                known.running = None;
                if let Ok(addresses) = &result {
                    known.addresses.clone_from(addresses);
                }
            }
            finished.send_replace(Some(result));
        });
        started.map_err(|error| format!("cannot start a thread: {error}"))?;
        let deadline = Instant::now() + RESOLVE_TIMEOUT;
        Ok(known.running.insert(Lookup { deadline, result }).clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ip_addresses_are_tried_before_names() {
        let addresses = ["localhost:1", "127.0.0.1:2", "[::1]:3"].map(String::from);
        let ordered = order_for_connecting(&addresses);
        assert_eq!(ordered, ["127.0.0.1:2", "[::1]:3", "localhost:1"]);
    }
}
