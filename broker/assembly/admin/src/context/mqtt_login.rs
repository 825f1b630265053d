//! Logins of MQTT clients on the admin address, whose password is an admin token or the token of a sign-in.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use dunlin_audit::AuditTrail;
use dunlin_audit::entry::Caller;
use dunlin_auth::{
    Authenticator, AuthenticatorOutcome, BoxFuture, ConnectRequest, Denial, Grant, GrantedRules,
    Permission,
};
use dunlin_config::AdminRole;
use dunlin_router::Router;
use dunlin_topic::tenant;
use hyper::StatusCode;
use parking_lot::Mutex;

use crate::http::credentials::{Credentials, Identity, TokenKind};
use crate::oidc::secrets::digest;

/// Name of a login in the audit trail.
const REQUEST: &str = "CONNECT /mqtt";

/// Maximum numbers of connections of one tenant, and of all tenants. The others are reserved for operators.
const MAX_PER_TENANT: usize = 8;
const MAX_OF_TENANTS: usize = 64;
/// Time for which a login counts although it has no session yet.
const ATTACH_TIME: Duration = Duration::from_secs(1);

/// Connections of the callers that are limited to a tenant.
#[derive(Default)]
pub struct TenantLogins(Mutex<Vec<TenantLogin>>);

struct TenantLogin {
    tenant: String,
    client_id: String,
    at: Instant,
}

pub struct TokenAuthenticator {
    pub tokens: Arc<Credentials>,
    pub audit: AuditTrail,
    pub router: Weak<Router>,
    pub tenant_logins: Arc<TenantLogins>,
}

impl Authenticator for TokenAuthenticator {
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        let outcome = self
            .grant(request)
            .map_or_else(AuthenticatorOutcome::Denied, AuthenticatorOutcome::Granted);
        Box::pin(async { outcome })
    }

    fn may_know_user(&self, username: Option<&str>) -> bool {
        self.tokens
            .owners()
            .any(|(digest, owner)| username == Some(user_name(digest, owner).as_str()))
    }
}

impl TokenAuthenticator {
    fn grant(&self, request: &ConnectRequest) -> Result<Grant, Denial> {
        let address = request.peer.address;
        let given = digest(request.password.as_deref().unwrap_or_default());
        let owner = self.tokens.owner_of(&given).map_err(|error| {
            self.audit.record_unauthenticated(
                address,
                REQUEST,
                StatusCode::UNAUTHORIZED,
                &error.to_string(),
            );
            Denial::BadCredentials
        })?;

        let Some(rules) = rules(owner) else {
            let caller = Caller {
                name: Some(&owner.name),
                role: owner.role,
                tenant: owner.tenant.as_deref(),
                address,
            };
            self.audit.record_refusal(
                caller,
                REQUEST,
                StatusCode::FORBIDDEN,
                "MQTT needs the role read",
            );
            return Err(Denial::NotAuthorized);
        };
        if let Some(tenant) = &owner.tenant {
            self.admit_tenant(tenant, &request.client_id)?;
        }
        Ok(Grant {
            rules: Some(rules),
            expires_in: owner.time_left(),
            ..Grant::for_user(Some(user_name(&given, owner)))
        })
    }

    fn admit_tenant(&self, tenant: &str, client_id: &str) -> Result<(), Denial> {
        let router = self
            .router
            .upgrade()
            .ok_or(Denial::Unavailable("the broker is stopping".into()))?;
        let mut logins = self.tenant_logins.0.lock();
        logins.retain(|login| {
            login.at.elapsed() < ATTACH_TIME || router.session(&login.client_id).is_some()
        });
        let own = logins.iter().filter(|login| login.tenant == tenant).count();
        if own >= MAX_PER_TENANT || logins.len() >= MAX_OF_TENANTS {
            let what = format!(
                "the admin address allows {MAX_PER_TENANT} MQTT connections per tenant, and {MAX_OF_TENANTS} for all tenants"
            );
            return Err(Denial::Unavailable(what.into()));
        }
        logins.push(TenantLogin {
            tenant: tenant.into(),
            client_id: client_id.into(),
            at: Instant::now(),
        });
        Ok(())
    }
}

/// Returns the MQTT user names whose token was valid `before`, but is removed or changed `now`.
pub fn revoked_users(before: &Credentials, now: &Credentials) -> BTreeSet<String> {
    let revoked = before
        .owners()
        .filter(|(digest, owner)| now.owner_of(digest) != Ok(*owner));
    revoked
        .map(|(digest, owner)| user_name(digest, owner))
        .collect()
}

/// Returns the MQTT user name for a token. The suffixes keep people apart from their namesakes, and keep `ops@acme` from
/// being taken for a device's user.
fn user_name(digest: &str, owner: &Identity) -> String {
    match (owner.kind, &owner.tenant) {
        (TokenKind::Person, _) => format!("{} (sign-in {digest:.8})", owner.name),
        (TokenKind::Managed, _) => format!("{} (token {digest:.8})", owner.name),
        (TokenKind::Configured, Some(tenant)) => format!("{} (tenant {tenant})", owner.name),
        (TokenKind::Configured, None) => owner.name.clone(),
    }
}

/// Returns the topics that the owner of a token may read and write over MQTT; `None` if it may not connect. Every role
/// needs explicit rules, because a client without any may access all topics. No rule covers `$queue/...`, so a look at a
/// queue in the dashboard can't take its jobs.
fn rules(owner: &Identity) -> Option<GrantedRules> {
    let permission = match owner.role {
        AdminRole::Publish | AdminRole::Users | AdminRole::Clients | AdminRole::Metrics => {
            return None;
        }
        AdminRole::Read => Permission::Read,
        AdminRole::Operate | AdminRole::Admin => Permission::ReadWrite,
    };
    let rules = match &owner.tenant {
        // These connections don't count towards the tenant's quotas, so they must not publish.
        Some(name) => GrantedRules::new([(
            Permission::Read,
            format!("{}{name}/#", tenant::PREFIX).as_str(),
        )]),
        None => GrantedRules::new([
            (permission, "#"),
            (permission, "$tenant/#"),
            (Permission::Read, "$SYS/#"),
        ]),
    };
    rules.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scoped_roles_cannot_connect() {
        for role in [AdminRole::Publish, AdminRole::Users, AdminRole::Clients] {
            let owner = Identity {
                kind: TokenKind::Managed,
                name: "backend".into(),
                role,
                tenant: None,
                topics: Some(Arc::from(["#".to_owned()])),
                expires_at: None,
            };
            assert!(rules(&owner).is_none(), "{role:?}");
        }
    }
}
