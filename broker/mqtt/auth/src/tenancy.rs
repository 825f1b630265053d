//! Choice of a client's tenant, by listener, user or plugin attribute.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dunlin_topic::tenant;

use crate::authenticate::Grant;
use crate::login::Login;
use crate::principal::Principal;

/// Attribute with which an authentication plugin chooses the tenant of a client.
pub const TENANT_ATTRIBUTE: &str = "tenant";

/// Settings that assign the clients of one listener to tenants. `@TENANT` in a user name and the attribute `tenant`
/// only select a tenant if there are tenants, either in the configuration or stored with the users of the admin API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tenancy {
    /// Names of all tenants.
    pub tenants: BTreeSet<String>,
    /// Tenants of users whose names don't end in `@TENANT`.
    pub users: BTreeMap<String, String>,
    /// Tenant of all clients of the listener.
    pub listener: Option<String>,
    /// Whether the listener has its own password file, whose users then belong to its tenant.
    pub has_own_users: bool,
    /// Tenants that are stored with the users of the admin API, whether or not this node has them in its configuration.
    pub recorded: Arc<RecordedTenants>,
}

/// Tenants that are stored with the users that operators manage through the admin API.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RecordedTenants {
    /// Names of the tenants.
    pub names: BTreeSet<String>,
    /// Tenants of users whose names don't end in `@TENANT`.
    pub users: BTreeMap<String, String>,
}

/// Reason why an authenticated client cannot be assigned to a tenant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TenantError {
    /// The user name or a plugin names a tenant that doesn't exist.
    #[error("the tenant {0:?} is not in [[tenants]]")]
    Unknown(String),
    /// The client's tenant is missing from this node's configuration, although stored data or another node refers to
    /// it.
    #[error(
        "the tenant {0:?} has users or data, but is not configured on this node: add [[tenants]] with name = {0:?}"
    )]
    NotConfigured(String),
    /// The listener, the user name and the authentication plugin assign the client to different tenants.
    #[error("the listener, user or plugin assign the client to different tenants: {0:?} and {1:?}")]
    Conflict(String, String),
    /// A user without a tenant has connected to a listener that belongs to a tenant.
    #[error(
        "the listener belongs to the tenant {0:?}, but the user does not: rename the user to USER@{0}, or add the user \
         to the tenant's `users`"
    )]
    ForeignUser(String),
}

impl Tenancy {
    /// Returns whether there are tenants.
    pub fn is_enabled(&self) -> bool {
        !self.tenants.is_empty()
    }

    /// Returns the name under which rules, bans and rate limits refer to a user of `tenant`: `USER@TENANT`, or `user`
    /// unchanged if this name alone determines the tenant. Sessions store the unchanged name, because the authenticator
    /// only knows that one.
    #[inline]
    pub fn full_name<'u>(&self, tenant: Option<&str>, user: &'u str) -> Cow<'u, str> {
        match tenant {
            Some(tenant) if self.of_user(user).is_none() => format!("{user}@{tenant}").into(),
            _ => user.into(),
        }
    }

    /// Returns the [full name](Self::full_name) of a client's user.
    #[inline]
    pub fn user_of<'c>(&self, client: &'c Principal) -> Option<Cow<'c, str>> {
        Some(self.full_name(client.tenant(), client.username()?))
    }

    /// Returns the [full name](Self::full_name) of a user in the listener's password file.
    pub fn name_of_file_user<'u>(&self, user: &'u str) -> Cow<'u, str> {
        let tenant = self.listener.as_deref().filter(|_| self.has_own_users);
        self.full_name(tenant, user)
    }

    /// Returns the tenant that follows from a user name alone: the tenant that lists the user, or the one in the suffix
    /// `@TENANT`.
    pub fn of_user<'a>(&'a self, user: &'a str) -> Option<&'a str> {
        let listed = self.users.get(user).map(String::as_str);
        listed.or_else(|| Some(tenant::split_user(user)?.0))
    }

    /// Returns the tenant of an authenticated client. `attribute` is the value of [`TENANT_ATTRIBUTE`].
    ///
    /// # Errors
    /// The client must be refused.
    pub fn choose(
        &self,
        login: Login,
        user: Option<&str>,
        attribute: Option<&str>,
    ) -> Result<Option<&str>, TenantError> {
        self.check_client_tenant_is_configured(user, attribute, |name| {
            self.recorded.names.contains(name)
        })?;
        if !self.is_enabled() {
            return Ok(None);
        }
        let of_user = user.and_then(|user| self.of_user(user));
        let mut named = [self.listener.as_deref(), of_user, attribute]
            .into_iter()
            .flatten();
        let Some(first) = named.next() else {
            return Ok(None);
        };
        if let Some(other) = named.find(|other| *other != first) {
            return Err(TenantError::Conflict(first.into(), other.into()));
        }
        let is_shared_user =
            matches!(login, Login::PasswordFile(_) | Login::Managed(_)) && !self.has_own_users;
        if is_shared_user && of_user.is_none() {
            return Err(TenantError::ForeignUser(first.into()));
        }
        let known = self.tenants.get(first).map(|name| Some(name.as_str()));
        known.ok_or_else(|| TenantError::Unknown(first.into()))
    }

    /// Checks that neither `user` nor `attribute` refers to a tenant that has stored data (`is_stored`) but is missing
    /// from the configuration.
    ///
    /// # Errors
    /// The client must be refused, because it would share topics with the clients of other tenants.
    pub fn check_client_tenant_is_configured(
        &self,
        user: Option<&str>,
        attribute: Option<&str>,
        is_stored: impl Fn(&str) -> bool,
    ) -> Result<(), TenantError> {
        let of_user = user.and_then(|user| {
            let listed = self.users.get(user).or(self.recorded.users.get(user));
            listed.map(String::as_str).or_else(|| self.of_user(user))
        });
        let mut named = of_user.into_iter().chain(attribute);
        match named.find(|name| !self.tenants.contains(*name) && is_stored(name)) {
            Some(name) => Err(TenantError::NotConfigured(name.into())),
            None => Ok(()),
        }
    }

    /// Returns the tenant for the result of an authentication, like [`Tenancy::choose`].
    ///
    /// # Errors
    /// The client must be refused.
    pub fn of_grant(&self, grant: &Grant) -> Result<Option<&str>, TenantError> {
        self.choose(
            grant.login,
            grant.username.as_deref(),
            grant.attribute(TENANT_ATTRIBUTE),
        )
    }

    /// Returns whether the current settings would still assign a client with this login to the tenant that is part of
    /// its `client_id`.
    pub fn still_admits(&self, client_id: &str, login: Login, user: Option<&str>) -> bool {
        let current = tenant::of(client_id);
        // An authentication plugin can't be asked again without the client's credentials, so assume that it would
        // choose the current tenant again.
        let is_by_plugin = matches!(login, Login::ExternalPassword | Login::ExternalToken);
        self.choose(login, user, current.filter(|_| is_by_plugin)) == Ok(current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::login::UserGeneration;

    fn tenancy(listener: Option<&str>) -> Tenancy {
        Tenancy {
            tenants: ["a", "b"].map(String::from).into(),
            users: [("pump".into(), "b".into())].into(),
            listener: listener.map(Into::into),
            ..Tenancy::default()
        }
    }

    #[test]
    fn a_full_name_determines_its_tenant() {
        for (user, expected) in [
            ("ada", "ada@b"),
            ("ada@b", "ada@b"),
            ("ada@x.org", "ada@x.org@b"),
            ("pump", "pump"),
        ] {
            assert_eq!(tenancy(None).full_name(Some("b"), user), expected);
            assert_eq!(tenancy(None).full_name(None, user), user);
        }
    }

    #[test]
    fn listener_user_and_plugin_must_agree() {
        let (password, token) = (
            Login::Managed(UserGeneration::default()),
            Login::ExternalToken,
        );
        let conflict = Err(TenantError::Conflict("a".into(), "b".into()));
        for (listener, login, user, attribute, expected) in [
            (None, password, "ada", None, Ok(None)),
            (None, password, "ada@a", None, Ok(Some("a"))),
            (None, password, "pump", None, Ok(Some("b"))),
            (None, token, "ada", Some("b"), Ok(Some("b"))),
            (Some("a"), token, "ada", None, Ok(Some("a"))),
            (Some("a"), token, "ada", Some("b"), conflict.clone()),
            (Some("a"), password, "ada@b", None, conflict.clone()),
            (None, token, "ada@a", Some("b"), conflict),
            (
                Some("a"),
                password,
                "ada",
                None,
                Err(TenantError::ForeignUser("a".into())),
            ),
            (
                None,
                password,
                "ada@c",
                None,
                Err(TenantError::Unknown("c".into())),
            ),
            (
                None,
                token,
                "ada",
                Some(""),
                Err(TenantError::Unknown("".into())),
            ),
        ] {
            assert_eq!(
                tenancy(listener).choose(login, Some(user), attribute),
                expected,
                "{listener:?} {user}"
            );
        }
    }

    #[test]
    fn names_and_attributes_mean_nothing_without_tenants() {
        let (none, login) = (Tenancy::default(), Login::ExternalToken);
        assert_eq!(none.choose(login, Some("pi@home"), Some("a")), Ok(None));
        assert!(!none.still_admits("$tenant/a/pump", login, None));
        assert!(tenancy(None).still_admits("$tenant/a/pump", login, None));
    }
}
