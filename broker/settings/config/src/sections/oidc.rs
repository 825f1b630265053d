//! Settings for the sign-in with OpenID Connect.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use hyper::Uri;

use super::admin_role::AdminRole;
use crate::schema::declare::section;
use crate::schema::tree::Secret;

section! {
    /// OpenID Connect provider with which people sign in to the dashboard and the API.
    pub struct OidcConfig {
        /// URL of the provider, exactly as in the claim `iss` of its tokens. It needs HTTPS,
        /// except on a loopback address.
        pub issuer: String = String::new(),
        /// ID of the client that is registered at the provider. Its redirect URL is the URL of
        /// the dashboard, with the final slash.
        pub client_id: String = String::new(),
        /// Secret of the registered client. A public client has none.
        pub client_secret: Option<Secret> = None,
        /// Scopes to request. `openid` is always added. Some providers send groups only with the
        /// scope `groups`.
        pub scopes: Vec<String> = vec!["profile".into(), "email".into()],
        /// Claim with the name for the dashboard and the audit trail. Choose one that people cannot
        /// edit. If a person lacks it, the first of `email`, `name` and `sub` is used.
        pub name_claim: String = "preferred_username".into(),
        /// Audience of the provider's access tokens that the API accepts as bearer tokens.
        /// Without it, the API accepts none.
        pub api_audience: Option<String> = None,
        /// PEM files with certificate authorities that may sign the provider's certificate, in
        /// addition to those of the operating system.
        pub authorities: Vec<PathBuf> = Vec::new(),
        /// Time after which a person must sign in again. Changes at the provider apply only then.
        pub session_lifetime: Duration = Duration::from_secs(8 * 3600); 1_000..=2_592_000_000,
        /// Roles by claim. The first matching entry applies, and people without one are refused.
        pub roles: Vec<OidcRole> = Vec::new(),
    }
}

section! {
    /// Role of the people who have a certain claim.
    pub struct OidcRole {
        /// Name of the claim, or a JSON pointer such as `/realm_access/roles`. `email` only
        /// matches if the provider has verified the address.
        pub claim: String = "groups".into(),
        /// Value that the claim must have, or contain if it is a list.
        pub value: String = String::new(),
        /// Permissions, as for admin tokens. People can't have the scoped roles `"publish"`, `"users"`
        /// and `"clients"`.
        pub role: AdminRole = AdminRole::Read,
        /// Tenant to which these people are limited.
        pub tenant: Option<String> = None,
    }
}

impl OidcConfig {
    /// Returns whether a URL of a provider uses HTTPS, or HTTP on a loopback address.
    pub fn is_secure_url(url: &str) -> bool {
        let Ok(url) = url.parse::<Uri>() else {
            return false;
        };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        match url.scheme_str() {
            Some("https") => !host.is_empty(),
            Some("http") => {
                host == "localhost"
                    || host
                        .parse()
                        .is_ok_and(|address: IpAddr| address.is_loopback())
            }
            _ => false,
        }
    }
}
