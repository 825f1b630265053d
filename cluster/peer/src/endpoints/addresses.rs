//! Connects to a node that has several addresses.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout};

use crate::identity::verify::CertificateRefusal;
use crate::resolver::{Resolver, SYSTEM_RESOLVER, parse_ip_literal};

/// Maximum number of addresses tried in one attempt to connect to a node.
const MAX_ADDRESSES: usize = 16;
/// Delay after which the next address of a node is tried in parallel (RFC 8305, 5).
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Reason why no connection to an address could be established.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConnectError {
    /// The local node refused the certificate of the node at the address.
    #[error("{0}")]
    Untrusted(CertificateRefusal),
    /// No node responded, or it refused the connection. The text is for display.
    #[error("{0}")]
    Failed(String),
}

impl ConnectError {
    /// Creates an error from the text of another one.
    pub fn failed(error: impl fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Reason why no address of a node led to a connection: the error of the first name that has an address. Later names
/// are fallbacks, such as a host name that resolves to a loopback address here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unreachable {
    /// Address that has failed, for display. `None` if the node has no address, or none that can be resolved.
    address: Option<String>,
    pub error: ConnectError,
}

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Some(address) => write!(f, "{address}: {}", self.error),
            None => self.error.fmt(f),
        }
    }
}

/// Tries the addresses of `names` (`host:port`), and returns the first successful connection. The next address is tried
/// when an attempt fails, or after a short delay.
///
/// IP addresses are tried first, while all names are resolved (RFC 8305, 3). If a lookup is slow or fails, the last
/// known addresses of the name are tried. They may be outdated, so `connect` must authenticate the node.
pub(crate) async fn connect_first<T, F>(
    names: &[String],
    connect: impl Fn(SocketAddr) -> F,
) -> Result<T, Unreachable>
where
    F: Future<Output = Result<T, ConnectError>>,
{
    connect_with(&SYSTEM_RESOLVER, names, connect).await
}

async fn connect_with<T, F>(
    resolver: &Resolver,
    names: &[String],
    connect: impl Fn(SocketAddr) -> F,
) -> Result<T, Unreachable>
where
    F: Future<Output = Result<T, ConnectError>>,
{
    let mut addresses = Vec::new();
    let mut lookups = FuturesUnordered::new();
    for (index, name) in names.iter().enumerate() {
        match parse_ip_literal(name) {
            Some(address) => addresses.push((index, address)),
            None => lookups.push(look_up(resolver, names, index, false)),
        }
    }
    let (mut failure, mut lookup_error) = (None, None);
    let mut failed_index = usize::MAX;
    let mut under_way = FuturesUnordered::new();
    let (mut tried, mut next_attempt) = (0, Instant::now());
    loop {
        addresses.truncate(MAX_ADDRESSES);
        if let Some(&(index, address)) = addresses.get(tried)
            && next_attempt <= Instant::now()
        {
            let connecting = connect(address);
            under_way.push(async move { (index, address, connecting.await) });
            tried += 1;
            next_attempt = Instant::now() + CONNECTION_ATTEMPT_DELAY;
        }
        tokio::select! {
            Some((index, address, connected)) = under_way.next() => match connected {
                Ok(connection) => return Ok(connection),
                Err(error) => {
                    if index <= failed_index {
                        let address = Some(describe(&names[index], address));
                        failure = Some(Unreachable { address, error });
                        failed_index = index;
                    }
                    next_attempt = Instant::now();
                }
            },
            Some((index, result)) = lookups.next() => {
                let name = &names[index];
                let found = match result {
                    Some(Ok(found)) => found,
                    Some(Err(error)) => {
                        lookup_error = Some(format!("cannot resolve {name}: {error}"));
                        resolver.last_addresses(name)
                    }
                    None => {
                        lookups.push(look_up(resolver, names, index, true));
                        resolver.last_addresses(name)
                    }
                };
                for address in found {
                    if addresses.iter().all(|(_, known)| *known != address) {
                        addresses.push((index, address));
                    }
                }
            }
            () = sleep_until(next_attempt), if tried < addresses.len() => {}
            else => break,
        }
    }
    Err(failure.unwrap_or_else(|| Unreachable {
        address: None,
        error: ConnectError::Failed(lookup_error.unwrap_or_else(|| "peer has no address".into())),
    }))
}

/// Resolves the name at `index`, and returns the index with the result. If `is_slow` is `false`, waits only briefly,
/// and returns `None` as the result if the lookup takes longer.
async fn look_up(
    resolver: &Resolver,
    names: &[String],
    index: usize,
    is_slow: bool,
) -> (usize, Option<Result<Vec<SocketAddr>, String>>) {
    let lookup = resolver.resolve(&names[index]);
    if is_slow {
        (index, Some(lookup.await))
    } else {
        (index, timeout(CONNECTION_ATTEMPT_DELAY, lookup).await.ok())
    }
}

/// Formats an address with the name that it was resolved from.
fn describe(name: &str, address: SocketAddr) -> String {
    match address.to_string() {
        address if address == name => address,
        address => format!("{name} ({address})"),
    }
}

/// Returns the address to bind for sending to `peer`: any interface of its IP version, and a free port.
pub(crate) fn local_address_for(peer: SocketAddr) -> SocketAddr {
    match peer {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::sync::{Arc, mpsc};

    use parking_lot::Mutex;

    use super::*;

    /// Returns a resolver whose lookups each wait for a port from the returned channel, and the number of lookups.
    fn manual_resolver() -> (Resolver, mpsc::Sender<u16>, Arc<AtomicUsize>) {
        let (answer, answers) = mpsc::channel();
        let (answers, lookups) = (Mutex::new(answers), Arc::new(AtomicUsize::new(0)));
        let counted = lookups.clone();
        let resolver = Resolver::new(move |_| {
            counted.fetch_add(1, Relaxed);
            let port = answers.lock().recv().map_err(std::io::Error::other)?;
            Ok(vec![([127, 0, 0, 1], port).into()])
        });
        (resolver, answer, lookups)
    }

    async fn port_of(resolver: &Resolver, names: &[&str]) -> Result<u16, String> {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        let connected = connect_with(resolver, &names, |to| async move { Ok(to.port()) });
        connected.await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn ip_addresses_do_not_wait_for_dns() {
        let (resolver, _silent, _) = manual_resolver();
        let connected = port_of(&resolver, &["node:1", "127.0.0.1:2"]);
        let connected = futures_util::FutureExt::now_or_never(connected);
        assert_eq!(connected, Some(Ok(2)));
    }

    #[tokio::test]
    async fn an_unresponsive_dns_server_is_reported_and_asked_once() {
        let (resolver, _silent, lookups) = manual_resolver();
        for _ in 0..3 {
            let error = "cannot resolve node:1: the DNS server did not respond within 2 s";
            assert_eq!(port_of(&resolver, &["node:1"]).await, Err(error.into()));
        }
        assert_eq!(lookups.load(Relaxed), 1);
    }

    #[tokio::test]
    async fn the_last_addresses_are_used_while_dns_fails() {
        let (resolver, answer, _) = manual_resolver();
        answer.send(7).expect("a resolver");
        assert_eq!(port_of(&resolver, &["node:1"]).await, Ok(7));
        // The second lookup gets no answer.
        assert_eq!(port_of(&resolver, &["node:1"]).await, Ok(7));
        // Further lookups fail at once.
        drop(answer);
        assert_eq!(port_of(&resolver, &["node:1"]).await, Ok(7));
    }

    #[tokio::test]
    async fn unresponsive_addresses_do_not_delay_others() {
        let names = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"].map(String::from);
        let begin = Instant::now();
        let connected = connect_first(&names, |address| async move {
            match address.port() {
                1 => std::future::pending().await,
                2 => Err(ConnectError::failed("refused")),
                port => Ok(port),
            }
        });
        assert_eq!(connected.await, Ok(3));
        assert!(begin.elapsed() < 4 * CONNECTION_ATTEMPT_DELAY);
    }

    #[tokio::test]
    async fn errors_name_the_address() {
        let error = async |names: &[&str], error: ConnectError| {
            let names: Vec<_> = names.iter().map(ToString::to_string).collect();
            let connected = connect_first::<(), _>(&names, |_| async { Err(error.clone()) });
            connected.await.expect_err("no connection").to_string()
        };
        let refused = ConnectError::failed("refused");
        assert_eq!(
            error(&["127.0.0.1:2", "127.0.0.1:3"], refused.clone()).await,
            "127.0.0.1:2: refused"
        );
        assert_eq!(error(&[], refused).await, "peer has no address");
        let untrusted = ConnectError::Untrusted(CertificateRefusal::OtherCluster);
        assert_eq!(
            error(&["127.0.0.1:2"], untrusted).await,
            "127.0.0.1:2: peer belongs to another cluster"
        );
    }
}
