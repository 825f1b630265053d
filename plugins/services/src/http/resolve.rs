//! Name resolution that only returns allowed addresses.
//!
//! The check is part of the client's resolver, so it covers exactly the addresses that the client
//! connects to. A host name that resolves differently later (DNS rebinding) cannot bypass it.
//! Connections in the pool keep the address that was checked.
//!
//! Names that are reached through an outbound proxy are resolved by the proxy, and not checked.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use dunlin_net::client::OutboundProxy;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::NextTimeout;
use ureq::{Error, Timeout};

use super::allowed_origins::{AllowedAddresses, AllowedOrigins};
use super::url::{Origin, Url};
use crate::net::cancellation::Cancellation;
use crate::net::error::TcpError;
use crate::net::lookup::{Lookup, NameResolver};

/// Maximum number of addresses to try per connection.
const MAX_ADDRESSES: usize = 8;

/// DNS resolver that rejects addresses that the configuration doesn't allow for the URL's host.
pub(super) struct CheckedResolver {
    grants: Arc<AllowedOrigins>,
    names: NameResolver,
    cancellation: Cancellation,
    proxy: Option<OutboundProxy>,
}

/// Error for an origin or address that is not allowed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct AddressDenied(pub String);

impl CheckedResolver {
    pub(super) fn new(
        grants: Arc<AllowedOrigins>,
        lookup: Lookup,
        cancellation: Cancellation,
        proxy: Option<&OutboundProxy>,
    ) -> Self {
        Self {
            grants,
            names: NameResolver::new(lookup),
            cancellation,
            proxy: proxy.cloned(),
        }
    }

    /// Returns the addresses of an origin, or an error if any of them is not allowed.
    fn allowed_addresses(
        &self,
        origin: &Origin,
        timeout: NextTimeout,
    ) -> Result<Vec<IpAddr>, Error> {
        let permitted = self
            .grants
            .addresses(origin)
            .ok_or_else(|| denied(format!("origin {origin} is not allowed")))?;
        if let Some(known) = permitted.static_addresses() {
            return Ok(known);
        }
        let addresses = self.look_up(origin.host.to_string(), timeout)?;
        check_addresses(origin, permitted, &addresses).map_err(denied)?;
        Ok(addresses)
    }

    fn look_up(&self, name: String, timeout: NextTimeout) -> Result<Vec<IpAddr>, Error> {
        let found = self
            .names
            .resolve(name, deadline_of(timeout), &self.cancellation);
        found.map_err(|error| match error {
            TcpError::TimedOut => Error::Timeout(Timeout::Resolve),
            error => io::Error::other(error).into(),
        })
    }
}

/// Converts a timeout of the `ureq` crate, which may be infinite, to a deadline.
pub(super) fn deadline_of(timeout: NextTimeout) -> Instant {
    const MAX_TIMEOUT: Duration = Duration::from_secs(86_400);
    Instant::now() + MAX_TIMEOUT.min(*timeout.after)
}

impl Resolver for CheckedResolver {
    fn resolve(
        &self,
        uri: &Uri,
        _config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        let origin = Url::parse(&uri.to_string()).map_err(Error::BadUri)?.origin;
        let mut resolved = self.empty();
        if self.grants.addresses(&origin).is_some() && origin.tunnel(self.proxy.as_ref()).is_some()
        {
            return Ok(resolved);
        }
        for address in self
            .allowed_addresses(&origin, timeout)?
            .into_iter()
            .take(MAX_ADDRESSES)
        {
            resolved.push(SocketAddr::new(address, origin.port));
        }
        if resolved.is_empty() {
            return Err(Error::HostNotFound);
        }
        Ok(resolved)
    }
}

/// Checks the result of a DNS lookup.
///
/// # Errors
/// If the client must not connect to one of the addresses. It then connects to none of them.
fn check_addresses(
    origin: &Origin,
    permitted: AllowedAddresses,
    addresses: &[IpAddr],
) -> Result<(), String> {
    let mut addresses = addresses.iter();
    match addresses.find(|address| !permitted.permits(**address)) {
        None => Ok(()),
        Some(address) => Err(match permitted {
            AllowedAddresses::Public => format!(
                "{origin} resolves to the private address {address}; list private:{origin} to \
                 allow it"
            ),
            _ => format!("{origin} resolves to the reserved address {address}"),
        }),
    }
}

pub(super) fn denied(why: String) -> Error {
    Error::Other(Box::new(AddressDenied(why)))
}

impl fmt::Debug for CheckedResolver {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("CheckedResolver")
            .field("grants", &self.grants)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the client may connect to `addresses`, to which the host of an origin
    /// resolves.
    fn is_allowed(entry: &str, addresses: &[&str]) -> bool {
        let grants = AllowedOrigins::parse(&[entry.to_owned()]).unwrap();
        let origin = grants.origins().next().unwrap();
        let addresses: Vec<_> = addresses.iter().map(|text| text.parse().unwrap()).collect();
        let permitted = grants.addresses(origin).unwrap();
        check_addresses(origin, permitted, &addresses).is_ok()
    }

    #[test]
    fn host_names_with_private_addresses_are_denied() {
        let entry = "http://idp.example";
        assert!(is_allowed(entry, &["1.1.1.1", "2606:4700::1111"]));
        for addresses in [
            &["127.0.0.1"][..],
            &["10.0.0.1"],
            &["::1"],
            &["::ffff:127.0.0.1"],
            &["169.254.169.254"],
            &["0.0.0.0"],
            &["::"],
            &["fd00::1"],
            &["224.0.0.1"],
            &["1.1.1.1", "127.0.0.1"],
        ] {
            assert!(!is_allowed(entry, addresses), "{addresses:?}");
        }
    }

    #[test]
    fn private_origins_allow_private_but_not_reserved_addresses() {
        let entry = "private:http://idp.internal";
        assert!(is_allowed(entry, &["127.0.0.1", "10.0.0.1", "1.1.1.1"]));
        for address in ["169.254.169.254", "0.0.0.0", "fe80::1"] {
            assert!(!is_allowed(entry, &["127.0.0.1", address]), "{address}");
        }
    }
}
