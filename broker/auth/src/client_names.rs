//! Names of a client that access rules can contain.

use std::sync::Arc;

/// Client ID and user name of a client. They never change, so `new` checks only once whether they are valid topic
/// levels.
#[derive(Clone, Debug)]
pub(crate) struct ClientNames {
    client_id: Arc<str>,
    username: Option<Arc<str>>,
    client_id_is_level: bool,
    username_is_level: bool,
    has_separator: bool,
    has_wildcard: bool,
}

impl ClientNames {
    pub(crate) fn new(client_id: Arc<str>, username: Option<Arc<str>>) -> Self {
        let contains = |any: &[char]| {
            username
                .iter()
                .chain([&client_id])
                .any(|it| it.contains(any))
        };
        Self {
            has_separator: contains(&['/']),
            has_wildcard: contains(&['+', '#']),
            client_id_is_level: is_level(&client_id),
            username_is_level: username.as_deref().is_some_and(is_level),
            client_id,
            username,
        }
    }

    pub(crate) fn client_id(&self) -> &Arc<str> {
        &self.client_id
    }

    /// Returns the user name, or `None` for an anonymous client.
    pub(crate) fn username(&self) -> Option<&Arc<str>> {
        self.username.as_ref()
    }

    /// Returns whether the client ID is valid as a single topic level.
    pub(crate) fn client_id_is_level(&self) -> bool {
        self.client_id_is_level
    }

    /// Returns whether the client has a user name that is valid as a single topic level.
    pub(crate) fn username_is_level(&self) -> bool {
        self.username_is_level
    }

    /// Returns whether the client ID or the user name contains `/`.
    pub(crate) fn has_separator(&self) -> bool {
        self.has_separator
    }

    /// Returns whether the client ID or the user name contains `+` or `#`.
    pub(crate) fn has_wildcard(&self) -> bool {
        self.has_wildcard
    }
}

/// Returns whether `name` can replace a single topic level. A separator would add levels, and a wildcard would match
/// the topics of other clients.
pub(crate) fn is_level(name: &str) -> bool {
    !name.bytes().any(|byte| matches!(byte, b'/' | b'+' | b'#'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_separator_or_wildcard_are_invalid_levels() {
        for (name, expected) in [
            ("pump", true),
            ("", true),
            ("pump 7", true),
            ("pump/7", false),
            ("+", false),
            ("a+b", false),
            ("#", false),
            ("a#", false),
        ] {
            let client = ClientNames::new(name.into(), Some(name.into()));
            assert_eq!(client.client_id_is_level(), expected, "{name:?}");
            assert_eq!(client.username_is_level(), expected, "{name:?}");
        }
        assert!(!ClientNames::new("pump".into(), None).username_is_level());
    }
}
