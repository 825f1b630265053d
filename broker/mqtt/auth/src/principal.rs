//! Client as seen by the access rules and plugins.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dunlin_topic::tenant;

use crate::GrantedRules;
use crate::client_names::ClientNames;

/// Attribute whose value `true` makes a client a [superuser](Principal::is_superuser).
pub const SUPERUSER_ATTRIBUTE: &str = "$superuser";

/// Client as seen by the access rules.
#[derive(Clone, Debug)]
pub struct Principal {
    names: ClientNames,
    shared: Option<Arc<SharedDetails>>,
}

/// Additional information about a client. Stored separately, because only some authorizers and filters need it.
#[derive(Debug, Default)]
pub struct PrincipalDetails {
    /// Additional attributes from the client's authentication.
    pub attributes: Vec<(String, String)>,
    /// Rules granted by the client's authentication.
    pub rules: Option<GrantedRules>,
    /// IP address and port, or `None` on a Unix socket.
    pub address: Option<SocketAddr>,
    /// Name of the listener through which the client is connected.
    pub listener: Arc<str>,
}

#[derive(Debug)]
struct SharedDetails {
    details: PrincipalDetails,
    is_superuser: bool,
    /// Nanoseconds that plugins have spent on the client since the last call of `take_plugin_time`.
    plugin_nanos: AtomicU64,
}

impl Principal {
    /// Creates a principal with a client ID and a user name, or an anonymous one.
    pub fn new(client_id: impl Into<Arc<str>>, username: Option<Arc<str>>) -> Self {
        Self {
            names: ClientNames::new(client_id.into(), username),
            shared: None,
        }
    }

    /// Adds the client's address, listener, attributes and granted rules.
    #[must_use]
    pub fn with_client_details(self, details: PrincipalDetails) -> Self {
        let mut attributes = details.attributes.iter();
        let is_superuser =
            attributes.any(|(name, value)| name == SUPERUSER_ATTRIBUTE && value == "true");
        Principal {
            shared: Some(Arc::new(SharedDetails {
                details,
                is_superuser,
                plugin_nanos: AtomicU64::new(0),
            })),
            ..self
        }
    }

    /// Returns a copy of this principal with a different user name.
    pub(crate) fn with_username(&self, username: Arc<str>) -> Self {
        Principal {
            names: ClientNames::new(self.shared_client_id().clone(), Some(username)),
            shared: self.shared.clone(),
        }
    }

    /// Returns additional information about the client, or `None` if [`with_client_details`](Self::with_client_details) has added
    /// none.
    pub fn details(&self) -> Option<&PrincipalDetails> {
        self.shared.as_ref().map(|shared| &shared.details)
    }

    /// Returns the rules granted by the client's authentication.
    pub fn granted_rules(&self) -> Option<&GrantedRules> {
        self.details()?.rules.as_ref()
    }

    /// Returns whether the client's authentication has exempted it from the authorizers of its listener. The exemption
    /// doesn't cover the topics of other tenants.
    pub fn is_superuser(&self) -> bool {
        self.shared
            .as_ref()
            .is_some_and(|shared| shared.is_superuser)
    }

    /// Adds time that a plugin has spent on this client. Has no effect on a principal without [`PrincipalDetails`].
    pub fn add_plugin_time(&self, time: Duration) {
        if let Some(shared) = &self.shared {
            let nanoseconds = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
            shared
                .plugin_nanos
                .fetch_add(nanoseconds, Ordering::Relaxed);
        }
    }

    /// Returns the time that [`take_plugin_time`](Self::take_plugin_time) would take now.
    #[inline]
    pub fn plugin_time(&self) -> Duration {
        self.shared.as_ref().map_or(Duration::ZERO, |shared| {
            Duration::from_nanos(shared.plugin_nanos.load(Ordering::Relaxed))
        })
    }

    /// Returns the time that plugins have spent on this client since the last call of this function.
    #[inline]
    pub fn take_plugin_time(&self) -> Duration {
        self.shared.as_ref().map_or(Duration::ZERO, |shared| {
            Duration::from_nanos(shared.plugin_nanos.swap(0, Ordering::Relaxed))
        })
    }

    /// Returns client ID and user name, to which access rules refer.
    pub(crate) fn names(&self) -> &ClientNames {
        &self.names
    }

    /// Returns the client ID.
    pub fn client_id(&self) -> &str {
        self.names.full_client_id()
    }

    /// Returns the client ID as a shared string.
    pub fn shared_client_id(&self) -> &Arc<str> {
        self.names.full_client_id()
    }

    /// Returns the user name with which the client has logged in, or `None` for an anonymous client. The name may lack
    /// the suffix `@TENANT` even if the client belongs to a tenant.
    pub fn username(&self) -> Option<&str> {
        self.names.full_username().map(|name| &**name)
    }

    /// Returns the user name as a shared string.
    pub fn shared_username(&self) -> Option<&Arc<str>> {
        self.names.full_username()
    }

    /// Returns the tenant of the client.
    pub fn tenant(&self) -> Option<&str> {
        tenant::of(self.client_id())
    }

    /// Returns client ID and user name without the tenant, as patterns and plugins see them.
    pub fn client_id_and_user_without_tenant(&self) -> (&str, Option<&str>) {
        (self.names.client_id(), self.names.username())
    }

    /// Returns whether the client ID is valid as a single topic level.
    pub fn client_id_is_valid_topic_level(&self) -> bool {
        self.names.client_id_is_valid_topic_level()
    }

    /// Returns whether the client has a user name that is valid as a single topic level.
    pub fn username_is_valid_topic_level(&self) -> bool {
        self.names.username_is_valid_topic_level()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugin_time_is_taken_once() {
        let principal =
            Principal::new("pump", None).with_client_details(PrincipalDetails::default());
        assert_eq!(principal.take_plugin_time(), Duration::ZERO);
        principal.add_plugin_time(Duration::from_micros(3));
        principal.add_plugin_time(Duration::from_nanos(7));
        assert_eq!(principal.plugin_time(), Duration::from_nanos(3_007));
        assert_eq!(principal.take_plugin_time(), Duration::from_nanos(3_007));
        assert_eq!(principal.take_plugin_time(), Duration::ZERO);
    }
}
