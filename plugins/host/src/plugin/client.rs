//! Conversions between the broker's types for clients and those of `sdk/wit`.

use std::{
    fmt::{self, Write},
    net::SocketAddr,
};

use dunlin_auth::{Principal, PrincipalDetails, TENANT_ATTRIBUTE};
use dunlin_codec::Properties;

use crate::bindings::dunlin::plugin::types::Client;

/// Space for the longest socket address as text: `[`, 39 characters, `%`, 10 characters, `]:65535`.
const ADDRESS_BYTES: usize = 64;

/// Client in the plugin API's types. Owns the converted values that the WIT type borrows.
///
/// Doesn't allocate for clients without attributes.
pub(crate) struct ClientView<'a> {
    principal: &'a Principal,
    attributes: Vec<(&'a str, &'a str)>,
    address: Option<AddressText>,
}

impl<'a> ClientView<'a> {
    pub(crate) fn new(principal: &'a Principal) -> Self {
        let details = principal.details();
        let attributes = |details: &'a PrincipalDetails| {
            let pairs = details.attributes.iter();
            pairs.map(|(name, value)| (&**name, &**value)).collect()
        };
        let mut attributes: Vec<_> = details.map(attributes).unwrap_or_default();
        if let Some(tenant) = principal.tenant()
            && !attributes.contains(&(TENANT_ATTRIBUTE, tenant))
        {
            attributes.push((TENANT_ATTRIBUTE, tenant));
        }
        ClientView {
            principal,
            attributes,
            address: details
                .and_then(|details| details.address)
                .map(AddressText::new),
        }
    }

    pub(crate) fn client(&self) -> Client<'_> {
        let (client_id, username) = self.principal.client_id_and_user_without_tenant();
        Client {
            client_id,
            username,
            attributes: &self.attributes,
            address: self.address.as_ref().map(AddressText::as_str),
            listener: self
                .principal
                .details()
                .map_or("", |details| &details.listener),
        }
    }
}

/// Socket address as text, stored without allocation.
pub(crate) struct AddressText {
    bytes: [u8; ADDRESS_BYTES],
    length: usize,
}

impl AddressText {
    pub(crate) fn new(address: SocketAddr) -> Self {
        let mut text = AddressText {
            bytes: [0; ADDRESS_BYTES],
            length: 0,
        };
        // Cannot fail, because `ADDRESS_BYTES` covers the longest address.
        let _ = write!(text, "{address}");
        text
    }

    pub(crate) fn as_str(&self) -> &str {
        // Always valid UTF-8, because only complete strings are appended.
        std::str::from_utf8(&self.bytes[..self.length]).unwrap_or_default()
    }
}

impl Write for AddressText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = self.length + text.len();
        let target = self.bytes.get_mut(self.length..end).ok_or(fmt::Error)?;
        target.copy_from_slice(text.as_bytes());
        self.length = end;
        Ok(())
    }
}

/// Maximum number of user properties in a request to an ACL or filter plugin. Copying them to the
/// plugin takes well below a millisecond, the default deadline of these plugins.
pub(crate) const MAX_USER_PROPERTIES: usize = 1_000;

/// Returns at most `MAX_USER_PROPERTIES + 1` user properties in packet order. The extra one lets
/// callers detect that there are too many.
pub(crate) fn user_properties<'a>(properties: Properties<'a>) -> Vec<(&'a str, &'a str)> {
    if properties.is_empty() {
        Vec::new()
    } else {
        properties
            .user_properties()
            .take(MAX_USER_PROPERTIES + 1)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_address_fits() {
        for address in [
            "127.0.0.1:1",
            "[::1]:65535",
            "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff%4294967295]:65535",
        ] {
            let parsed: SocketAddr = address.parse().expect("an address");
            assert_eq!(AddressText::new(parsed).as_str(), address);
        }
    }
}
