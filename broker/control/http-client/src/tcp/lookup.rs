//! Name resolution with a deadline.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use dunlin_net::client::{Authority, Host};

use super::cancellation::Cancellation;
use crate::error::Error;

/// Default for the maximum number of concurrent DNS lookups of one resolver. A lookup with the system's resolver
/// cannot be cancelled, so it can occupy a thread beyond the deadline.
const MAX_LOOKUPS: usize = 64;

/// Interval at which a thread that waits for a lookup checks for cancellation.
const CANCELLATION_INTERVAL: Duration = Duration::from_millis(100);

/// Function that resolves a host name in place of the system.
pub type Lookup = Arc<dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync>;

/// Resolves host names on separate threads, because the system's resolver doesn't support
/// deadlines. The default uses that resolver, with the hosts file, DNS and other configured sources.
#[derive(Default)]
pub struct NameResolver {
    lookup: Option<Lookup>,
    lookups: Arc<AtomicUsize>,
    /// Number of concurrent lookups that are allowed in addition to `MAX_LOOKUPS`.
    extra_lookups: usize,
}

impl NameResolver {
    /// Creates a resolver that asks `lookup` instead of the system.
    pub fn new(lookup: Lookup) -> Self {
        Self {
            lookup: Some(lookup),
            ..Self::default()
        }
    }

    /// Creates a resolver that asks the system, and has room for the lookups of `count` concurrent requests.
    pub fn for_concurrent_requests(count: usize) -> Self {
        Self {
            extra_lookups: count,
            ..Self::default()
        }
    }

    /// Returns the addresses of a server, without checking them.
    ///
    /// # Errors
    /// The lookup fails, takes too long or is cancelled.
    pub fn addresses(
        &self,
        server: &Authority,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Vec<SocketAddr>, Error> {
        let port = server.port;
        match &server.host {
            Host::Address(address) => Ok(vec![(*address, port).into()]),
            // `localhost` always stands for a loopback address (RFC 6761, 6.3).
            Host::Name(name) if name == "localhost" => Ok(vec![
                (Ipv4Addr::LOCALHOST, port).into(),
                (Ipv6Addr::LOCALHOST, port).into(),
            ]),
            Host::Name(name) => self.resolve(name.clone(), port, deadline, cancellation),
        }
    }

    fn resolve(
        &self,
        name: String,
        port: u16,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Vec<SocketAddr>, Error> {
        let permit = LookupPermit::try_acquire(&self.lookups, MAX_LOOKUPS + self.extra_lookups)
            .ok_or(Error::TooManyLookups)?;
        let (answer, answered) = mpsc::sync_channel(1);
        let lookup = self.lookup.clone();
        thread::Builder::new()
            .name("dunlin-resolve".to_owned())
            .spawn(move || {
                let found = look_up(lookup, &name, port);
                drop(permit);
                // Ignores the error if the deadline has passed and the caller no longer waits for
                // the addresses.
                let _ = answer.send(found.map_err(|error| Error::Resolve(name, error)));
            })?;
        loop {
            cancellation.check()?;
            let remaining = deadline.saturating_duration_since(Instant::now());
            match answered.recv_timeout(remaining.min(CANCELLATION_INTERVAL)) {
                Ok(result) => return result,
                Err(mpsc::RecvTimeoutError::Timeout) if remaining > CANCELLATION_INTERVAL => {}
                Err(mpsc::RecvTimeoutError::Timeout) => return Err(Error::TimedOut),
                Err(mpsc::RecvTimeoutError::Disconnected) => {
                    return Err(Error::NoAddress);
                }
            }
        }
    }
}

fn look_up(lookup: Option<Lookup>, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let Some(lookup) = lookup else {
        // Socket addresses keep the zone of a link-local address.
        return Ok((name, port).to_socket_addrs()?.collect());
    };
    let with_port = |address| SocketAddr::new(address, port);
    Ok(lookup(name)?.into_iter().map(with_port).collect())
}

/// Permission for one of the concurrent DNS lookups, released when dropped.
struct LookupPermit(Arc<AtomicUsize>);

impl LookupPermit {
    fn try_acquire(lookups: &Arc<AtomicUsize>, max: usize) -> Option<Self> {
        let more = |taken| (taken < max).then_some(taken + 1);
        lookups
            .try_update(Ordering::Relaxed, Ordering::Relaxed, more)
            .ok()?;
        Some(Self(Arc::clone(lookups)))
    }
}

impl Drop for LookupPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
