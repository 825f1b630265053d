//! Names under which the broker keeps the topics, client IDs and users of tenants.
//!
//! | For a client of the tenant `acme` | In the broker |
//! |---|---|
//! | Topic or client ID `pump/1` | `$tenant/acme/pump/1` |
//! | Topic `$SYS/clients` | `$tenant/acme:$SYS/clients` |
//! | User `ada` | `ada@acme` |
//!
//! Topics that start with `$` are outside `$tenant/acme/`, because the client's `#` must not match them [MQTT-4.7.2-1].

/// Start of the topics and client IDs of all tenants.
pub const PREFIX: &str = "$tenant/";
/// Maximum length of a tenant's name in bytes.
pub const MAX_NAME_BYTES: usize = 64;

/// Returns whether a text is a valid tenant name. Dots are invalid, so that an email address is never read as
/// `USER@TENANT`.
pub fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (1..=MAX_NAME_BYTES).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Returns the broker-wide name of a tenant's topic or topic filter, such as `$tenant/acme/pump/1` for `pump/1`.
pub fn topic(tenant: &str, topic: &str) -> String {
    let separator = if topic.starts_with('$') { ":" } else { "/" };
    [PREFIX, tenant, separator, topic].concat()
}

/// Returns the broker-wide name of a tenant's client ID, such as `$tenant/acme/pump` for `pump`.
pub fn client_id(tenant: &str, client_id: &str) -> String {
    [PREFIX, tenant, "/", client_id].concat()
}

/// Splits the broker's name for a topic, topic filter or client ID into the tenant and the name that its clients use.
#[inline]
pub fn split(name: &str) -> Option<(&str, &str)> {
    let parts = name.strip_prefix(PREFIX)?.split_once(['/', ':']);
    parts.filter(|(tenant, _)| is_name(tenant))
}

/// Returns the tenant that a topic or client ID belongs to.
#[inline]
pub fn of(tenant_prefixed_name: &str) -> Option<&str> {
    split(tenant_prefixed_name).map(|(tenant, _)| tenant)
}

/// Returns a topic or client ID without its tenant.
#[inline]
pub fn local(tenant_prefixed_name: &str) -> &str {
    split(tenant_prefixed_name).map_or(tenant_prefixed_name, |(_, local)| local)
}

/// Splits the user name `NAME@TENANT` into the tenant and the name.
pub fn split_user(user: &str) -> Option<(&str, &str)> {
    let (name, tenant) = user.rsplit_once('@')?;
    is_name(tenant).then_some((tenant, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_split_as_they_were_joined() {
        for name in ["a", "/a:b", "$SYS/x", "$tenant/other/a", "#"] {
            assert_eq!(split(&topic("acme", name)), Some(("acme", name)));
            assert_eq!(split(&client_id("acme", name)), Some(("acme", name)));
        }
        for name in [
            "a",
            "$tenant/acme",
            "$tenant//a",
            "$tenant/+/a",
            "$tenants/a/b",
        ] {
            assert_eq!((of(name), local(name)), (None, name));
        }
    }

    #[test]
    fn email_addresses_name_no_tenant() {
        assert_eq!(split_user("ada@example.org"), None);
        assert_eq!(
            split_user("ada@example.org@acme"),
            Some(("acme", "ada@example.org"))
        );
    }
}
