//! Name resolution with a deadline.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use dunlin_net::client::Host;

use super::cancellation::Cancellation;
use super::error::TcpError;

/// Maximum number of concurrent DNS lookups of one resolver. A lookup with the system's resolver
/// cannot be cancelled, so it can occupy a thread beyond the deadline.
const MAX_LOOKUPS: usize = 64;

/// Interval at which a thread that waits for a lookup checks for cancellation.
const CANCELLATION_INTERVAL: Duration = Duration::from_millis(100);

/// Function that resolves a host name.
pub(crate) type Lookup = Arc<dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync>;

/// Resolves host names on separate threads, because the system's resolver doesn't support
/// deadlines.
pub(crate) struct NameResolver {
    lookup: Lookup,
    lookups: Arc<AtomicUsize>,
}

impl NameResolver {
    pub(crate) fn new(lookup: Lookup) -> Self {
        Self {
            lookup,
            lookups: Arc::default(),
        }
    }

    /// Returns the addresses of a host, without checking them.
    pub(crate) fn addresses(
        &self,
        host: &Host,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Vec<IpAddr>, TcpError> {
        match host {
            Host::Address(address) => Ok(vec![*address]),
            // `localhost` always stands for a loopback address (RFC 6761, 6.3).
            Host::Name(name) if name == "localhost" => {
                Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()])
            }
            Host::Name(name) => self.resolve(name.clone(), deadline, cancellation),
        }
    }

    /// Returns the addresses of a host name, without checking them.
    pub(crate) fn resolve(
        &self,
        name: String,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Vec<IpAddr>, TcpError> {
        let permit = LookupPermit::try_acquire(&self.lookups)
            .ok_or_else(|| TcpError::failed("too many concurrent DNS lookups"))?;
        let (answer, answered) = mpsc::sync_channel(1);
        let lookup = Arc::clone(&self.lookup);
        thread::Builder::new()
            .name("dunlin-resolve".to_owned())
            .spawn(move || {
                let _permit = permit;
                let found = lookup(&name);
                // Ignores the error if the deadline has passed and the caller no longer waits for
                // the addresses.
                let _ =
                    answer.send(found.map_err(|error| format!("cannot resolve {name}: {error}")));
            })?;
        loop {
            cancellation.check()?;
            let remaining = deadline.saturating_duration_since(Instant::now());
            match answered.recv_timeout(remaining.min(CANCELLATION_INTERVAL)) {
                Ok(result) => return result.map_err(TcpError::Failed),
                Err(mpsc::RecvTimeoutError::Timeout) if remaining > CANCELLATION_INTERVAL => {}
                Err(mpsc::RecvTimeoutError::Timeout) => return Err(TcpError::TimedOut),
                Err(mpsc::RecvTimeoutError::Disconnected) => {
                    return Err(TcpError::failed("host not found"));
                }
            }
        }
    }
}

/// Returns the system's resolver, which uses the hosts file, DNS and other configured sources.
pub(crate) fn system_lookup() -> Lookup {
    Arc::new(|name| {
        Ok((name, 0)
            .to_socket_addrs()?
            .map(|address| address.ip())
            .collect())
    })
}

/// Permission for one of `MAX_LOOKUPS` concurrent DNS lookups, released when dropped.
struct LookupPermit(Arc<AtomicUsize>);

impl LookupPermit {
    fn try_acquire(lookups: &Arc<AtomicUsize>) -> Option<Self> {
        let more = |taken| (taken < MAX_LOOKUPS).then_some(taken + 1);
        lookups
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, more)
            .ok()?;
        Some(Self(Arc::clone(lookups)))
    }
}

impl Drop for LookupPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
