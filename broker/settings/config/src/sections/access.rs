//! Authentication and authorization of clients.

use std::path::PathBuf;

use crate::schema::collection::Override;
use crate::schema::declare::section;
use crate::schema::scalar::Scalar;
use crate::schema::tree::Value;

section! {
    /// Authentication and authorization of clients, for all listeners that do not override these
    /// settings.
    pub struct AccessConfig {
        /// Whether to accept clients without a user name: `true`, `false`, or `"loopback"` for
        /// clients on this machine only. These include clients of a local proxy that adds no
        /// headers, such as stunnel. `"auto"` is `"loopback"` until logins are configured, and
        /// `false` afterwards. Logins are users in the password file, authentication plugins and
        /// user names from certificates.
        pub allow_anonymous: AnonymousAccess = AnonymousAccess::Auto,
        /// File with user names and passwords, written by `dunlin passwd` or Mosquitto. Set it to
        /// accept clients from other machines.
        pub password_file: Option<PathBuf> = None,
        /// Access control list in Mosquitto's format. Without it, every client may publish and
        /// subscribe to all topics.
        pub acl_file: Option<PathBuf> = None,
        /// Whether to withhold a retained message from new subscribers if the ACL file or the
        /// managed rules no longer allow its publisher to write to the topic. Disable it if such
        /// messages remain valid.
        pub check_retain_source: bool = true,
        /// Whether a session belongs to the user that has logged in, so that other clients with
        /// its client ID are refused. Disable it if the user names of your devices change with
        /// each login. Every client can then end or take over the sessions of all others.
        pub bind_sessions_to_users: bool = true,
        /// Whether to accept clients without a client ID and assign one.
        pub allow_zero_length_clientid: bool = true,
        /// Prefix of client IDs that the broker assigns.
        pub auto_id_prefix: String = "auto-".into(),
    }
}

section! {
    /// Access settings of one listener, which override `[access]`.
    pub struct AccessOverrides {
        /// Overrides `access.allow_anonymous` for this listener.
        pub allow_anonymous: Override<AnonymousAccess> = Override(None),
        /// Overrides `access.password_file` for this listener.
        pub password_file: Override<PathBuf> = Override(None),
        /// Overrides `access.acl_file` for this listener.
        pub acl_file: Override<PathBuf> = Override(None),
        /// Overrides `access.allow_zero_length_clientid` for this listener.
        pub allow_zero_length_clientid: Override<bool> = Override(None),
        /// Overrides `access.auto_id_prefix` for this listener.
        pub auto_id_prefix: Override<String> = Override(None),
        /// Part of the client certificate that becomes the user name, without a password: `true`
        /// for the common name, or `"dns"`, `"email"`, `"uri"`, `"spiffe"` or `"ip"` for the only
        /// subject alternative name of that type. Requires `tls.require_client_certificate` or,
        /// behind a proxy, `proxy_tls = "certificate"`.
        pub use_identity_as_username: CertificateIdentity = CertificateIdentity::None,
        /// Whether to use the whole subject of the client certificate as user name, such as
        /// `CN=door 3,OU=Doors,O=Example,C=GB`. Most proxies send only the common name; their
        /// clients are refused.
        pub use_subject_as_username: bool = false,
        /// Whether to replace the client ID with the user name. Clients without a user name are
        /// refused. Use it to prevent users from occupying each other's client IDs.
        pub use_username_as_clientid: bool = false,
    }
}

impl AccessConfig {
    /// Returns these access settings with the overrides of a `listener`.
    pub fn for_listener(&self, listener: &AccessOverrides) -> AccessConfig {
        let own = listener.clone();
        AccessConfig {
            allow_anonymous: own.allow_anonymous.0.unwrap_or(self.allow_anonymous),
            password_file: own.password_file.0.or_else(|| self.password_file.clone()),
            acl_file: own.acl_file.0.or_else(|| self.acl_file.clone()),
            check_retain_source: self.check_retain_source,
            bind_sessions_to_users: self.bind_sessions_to_users,
            allow_zero_length_clientid: own
                .allow_zero_length_clientid
                .0
                .unwrap_or(self.allow_zero_length_clientid),
            auto_id_prefix: own
                .auto_id_prefix
                .0
                .unwrap_or_else(|| self.auto_id_prefix.clone()),
        }
    }
}

/// Whether clients may connect without a user name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnonymousAccess {
    /// Accepts anonymous clients on this machine only, until logins are configured.
    Auto,
    /// Refuses anonymous clients.
    No,
    /// Accepts anonymous clients on this machine only.
    Loopback,
    /// Accepts anonymous clients from all addresses.
    Yes,
}

impl Scalar for AnonymousAccess {
    const EXPECTED: &'static str = "true, false, \"loopback\" or \"auto\"";

    fn from_text(text: &str) -> Option<Self> {
        match text {
            "auto" => Some(AnonymousAccess::Auto),
            "loopback" => Some(AnonymousAccess::Loopback),
            _ => None,
        }
    }

    fn from_bool(yes: bool) -> Option<Self> {
        Some(if yes {
            AnonymousAccess::Yes
        } else {
            AnonymousAccess::No
        })
    }

    fn to_value(&self) -> Value {
        match self {
            AnonymousAccess::Auto => Value::Text("auto".into()),
            AnonymousAccess::No => Value::Bool(false),
            AnonymousAccess::Yes => Value::Bool(true),
            AnonymousAccess::Loopback => Value::Text("loopback".into()),
        }
    }
}

/// Name in a client certificate that becomes the user name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateIdentity {
    /// No name.
    None,
    /// Common name of the subject.
    CommonName,
    /// Alternative name that is a host name.
    Dns,
    /// Alternative name that is an email address.
    Email,
    /// Alternative name that is a URI.
    Uri,
    /// Alternative name that is a SPIFFE ID.
    Spiffe,
    /// Alternative name that is an IP address.
    Ip,
}

impl CertificateIdentity {
    /// Returns whether the name is a subject alternative name.
    pub(crate) fn is_alternative_name(self) -> bool {
        !matches!(self, Self::None | Self::CommonName)
    }
}

impl Scalar for CertificateIdentity {
    const EXPECTED: &'static str = "true, false, \"dns\", \"email\", \"uri\", \"spiffe\" or \"ip\"";

    fn from_text(text: &str) -> Option<Self> {
        match text {
            "dns" => Some(Self::Dns),
            "email" => Some(Self::Email),
            "uri" => Some(Self::Uri),
            "spiffe" => Some(Self::Spiffe),
            "ip" => Some(Self::Ip),
            _ => None,
        }
    }

    fn from_bool(yes: bool) -> Option<Self> {
        Some(if yes { Self::CommonName } else { Self::None })
    }

    fn to_value(&self) -> Value {
        match self {
            Self::None => Value::Bool(false),
            Self::CommonName => Value::Bool(true),
            Self::Dns => Value::Text("dns".into()),
            Self::Email => Value::Text("email".into()),
            Self::Uri => Value::Text("uri".into()),
            Self::Spiffe => Value::Text("spiffe".into()),
            Self::Ip => Value::Text("ip".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_override_access_settings() {
        let access = AccessConfig {
            password_file: Some("all".into()),
            acl_file: Some("rules".into()),
            ..AccessConfig::default()
        };
        let own = AccessOverrides {
            allow_anonymous: Override(Some(AnonymousAccess::Yes)),
            password_file: Override(Some("own".into())),
            ..AccessOverrides::default()
        };
        let expected = AccessConfig {
            allow_anonymous: AnonymousAccess::Yes,
            password_file: Some("own".into()),
            ..access.clone()
        };
        assert_eq!(access.for_listener(&own), expected);
    }
}
