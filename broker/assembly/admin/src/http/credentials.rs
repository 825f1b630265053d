//! Finds the owner of a bearer token: an admin token, the token of a sign-in, or an access token of the provider.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dunlin_catalog::sign_ins::SignIns;
use dunlin_config::{AdminRole, AdminToken, TokenSecret};
use dunlin_text::timestamps::unix_millis;

use crate::oidc::error::OidcError;
use crate::oidc::person::{Person, roles_by_digest};
use crate::oidc::provider::Provider;
use crate::oidc::secrets::{digest, encode_digest};

/// Immutable set of the accepted bearer tokens.
#[derive(Default)]
pub struct Credentials {
    /// Tokens of the settings.
    tokens: Vec<AdminToken>,
    /// Owners of admin tokens and sign-ins, by the token's digest. The duration of a lookup says nothing about the tokens.
    owners: HashMap<String, Identity>,
    /// Tenants that exist. The tokens of all others are refused.
    tenants: BTreeSet<String>,
    provider: Option<Arc<Provider>>,
}

/// Owner of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub kind: TokenKind,
    pub name: String,
    pub role: AdminRole,
    pub tenant: Option<String>,
    /// See [`Caller::topics`](super::guard::Caller::topics).
    pub topics: Option<Arc<[String]>>,
    /// End of the token, in milliseconds since 1970.
    pub expires_at: Option<u64>,
}

/// Origin of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// Token of the settings, or the one that the broker has created for commands.
    Configured,
    /// Token that was created through the API.
    Managed,
    /// Token of a sign-in, or access token of the provider.
    Person,
}

/// Reason why a token is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    #[error("unknown token")]
    Unknown,
    #[error("the sign-in of {0:?} has expired: sign in again")]
    Expired(String),
    #[error("the token {0:?} has expired: get a new one, or check the broker's clock")]
    TokenExpired(String),
    #[error(
        "{name:?} is limited to the tenant {tenant:?}, which does not exist: add it to `tenants`"
    )]
    UnknownTenant { name: String, tenant: String },
    #[error(transparent)]
    Oidc(#[from] OidcError),
}

impl Credentials {
    pub fn new(tokens: Vec<AdminToken>, tenants: BTreeSet<String>) -> Self {
        let mut credentials = Credentials {
            tenants,
            ..Credentials::default()
        };
        credentials.add_tokens(&tokens, TokenKind::Configured);
        credentials.tokens = tokens;
        credentials
    }

    /// Also accepts these tokens, unless they cannot be read or are already known.
    pub fn add_tokens(&mut self, tokens: &[AdminToken], kind: TokenKind) {
        for token in tokens {
            let Some(Ok(digest)) = token.token.as_ref().map(TokenSecret::digest) else {
                continue;
            };
            let owner = Identity {
                kind,
                name: token.name.clone(),
                role: token.role,
                tenant: token.tenant.clone(),
                topics: token.full_topics().map(Arc::from),
                expires_at: token.expires_at.map(|end| end.0),
            };
            self.owners.entry(encode_digest(digest.0)).or_insert(owner);
        }
    }

    /// Returns whether `other` accepts the same tokens, with the same access.
    pub fn admits_same_as(&self, other: &Credentials) -> bool {
        let provider = |credentials: &Credentials| credentials.provider.as_ref().map(Arc::as_ptr);
        self.owners == other.owners
            && self.tenants == other.tenants
            && provider(self) == provider(other)
    }

    /// Also accepts the people of a provider, with the roles that its settings give them now.
    pub fn add_people(&mut self, provider: Arc<Provider>, sign_ins: &SignIns) {
        let config = provider.config();
        let lifetime_ms = config.session_lifetime.as_secs() * 1000;
        let roles: HashMap<_, _> = roles_by_digest(config).collect();
        for (digest, sign_in) in &sign_ins.0 {
            let Some(entry) = roles.get(&sign_in.claims) else {
                continue;
            };
            let owner = Identity {
                kind: TokenKind::Person,
                name: sign_in.name.clone(),
                role: entry.role,
                tenant: entry.tenant.clone(),
                topics: entry.role.has_topics().then(Arc::default),
                expires_at: Some(
                    sign_in
                        .expires_at
                        .min(sign_in.at.saturating_add(lifetime_ms)),
                ),
            };
            self.owners.insert(digest.clone(), owner);
        }
        self.provider = Some(provider);
    }

    pub fn admin_tokens(&self) -> &[AdminToken] {
        &self.tokens
    }

    pub fn provider(&self) -> Option<&Arc<Provider>> {
        self.provider.as_ref()
    }

    /// Returns the owner of a token of any kind. Never waits for the provider.
    ///
    /// # Errors
    /// The token is not accepted.
    pub fn identify(&self, token: &str) -> Result<Identity, CredentialError> {
        let Some((provider, audience)) = self.verifier_of(token) else {
            return self.owner_of(&digest(token)).cloned();
        };
        let claims = provider.verify(token, audience)?;
        let expires_at = claims["exp"].as_f64().map(|end| (end * 1000.0) as u64);
        let Person { name, role, .. } = Person::from_claims(provider.config(), &[claims])?;
        self.check_tenant(&name, role.tenant.as_deref())?;
        Ok(Identity {
            kind: TokenKind::Person,
            name,
            role: role.role,
            tenant: role.tenant,
            topics: role.role.has_topics().then(Arc::default),
            expires_at,
        })
    }

    /// Waits for the provider's keys, if [`identify`](Self::identify) needs them for this token.
    pub async fn fetch_keys_for(&self, token: &str) {
        if let Some((provider, audience)) = self.verifier_of(token) {
            // The credentials may change during the wait, so the newest ones must decide.
            let _ = provider.fetch_keys_and_verify(token, audience).await;
        }
    }

    /// Returns the owner of the admin token or sign-in with this digest.
    ///
    /// # Errors
    /// The token is not accepted.
    pub fn owner_of(&self, digest: &str) -> Result<&Identity, CredentialError> {
        let owner = self.owners.get(digest).ok_or(CredentialError::Unknown)?;
        if owner.time_left() == Some(Duration::ZERO) {
            let name = owner.name.clone();
            return Err(match owner.kind {
                TokenKind::Person => CredentialError::Expired(name),
                TokenKind::Configured | TokenKind::Managed => CredentialError::TokenExpired(name),
            });
        }
        self.check_tenant(&owner.name, owner.tenant.as_deref())?;
        Ok(owner)
    }

    /// Checks that the tenant of the caller `name` exists, if there is one.
    ///
    /// # Errors
    /// The tenant is not configured.
    pub fn check_tenant(&self, name: &str, tenant: Option<&str>) -> Result<(), CredentialError> {
        match tenant.filter(|tenant| !self.tenants.contains(*tenant)) {
            Some(tenant) => Err(CredentialError::UnknownTenant {
                name: name.into(),
                tenant: tenant.into(),
            }),
            None => Ok(()),
        }
    }

    /// Returns the valid admin tokens and sign-ins, each with its digest.
    pub fn owners(&self) -> impl Iterator<Item = (&str, &Identity)> {
        self.owners
            .keys()
            .filter_map(|digest| Some((digest.as_str(), self.owner_of(digest).ok()?)))
    }

    /// Returns the provider and the required audience, if the token may be an access token.
    fn verifier_of(&self, token: &str) -> Option<(&Provider, &str)> {
        let provider = self.provider.as_deref()?;
        let audience = provider.config().api_audience.as_deref()?;
        let is_jwt = token.matches('.').count() == 2 && !self.owners.contains_key(&digest(token));
        is_jwt.then_some((provider, audience))
    }
}

impl Identity {
    /// Returns the time until the token expires.
    pub fn time_left(&self) -> Option<Duration> {
        Some(Duration::from_millis(
            self.expires_at?
                .saturating_sub(unix_millis(SystemTime::now())),
        ))
    }
}
