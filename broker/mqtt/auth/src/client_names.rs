//! Names of a client that access rules can contain.

use std::sync::Arc;

use dunlin_topic::tenant;

/// Client ID and user name of a client. They never change, so `new` checks only once whether they are valid topic
/// levels.
#[derive(Clone, Debug)]
pub(crate) struct ClientNames {
    client_id: Arc<str>,
    username: Option<Arc<str>>,
    client_id_is_valid_topic_level: bool,
    username_is_valid_topic_level: bool,
    has_separator: bool,
    has_wildcard: bool,
}

impl ClientNames {
    pub(crate) fn new(client_id: Arc<str>, username: Option<Arc<str>>) -> Self {
        let (id, user) = (
            tenant::local(&client_id),
            local_user(&client_id, username.as_deref()),
        );
        let contains = |any: &[char]| user.into_iter().chain([id]).any(|it| it.contains(any));
        Self {
            has_separator: contains(&['/']),
            has_wildcard: contains(&['+', '#']),
            client_id_is_valid_topic_level: is_valid_topic_level(id),
            username_is_valid_topic_level: user.is_some_and(is_valid_topic_level),
            client_id,
            username,
        }
    }

    /// Returns the client ID without its tenant.
    pub(crate) fn client_id(&self) -> &str {
        tenant::local(&self.client_id)
    }

    /// Returns the user name without its tenant, or `None` for an anonymous client.
    pub(crate) fn username(&self) -> Option<&str> {
        local_user(&self.client_id, self.username.as_deref())
    }

    pub(crate) fn full_client_id(&self) -> &Arc<str> {
        &self.client_id
    }

    pub(crate) fn full_username(&self) -> Option<&Arc<str>> {
        self.username.as_ref()
    }

    /// Returns whether the client ID is valid as a single topic level.
    pub(crate) fn client_id_is_valid_topic_level(&self) -> bool {
        self.client_id_is_valid_topic_level
    }

    /// Returns whether the client has a user name that is valid as a single topic level.
    pub(crate) fn username_is_valid_topic_level(&self) -> bool {
        self.username_is_valid_topic_level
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
pub(crate) fn is_valid_topic_level(name: &str) -> bool {
    !name.bytes().any(|byte| matches!(byte, b'/' | b'+' | b'#'))
}

/// Removes `@TENANT` from a user name if the client ID belongs to that tenant.
fn local_user<'u>(client_id: &str, user: Option<&'u str>) -> Option<&'u str> {
    let local = tenant::of(client_id).and_then(|name| user?.strip_suffix(name)?.strip_suffix('@'));
    local.or(user)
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
            assert_eq!(
                client.client_id_is_valid_topic_level(),
                expected,
                "{name:?}"
            );
            assert_eq!(client.username_is_valid_topic_level(), expected, "{name:?}");
        }
        assert!(!ClientNames::new("pump".into(), None).username_is_valid_topic_level());
    }
}
