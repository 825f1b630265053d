//! Finds the owner of a bearer token: an admin token, the token of a sign-in, or an access token of the provider.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use dunlin_catalog::sign_ins::SignIns;
use dunlin_config::{AdminRole, AdminToken};

use crate::oidc::error::OidcError;
use crate::oidc::person::{Person, roles_by_digest};
use crate::oidc::provider::{Provider, system_time_ms};
use crate::oidc::secrets::digest;

/// Immutable set of the accepted bearer tokens.
#[derive(Default)]
pub struct Credentials {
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
    pub name: String,
    pub role: AdminRole,
    pub tenant: Option<String>,
    /// End of a sign-in, in milliseconds since 1970.
    pub expires_at: Option<u64>,
}

/// Reason why a token is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    #[error("unknown token")]
    Unknown,
    #[error("the sign-in of {0:?} has expired: sign in again")]
    Expired(String),
    #[error(
        "{name:?} is limited to the tenant {tenant:?}, which does not exist: add it to `tenants`"
    )]
    UnknownTenant { name: String, tenant: String },
    #[error(transparent)]
    Oidc(#[from] OidcError),
}

impl Credentials {
    pub fn new(tokens: Vec<AdminToken>, tenants: BTreeSet<String>) -> Self {
        let owners = tokens.iter().filter_map(|token| {
            let owner = Identity {
                name: token.name.clone(),
                role: token.role,
                tenant: token.tenant.clone(),
                expires_at: None,
            };
            Some((digest(token.token.as_ref()?.reveal()), owner))
        });
        Credentials {
            owners: owners.collect(),
            tokens,
            tenants,
            provider: None,
        }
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
                name: sign_in.name.clone(),
                role: entry.role,
                tenant: entry.tenant.clone(),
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
        let Person { name, role, .. } = Person::from_claims(provider.config(), &[claims])?;
        self.check_tenant(&name, role.tenant.as_deref())?;
        Ok(Identity {
            name,
            role: role.role,
            tenant: role.tenant,
            expires_at: None,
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
            return Err(CredentialError::Expired(owner.name.clone()));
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
    /// Returns the time until a sign-in ends.
    pub fn time_left(&self) -> Option<Duration> {
        Some(Duration::from_millis(
            self.expires_at?.saturating_sub(system_time_ms()),
        ))
    }
}
