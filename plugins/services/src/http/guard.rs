//! Check of the addresses to which the HTTP client of a plugin connects.

use std::net::IpAddr;
use std::sync::Arc;

use dunlin_http_client::http::Uri;
use dunlin_http_client::{AddressCheck, Denied};
use dunlin_net::client::Host;

use super::allowed_origins::{AllowedAddresses, AllowedOrigins};
use super::url::{Origin, Url};
use crate::net::forbidden;

/// Rejects addresses that the configuration doesn't allow for the URL's host.
pub(super) struct AddressGuard {
    pub grants: Arc<AllowedOrigins>,
    /// Whether direct connections may not reach the addresses that are forbidden for TCP, even if an origin lists them.
    pub is_for_connector: bool,
}

impl AddressGuard {
    fn grant(&self, url: &Uri) -> Result<(Origin, AllowedAddresses), Denied> {
        let origin = Url::parse(&url.to_string()).map_err(Denied)?.origin;
        match self.grants.addresses(&origin) {
            Some(permitted) => Ok((origin, permitted)),
            None => Err(Denied(format!("origin {origin} is not allowed"))),
        }
    }
}

impl AddressCheck for AddressGuard {
    fn check_direct(&self, url: &Uri, addresses: &[IpAddr]) -> Result<(), Denied> {
        let (origin, permitted) = self.grant(url)?;
        check_addresses(&origin, permitted, addresses).map_err(Denied)?;
        if self.is_for_connector {
            forbidden::check_addresses(addresses)?;
        }
        Ok(())
    }

    fn check_proxied(&self, url: &Uri, host: &Host) -> Result<(), Denied> {
        self.grant(url)?;
        forbidden::check_proxied_host(host)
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
