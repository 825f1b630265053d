//! Identity of a session's client, which access rules need while the client is offline.
//!
//! An encoded identity is a list of fields. A field is a letter, the length of its value in bytes, a colon, and the value.
//! Readers skip fields with unknown letters.

use std::net::SocketAddr;
use std::num::NonZeroU32;

/// Maximum length of an encoded identity with [`IdentityDetails`].
const MAX_IDENTITY_BYTES_WITH_DETAILS: usize = 8 * 1024;

/// Identity with which the client of a session has last connected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientIdentity {
    /// Name of the client's listener, or its address if it has no name.
    pub listener: String,
    /// Key of the client's listener, which is the same on all nodes of a cluster.
    pub listener_key: String,
    /// Authenticated user name.
    pub user: Option<String>,
    /// Encoded `Login`: how the client was authenticated, such as by password file or certificate, and the generation
    /// of the user's entry. Comparing it with the current entry shows whether the user was deleted since. 0 if unknown.
    pub login: u32,
    /// `PasswordVersion` of a managed user's login: a checksum of the hash of its password.
    pub password_version: Option<NonZeroU32>,
    /// Whether the client is known to have connected from another machine.
    pub is_remote: bool,
    /// The client's address, and the attributes and rules from its authentication. `None` if no access rule needed
    /// them, or if they were too large to be stored.
    pub details: Option<IdentityDetails>,
    /// Encoded attributes and CONNECT properties by which operators find the client. Empty if it has none.
    pub labels: String,
}

/// Information about a client that plugins use or have provided.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdentityDetails {
    /// IP address and port, or `None` on a Unix socket.
    pub address: Option<SocketAddr>,
    /// Attributes from the client's authentication.
    pub attributes: Vec<(String, String)>,
    /// Rules granted by the client's authentication: a letter for the permission, and a topic filter.
    pub rules: Option<Vec<(char, String)>>,
}

impl ClientIdentity {
    /// Encodes the identity for [`Change::Identified`](crate::Change::Identified). Omits details above 8 KiB.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        put(&mut text, 'l', &self.listener);
        put(&mut text, 'k', &self.listener_key);
        if let Some(user) = &self.user {
            put(&mut text, 'u', user);
        }
        if self.login != 0 {
            put(&mut text, 'i', &self.login.to_string());
        }
        if self.is_remote {
            put(&mut text, 'x', "");
        }
        let without_details = text.len();
        if let Some(details) = &self.details {
            details.encode(&mut text);
        }
        if text.len() > MAX_IDENTITY_BYTES_WITH_DETAILS {
            text.truncate(without_details);
        }
        // These fields come last, so that they can't displace the details, which access rules need.
        if let Some(version) = self.password_version {
            put(&mut text, 'p', &version.to_string());
        }
        if !self.labels.is_empty() {
            put(&mut text, 'm', &self.labels);
        }
        text
    }

    /// Decodes the result of [`ClientIdentity::encode`]. Returns `None` if the text is invalid.
    pub fn decode(text: &str) -> Option<Self> {
        let mut rest = text;
        let mut identity = ClientIdentity::default();
        while !rest.is_empty() {
            let (letter, field) = split_first_char(rest)?;
            let (length, field) = field.split_once(':')?;
            let (value, after) = field.split_at_checked(length.parse().ok()?)?;
            identity.set(letter, value)?;
            rest = after;
        }
        Some(identity)
    }

    fn set(&mut self, letter: char, value: &str) -> Option<()> {
        let details = self.details.as_mut();
        match letter {
            'l' => self.listener = value.into(),
            'k' => self.listener_key = value.into(),
            'u' => self.user = Some(value.into()),
            'i' => self.login = value.parse().ok()?,
            'p' => self.password_version = Some(value.parse().ok()?),
            'x' => self.is_remote = true,
            'm' => self.labels = value.into(),
            'd' => self.details = Some(IdentityDetails::default()),
            'a' => details?.address = Some(value.parse().ok()?),
            'n' => details?.attributes.push((value.into(), String::new())),
            'v' => details?.attributes.last_mut()?.1 = value.into(),
            'g' => details?.rules = Some(Vec::new()),
            'r' => {
                let (permission, filter) = split_first_char(value)?;
                details?.rules.as_mut()?.push((permission, filter.into()));
            }
            _ => {}
        }
        Some(())
    }
}

impl IdentityDetails {
    fn encode(&self, text: &mut String) {
        put(text, 'd', "");
        if let Some(address) = self.address {
            put(text, 'a', &address.to_string());
        }
        for (name, value) in &self.attributes {
            put(text, 'n', name);
            put(text, 'v', value);
        }
        if let Some(rules) = &self.rules {
            put(text, 'g', "");
            for (permission, filter) in rules {
                put(text, 'r', &format!("{permission}{filter}"));
            }
        }
    }
}

fn put(text: &mut String, letter: char, value: &str) {
    text.push(letter);
    text.push_str(&value.len().to_string());
    text.push(':');
    text.push_str(value);
}

fn split_first_char(text: &str) -> Option<(char, &str)> {
    let mut chars = text.chars();
    Some((chars.next()?, chars.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENCODED: &str = "l5:plantk2:#0u4:zoëd0:a11:192.0.2.7:9n4:sitev3:1:\0g0:r4:ra/#";

    fn identity() -> ClientIdentity {
        ClientIdentity {
            listener: "plant".into(),
            listener_key: "#0".into(),
            user: Some("zoë".into()),
            details: Some(IdentityDetails {
                address: Some(([192, 0, 2, 7], 9).into()),
                attributes: vec![("site".into(), "1:\0".into())],
                rules: Some(vec![('r', "a/#".into())]),
            }),
            ..ClientIdentity::default()
        }
    }

    #[test]
    fn an_identity_has_a_fixed_encoding() {
        assert_eq!(identity().encode(), ENCODED);
        assert_eq!(ClientIdentity::decode(ENCODED), Some(identity()));
        let with_unknown_field = format!("{ENCODED}z2:??");
        assert_eq!(
            ClientIdentity::decode(&with_unknown_field),
            Some(identity())
        );
    }

    #[test]
    fn a_login_has_a_fixed_encoding() {
        let identity = ClientIdentity {
            login: 21,
            is_remote: true,
            ..ClientIdentity::default()
        };
        assert!(identity.encode().ends_with("l0:k0:i2:21x0:"));
        assert_eq!(ClientIdentity::decode(&identity.encode()), Some(identity));
    }

    #[test]
    fn a_password_version_has_a_fixed_encoding() {
        let identity = ClientIdentity {
            password_version: NonZeroU32::new(4096),
            ..identity()
        };
        assert_eq!(identity.encode(), format!("{ENCODED}p4:4096"));
        assert_eq!(ClientIdentity::decode(&identity.encode()), Some(identity));
    }

    #[test]
    fn labels_have_a_fixed_encoding() {
        let identity = ClientIdentity {
            labels: "pfw\0x\0".into(),
            ..identity()
        };
        assert_eq!(identity.encode(), format!("{ENCODED}m6:pfw\0x\0"));
        assert_eq!(ClientIdentity::decode(&identity.encode()), Some(identity));
    }

    #[test]
    fn large_details_are_omitted() {
        let mut large = identity();
        let attribute = ("name".into(), "x".repeat(MAX_IDENTITY_BYTES_WITH_DETAILS));
        large.details.as_mut().unwrap().attributes.push(attribute);
        let decoded = ClientIdentity::decode(&large.encode()).unwrap();
        assert_eq!((decoded.user, decoded.details), (large.user, None));
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig {
            failure_persistence: None,
            ..proptest::prelude::ProptestConfig::default()
        })]

        #[test]
        fn random_fields_are_decoded_safely(fields in "([lkudanvgrë][0-3]:[rë:]{0,3}){0,8}") {
            // The result is ignored, because the fields may happen to be valid. Decoding must only not panic.
            let _ = ClientIdentity::decode(&fields);
        }
    }
}
