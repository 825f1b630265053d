//! Authentication of clients.

use crate::{Plugin, Property, client::values};

/// Plugin that authenticates clients.
///
/// ```
/// use dunlin_sdk::{Auth, Denial, Grant, Manifest, Outcome, Plugin, Request};
///
/// #[derive(serde::Deserialize)]
/// struct OneSecret {
///     secret: String,
/// }
///
/// impl Plugin for OneSecret {
///     fn describe() -> Manifest {
///         dunlin_sdk::manifest!().schema(r#"{"required": ["secret"]}"#)
///     }
/// }
///
/// impl Auth for OneSecret {
///     fn authenticate(&mut self, request: &Request) -> Outcome {
///         match &request.password {
///             None => Outcome::Next,
///             Some(password) if password == self.secret.as_bytes() => {
///                 Outcome::Granted(Grant::to("family").rule("read-write", "home/#"))
///             }
///             Some(_) => Outcome::Denied(Denial::BadCredentials),
///         }
///     }
/// }
///
/// dunlin_sdk::auth!(OneSecret);
/// ```
pub trait Auth: Plugin {
    /// Authenticates a connecting client.
    fn authenticate(&mut self, request: &Request) -> Outcome;

    /// Continues an enhanced authentication with the client's response.
    ///
    /// `state` is the state from the previous [`Outcome::Continue`]. The call may go to another
    /// instance of the plugin. An exchange has at most 8 steps.
    fn resume(&mut self, request: &Request, state: &[u8], data: &[u8]) -> Outcome {
        let _ = (request, state, data);
        Outcome::Denied(Denial::BadMethod)
    }
}

/// Subject of a verified client certificate. The module [`certificate`](crate::certificate) has its
/// alternative names and its fingerprint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// Most specific common name of the subject.
    pub common_name: Option<String>,
    /// Complete subject in RFC 2253 format.
    pub subject: String,
}

/// Authentication request from a CONNECT packet, or from an AUTH packet that starts a
/// re-authentication (MQTT 5, 4.12.1).
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Client identifier. If the client sent an empty one, it contains the identifier assigned by
    /// the broker.
    pub client_id: String,
    /// User name sent by the client, not verified.
    pub username: Option<String>,
    /// Password, which may be binary data.
    pub password: Option<Vec<u8>>,
    /// IP address and port of the client. `None` for Unix sockets.
    pub address: Option<String>,
    /// Name of the listener that the client is connected to.
    pub listener: String,
    /// Client certificate, if the listener requested and verified one.
    pub certificate: Option<Certificate>,
    /// User properties of the CONNECT packet.
    pub user_properties: Vec<Property>,
    /// Authentication Method (MQTT 5, 3.1.2.11.9). `None` without enhanced authentication.
    pub method: Option<String>,
    /// Authentication Data of the packet. Empty if there is none.
    pub data: Vec<u8>,
}

impl Request {
    /// Creates a request without user name and password.
    pub fn new(client_id: impl Into<String>) -> Self {
        Request {
            client_id: client_id.into(),
            ..Request::default()
        }
    }

    /// Sets user name and password.
    #[must_use]
    pub fn login(self, username: impl Into<String>, password: impl Into<Vec<u8>>) -> Self {
        Request {
            username: Some(username.into()),
            password: Some(password.into()),
            ..self
        }
    }

    /// Sets the authentication method and its initial data.
    #[must_use]
    pub fn method(self, method: impl Into<String>, data: impl Into<Vec<u8>>) -> Self {
        Request {
            method: Some(method.into()),
            data: data.into(),
            ..self
        }
    }

    /// Adds a user property.
    #[must_use]
    pub fn property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.user_properties.push((name.into(), value.into()));
        self
    }

    /// Returns the first value of a user property.
    pub fn user_property(&self, name: &str) -> Option<&str> {
        values(&self.user_properties, name).next()
    }
}

/// Omits the password and the authentication data.
impl std::fmt::Debug for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Request")
            .field("client_id", &self.client_id)
            .field("username", &self.username)
            .field("address", &self.address)
            .field("listener", &self.listener)
            .field("method", &self.method)
            .finish_non_exhaustive()
    }
}

/// Permission granted by a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Deny publishing and receiving. Takes precedence over all other rules.
    Deny,
    /// Allow receiving.
    Read,
    /// Allow publishing.
    Write,
    /// Allow publishing and receiving.
    ReadWrite,
}

impl Permission {
    /// Parses `deny`, `read`, `write` or `read-write`. Returns `None` for other names.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "deny" => Permission::Deny,
            "read" => Permission::Read,
            "write" => Permission::Write,
            "read-write" => Permission::ReadWrite,
            _ => return None,
        })
    }
}

/// Access rule for topics, evaluated by the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Permission for matching topics.
    pub permission: Permission,
    /// Topic filter. The levels `%c` and `%u` are replaced by the client ID and the user name. If
    /// that ID or name contains `/`, `+` or `#`, an allow rule matches no topic, and a deny rule
    /// treats the placeholder as `+`.
    pub filter: String,
}

/// Access granted to an authenticated client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// Verified user name. `None` makes the client anonymous.
    pub username: Option<String>,
    /// Additional information for ACL and filter plugins, at most 64 attributes.
    pub attributes: Vec<Property>,
    /// Time in seconds until the client must authenticate again. `None` for no limit.
    pub expires_in: Option<u32>,
    /// Access rules, at most 1,024. If present, the client may only do what they allow. See also
    /// [`ordered_rules`](crate::ordered_rules).
    pub rules: Option<Vec<Rule>>,
    /// Authentication Data for the CONNACK or final AUTH packet. Empty for none.
    pub data: Vec<u8>,
}

impl Grant {
    /// Creates a grant without expiry for an anonymous client.
    pub fn anonymous() -> Self {
        Grant::default()
    }

    /// Creates a grant without expiry for a user name.
    pub fn to(username: impl Into<String>) -> Self {
        Grant {
            username: Some(username.into()),
            ..Grant::default()
        }
    }

    /// Adds an attribute.
    #[must_use]
    pub fn attribute(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.attributes.push((name.into(), value.into()));
        self
    }

    /// Sets the time until the client must authenticate again.
    #[must_use]
    pub fn expires_in(self, seconds: u32) -> Self {
        Grant {
            expires_in: Some(seconds),
            ..self
        }
    }

    /// Makes the broker call [`Auth::resume`] at this interval while the client is connected, with the
    /// granted user name and without password and method. [`Denial::BadCredentials`] and
    /// [`Denial::NotAuthorized`] then disconnect the client. 0 has no effect.
    #[must_use]
    pub fn recheck_every(mut self, seconds: u32) -> Self {
        if seconds > 0 {
            self.attributes
                .push(("$recheck".into(), seconds.to_string()));
        }
        self
    }

    /// Adds an access rule. The permission is `deny`, `read`, `write` or `read-write`.
    ///
    /// # Panics
    /// If the permission is none of these names.
    #[must_use]
    pub fn rule(mut self, permission: &str, filter: impl Into<String>) -> Self {
        let Some(permission) = Permission::from_name(permission) else {
            panic!("{permission} is not deny, read, write or read-write");
        };
        let filter = filter.into();
        let rules = self.rules.get_or_insert_default();
        rules.push(Rule { permission, filter });
        self
    }
}

/// Reason for refusing a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// Unknown user name or wrong password (0x86).
    BadCredentials,
    /// The client is not allowed to connect (0x87).
    NotAuthorized,
    /// Unknown authentication method (0x8C).
    BadMethod,
    /// The plugin cannot decide now, for example because a server is down (0x88). Contains the
    /// reason for the log.
    Unavailable(String),
}

/// Step of an enhanced authentication that needs a response from the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Authentication Data for the AUTH packet to the client.
    pub data: Vec<u8>,
    /// State for the next step, at most 16 KiB. The broker passes it to `resume`, possibly in
    /// another instance.
    pub state: Vec<u8>,
}

/// Result of an authentication request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Accept the client.
    Granted(Grant),
    /// Refuse the client without calling other authenticators.
    Denied(Denial),
    /// Leave the decision to the next authenticator.
    Next,
    /// Request more data from the client (MQTT 5, 4.12).
    Continue(Step),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_contains_no_secrets() {
        let request = Request::new("pump")
            .login("alice", "hunter2")
            .method("PLAIN", "hunter3");
        let shown = format!("{request:?}");
        assert!(shown.contains("alice") && shown.contains("PLAIN"));
        assert!(
            !shown.contains("hunter") && !shown.contains("104, 117"),
            "{shown}"
        );
    }

    #[test]
    #[should_panic(expected = "is not deny")]
    fn a_rule_needs_a_valid_permission() {
        let _ = Grant::anonymous().rule("readwrite", "#");
    }
}
