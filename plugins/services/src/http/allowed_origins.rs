//! Origins that a plugin may connect to.

use std::net::IpAddr;

use dunlin_net::client::Host;

use super::address::{AddressScope, address_scope};
use super::url::Origin;
use crate::error::SettingsError;

/// Maximum number of origins per plugin.
// The message of `SettingsError::TooManyOrigins` repeats this number.
const MAX_ORIGINS: usize = 256;

/// Prefix of an origin that may have private addresses.
const PRIVATE_PREFIX: &str = "private:";

/// List of allowed origins.
#[derive(Clone, Debug)]
pub(super) struct AllowedOrigins(Vec<AllowedOrigin>);

/// Origin that a plugin may connect to.
#[derive(Clone, Debug)]
struct AllowedOrigin {
    origin: Origin,
    is_private: bool,
}

/// IP addresses that are allowed for an origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AllowedAddresses {
    /// Only this address, because the origin contains an IP address.
    Exactly(IpAddr),
    /// Only loopback addresses, because the host of the origin is `localhost`.
    Loopback,
    /// Addresses from a DNS lookup, if all of them are public.
    Public,
    /// Addresses from a DNS lookup for an origin with the prefix `private:`. Private addresses are
    /// allowed in addition to public ones, but the lookup must return no reserved address.
    Private,
}

impl AllowedOrigins {
    /// Parses a list of origins, such as `https://idp.example`, `http://127.0.0.1:8080`,
    /// `http://localhost` and `private:https://idp.internal`.
    pub(super) fn parse(origins: &[String]) -> Result<Self, SettingsError> {
        if origins.len() > MAX_ORIGINS {
            return Err(SettingsError::TooManyOrigins(origins.len()));
        }
        let grant = |text: &String| {
            let (is_private, origin) = match text.strip_prefix(PRIVATE_PREFIX) {
                Some(origin) => (true, origin),
                None => (false, text.as_str()),
            };
            let origin = Origin::parse(origin).map_err(SettingsError::Origin)?;
            Ok(AllowedOrigin { origin, is_private })
        };
        origins
            .iter()
            .map(grant)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    #[cfg(test)]
    pub(super) fn origins(&self) -> impl Iterator<Item = &Origin> {
        self.0.iter().map(|grant| &grant.origin)
    }

    /// Returns the allowed addresses of an origin, or `None` if the origin isn't in the list.
    pub(super) fn addresses(&self, origin: &Origin) -> Option<AllowedAddresses> {
        let mut grants = self.0.iter().filter(|grant| grant.origin == *origin);
        let first = grants.next()?;
        let is_private = first.is_private || grants.any(|grant| grant.is_private);
        Some(match &origin.host {
            Host::Address(address) => AllowedAddresses::Exactly(*address),
            // `localhost` always stands for a loopback address (RFC 6761, 6.3), so no DNS lookup is
            // needed.
            Host::Name(name) if name == "localhost" => AllowedAddresses::Loopback,
            Host::Name(_) if is_private => AllowedAddresses::Private,
            Host::Name(_) => AllowedAddresses::Public,
        })
    }
}

impl AllowedAddresses {
    /// Returns whether the client may connect to this address.
    pub(super) fn permits(self, address: IpAddr) -> bool {
        match self {
            Self::Exactly(listed) => listed == address,
            Self::Loopback => address.is_loopback(),
            Self::Public => address_scope(address) == AddressScope::Public,
            Self::Private => address_scope(address) != AddressScope::Reserved,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(listed: &[&str], origin: &str) -> Option<AllowedAddresses> {
        let listed: Vec<String> = listed.iter().map(|text| (*text).to_owned()).collect();
        let grants = AllowedOrigins::parse(&listed).unwrap();
        grants.addresses(&Origin::parse(origin).unwrap())
    }

    #[test]
    fn scheme_host_and_port_must_match() {
        let listed = ["https://idp.example", "http://idp.example:8080"];
        for origin in [
            "https://idp.example:443",
            "https://IDP.example",
            "http://idp.example:8080",
        ] {
            assert_eq!(
                addresses(&listed, origin),
                Some(AllowedAddresses::Public),
                "{origin}"
            );
        }
        for origin in [
            "http://idp.example",
            "https://idp.example:8080",
            "https://a.idp.example",
            "https://idp.example.evil",
            "https://10.0.0.1",
            "http://169.254.169.254",
        ] {
            assert_eq!(addresses(&listed, origin), None, "{origin}");
        }
        assert_eq!(addresses(&["http://127.0.0.1"], "http://127.0.0.2"), None);
    }

    #[test]
    fn host_and_prefix_determine_allowed_addresses() {
        let listed = [
            "http://10.0.0.1",
            "http://localhost",
            "private:http://idp.internal",
        ];
        let exactly = addresses(&listed, "http://10.0.0.1").unwrap();
        assert!(exactly.permits("10.0.0.1".parse().unwrap()));
        assert!(!exactly.permits("10.0.0.2".parse().unwrap()));
        let localhost = addresses(&listed, "http://localhost").unwrap();
        assert_eq!(localhost, AllowedAddresses::Loopback);
        let private = addresses(&listed, "http://idp.internal").unwrap();
        assert!(private.permits("10.0.0.2".parse().unwrap()));
        assert!(!private.permits("169.254.169.254".parse().unwrap()));
        assert!(!AllowedAddresses::Public.permits("10.0.0.2".parse().unwrap()));
    }

    #[test]
    fn invalid_entries_are_rejected() {
        for entry in [
            "https://idp.example/path",
            "*",
            "private:",
            "https://a:b",
            "",
        ] {
            assert!(
                AllowedOrigins::parse(&[entry.to_owned()]).is_err(),
                "{entry}"
            );
        }
        assert!(AllowedOrigins::parse(&vec!["https://a".to_owned(); 257]).is_err());
    }
}
