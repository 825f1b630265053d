//! Settings of the admin address, and the tokens for the HTTP API.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::admin_role::AdminRole;
use super::admin_token::{AdminToken, TokenSecret};
use super::listener::TlsConfig;
use super::oidc::OidcConfig;
use crate::schema::declare::section;
use crate::schema::quantity::ByteSize;
use crate::schema::versions::TlsVersion;

section! {
    /// Settings for the dashboard, metrics, health checks and HTTP API.
    pub struct AdminConfig {
        /// Address of the HTTP server for the dashboard, metrics and API, or `"off"`. If the key is not set and the
        /// default port is in use, a node of a cluster takes the next free port.
        pub address: Option<SocketAddr> = Some(([127, 0, 0, 1], 9883).into()),
        /// Token that requests to this HTTP server must send as `Authorization: Bearer ...`, with
        /// at least 16 characters. If no permanent token has the role `admin`, the broker creates one, which
        /// commands run by the broker's user or by root find. `/livez`, `/readyz`, `/startupz` and
        /// the static files of the dashboard need no token. Neither does `/metrics` on a loopback
        /// address, until a token is configured or clients or people can log in.
        pub token: Option<TokenSecret> = None,
        /// Additional tokens, each with a name and a role, for example for Prometheus or a
        /// dashboard.
        pub tokens: Vec<AdminToken> = Vec::new(),
        /// Maximum memory for the rates and recent values of topics in the dashboard and the API.
        /// If it is used up, the least recently used topics are forgotten. With 0, no messages are
        /// recorded, and only topics with a retained message are listed.
        pub topic_history_bytes: ByteSize = ByteSize::mib(8),
        /// TLS settings. The address serves HTTPS instead of HTTP if a certificate is configured.
        pub tls: Option<AdminTlsConfig> = None,
        /// Sign-in of people through an OpenID Connect provider.
        pub oidc: Option<OidcConfig> = None,
    }
}

section! {
    /// TLS settings of the admin address. All files are in PEM format. A reload reads them again
    /// without closing connections.
    pub struct AdminTlsConfig {
        /// Server certificate, followed by its intermediate certificates. With it, the address
        /// serves HTTPS instead of HTTP. Commands that read the configuration trust it.
        pub certificate: PathBuf = PathBuf::new(),
        /// Files and directories to search for intermediate certificates, if `certificate` does not
        /// contain them.
        pub intermediates: Vec<PathBuf> = Vec::new(),
        /// Private key of the server certificate.
        pub key: PathBuf = PathBuf::new(),
        /// Minimum TLS version. Use 1.3 if all clients support it.
        pub min_version: TlsVersion = TlsVersion::Tls12,
    }
}

impl AdminConfig {
    /// Converts the TLS settings of the admin API to a listener's [`TlsConfig`]. The result doesn't request client
    /// certificates.
    pub fn listener_tls(&self) -> Option<TlsConfig> {
        self.tls.clone().map(|tls| TlsConfig {
            certificate: tls.certificate,
            intermediates: tls.intermediates,
            key: tls.key,
            min_version: tls.min_version,
            ..TlsConfig::default()
        })
    }

    /// Returns the tenants to which tokens and people are limited.
    pub fn tenants(&self) -> BTreeSet<&str> {
        let of_tokens = self.tokens.iter().map(|token| &token.tenant);
        let of_people = self
            .oidc
            .iter()
            .flat_map(|oidc| &oidc.roles)
            .map(|role| &role.tenant);
        of_tokens
            .chain(of_people)
            .filter_map(Option::as_deref)
            .collect()
    }

    /// Returns the files that contain tokens.
    pub(crate) fn token_files(&self) -> impl Iterator<Item = &Path> {
        let tokens = self.tokens.iter().filter_map(|entry| entry.token.as_ref());
        let tokens = self.token.iter().chain(tokens);
        tokens.filter_map(|token| token.reference()?.file())
    }

    /// Returns all admin tokens: `token`, which has the role `admin`, and `tokens`.
    pub fn all_tokens(&self) -> Vec<AdminToken> {
        let first = self.token.as_ref().map(|token| AdminToken {
            name: "admin".into(),
            token: Some(token.clone()),
            role: AdminRole::Admin,
            ..AdminToken::default()
        });
        first.into_iter().chain(self.tokens.clone()).collect()
    }
}
