//! Name resolution with a time limit.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::error::ConnectError;

/// Maximum number of concurrent lookups of one resolver. Further lookups wait.
const MAX_LOOKUPS: usize = 64;

/// Function that resolves a host name in place of the system.
pub type Lookup = Arc<dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync>;

/// Resolver of host names. The default asks the system, with its hosts file, DNS and other configured sources.
///
/// The system's resolver cannot be cancelled. Each lookup has its own thread, because a runtime that stops would wait
/// for one of its blocking threads.
pub struct NameResolver {
    lookup: Option<Lookup>,
    threads: Arc<Semaphore>,
}

impl Default for NameResolver {
    fn default() -> Self {
        Self {
            lookup: None,
            threads: Arc::new(Semaphore::new(MAX_LOOKUPS)),
        }
    }
}

impl NameResolver {
    /// Creates a resolver that asks `lookup` instead of the system.
    pub fn new(lookup: Lookup) -> Self {
        Self {
            lookup: Some(lookup),
            ..Self::default()
        }
    }

    /// Returns the addresses of a name, or of an IP address without brackets.
    ///
    /// # Errors
    /// The lookup fails or takes too long.
    pub async fn addresses(
        &self,
        host: &str,
        port: u16,
        time_limit: Duration,
    ) -> Result<Vec<SocketAddr>, ConnectError> {
        if let Ok(address) = host.parse() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        // `localhost` always stands for a loopback address (RFC 6761, 6.3).
        if host.eq_ignore_ascii_case("localhost") {
            return Ok(vec![
                (Ipv4Addr::LOCALHOST, port).into(),
                (Ipv6Addr::LOCALHOST, port).into(),
            ]);
        }
        match timeout(time_limit, self.look_up_on_thread(host.into(), port)).await {
            Ok(found) => found.map_err(|error| ConnectError::Resolve(host.into(), error)),
            Err(_) => Err(ConnectError::LookupTimedOut(host.into())),
        }
    }

    async fn look_up_on_thread(&self, name: String, port: u16) -> io::Result<Vec<SocketAddr>> {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let lookup = self.lookup.clone();
        let (answer, answered) = oneshot::channel();
        thread::Builder::new()
            .name("dunlin-resolve".to_owned())
            .spawn(move || {
                // The caller may have stopped waiting.
                let _ = answer.send(look_up(lookup, &name, port));
                drop(permit);
            })?;
        answered.await.map_err(io::Error::other)?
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
