//! Tokens accepted on the admin address.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_catalog::sign_ins::SignIns;
use dunlin_config::{AdminRole, AdminToken, Config, OidcConfig, Secret, StoreKind, TokenSecret};
use dunlin_process::local_token::LocalToken;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::open_metrics;
use crate::http::credentials::{Credentials, Identity, TokenKind};
use crate::http::guard::{Caller, Refusal};
use crate::http::reply::Answer;
use crate::oidc::provider::Provider;
use crate::oidc::secrets::{digest, random};

/// Name of the token created by the broker, as shown in the log.
const CREATED_TOKEN: &str = "admin";

/// Longest time between two checks of an open request's token. The clock may be set, and the provider's keys may change.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Settings that decide which tokens are accepted.
pub(super) struct TokenSources<'a> {
    pub tokens: Vec<AdminToken>,
    /// Tokens that were created through the API.
    pub managed: Vec<AdminToken>,
    pub oidc: Option<OidcConfig>,
    pub sign_ins: &'a SignIns,
    pub tenants: BTreeSet<String>,
    /// Whether MQTT clients can log in, or the managed settings have tokens or a provider.
    pub has_logins: bool,
}

/// Tokens that are accepted on the admin address.
pub struct AdminTokens {
    accepted: RefCell<Arc<Credentials>>,
    /// Admin token that the broker has created, unless a token with full access is configured. It is also contained in
    /// `accepted`.
    created: RefCell<Option<LocalToken>>,
    /// Tokens of the settings as they were written, and with the contents of their files.
    configured: RefCell<(Vec<AdminToken>, Vec<AdminToken>)>,
    /// Address that the admin server listens on; `None` if it is off.
    address: Option<SocketAddr>,
    /// Whether callers on this machine may read `/metrics` without a token; `None` before the first update.
    has_open_metrics: Cell<Option<bool>>,
    /// Digest of the secret in the unused sign-in link, and the end of its lifetime.
    link: RefCell<Option<(String, Instant)>>,
    /// Notified when the accepted tokens have changed.
    changed: Notify,
}

impl AdminTokens {
    /// Time in which the sign-in link can be used.
    pub const LINK_LIFETIME: Duration = Duration::from_mins(15);

    /// Creates an empty list of tokens for the admin server on `address`.
    pub fn new(address: Option<SocketAddr>) -> Self {
        AdminTokens {
            accepted: RefCell::default(),
            created: RefCell::default(),
            configured: RefCell::default(),
            address,
            has_open_metrics: Cell::default(),
            link: RefCell::default(),
            changed: Notify::new(),
        }
    }

    /// Returns the accepted tokens.
    pub(crate) fn accepted(&self) -> Arc<Credentials> {
        self.accepted.borrow().clone()
    }

    /// Returns whether callers on this machine may read `/metrics` without a token.
    pub(crate) fn has_open_metrics(&self) -> bool {
        self.has_open_metrics.get() == Some(true)
    }

    /// Returns whether the sender of an earlier request still has the same access. The token of a request that another
    /// node has relayed is checked by that node instead.
    pub fn still_admit(&self, caller: &Caller) -> bool {
        caller.is_node || self.owner_of(caller).is_ok()
    }

    /// Returns the owner of the token that a caller has sent to this node, unless it has lost or changed its access.
    pub(crate) fn owner_of(&self, caller: &Caller) -> Answer<Identity> {
        let token = caller.token.as_ref();
        let owner = token.and_then(|token| self.accepted().identify(token.reveal()).ok());
        let is_same = |owner: &Identity| {
            owner.role == caller.role
                && owner.tenant == caller.tenant
                && owner.topics == caller.topics
        };
        owner.filter(is_same).ok_or_else(|| Refusal::Token.reply())
    }

    /// Returns the time at which access that the caller hands out must end: that of its token. The end of a sign-in doesn't
    /// count, because a person can sign in again.
    pub(crate) fn end_of_access(&self, caller: &Caller) -> Answer<Option<u64>> {
        let owner = self.owner_of(caller)?;
        Ok(owner.expires_at.filter(|_| owner.kind != TokenKind::Person))
    }

    /// Refuses a caller whose token is no longer [admitted](Self::still_admit).
    pub(crate) fn check(&self, caller: &Caller) -> Answer<()> {
        if self.still_admit(caller) {
            Ok(())
        } else {
            Err(Refusal::Token.reply())
        }
    }

    /// Waits until the caller's token expires, is removed or changes.
    pub async fn wait_for_revocation(&self, caller: &Caller) {
        if caller.is_node {
            return std::future::pending().await;
        }
        loop {
            let Ok(owner) = self.owner_of(caller) else {
                return;
            };
            // An access token of the provider stays valid for some seconds after its end.
            let time_left = owner.time_left().filter(|left| !left.is_zero());
            let wait = time_left.map_or(EXPIRY_INTERVAL, |left| left.min(EXPIRY_INTERVAL));
            let _ = timeout(wait, self.changed.notified()).await;
        }
    }

    /// Returns the secret for a sign-in link, which a browser can exchange for an admin token once.
    ///
    /// # Errors
    /// The system has no random bytes.
    pub fn create_link(&self) -> Result<String, getrandom::Error> {
        let secret = random()?;
        let end = Instant::now() + Self::LINK_LIFETIME;
        self.link.replace(Some((digest(&secret), end)));
        Ok(secret)
    }

    /// Uses up the sign-in link with this secret, and returns a token with full access. Returns `None` if the link is
    /// unknown, used or expired.
    pub(crate) fn redeem_link(&self, secret: &str, now: Instant) -> Option<AdminToken> {
        let given = digest(secret);
        self.link
            .borrow_mut()
            .take_if(|(expected, end)| *expected == given && now < *end)?;
        let accepted = self.accepted();
        let mut tokens = accepted.admin_tokens().iter();
        tokens.find(|token| token.has_full_access()).cloned()
    }

    /// Replaces the accepted tokens, and returns the previous ones. Also creates an admin token if the `local`
    /// configuration has none with full access, because commands on the broker's machine can't read managed tokens.
    pub(super) fn update(&self, local: &Config, sources: TokenSources<'_>) -> Arc<Credentials> {
        let before = self.accepted();
        let mut tokens = self.read_files(sources.tokens);
        let has_tokens = !tokens.is_empty() || !sources.managed.is_empty();
        let has_logins = sources.has_logins || has_tokens || sources.oidc.is_some();
        self.update_open_metrics(local, has_logins);
        let has_admin_token = local
            .admin
            .all_tokens()
            .iter()
            .any(AdminToken::has_full_access);
        match self.address.filter(|_| !has_admin_token) {
            // As the first token, it is the one that the sign-in link hands out.
            Some(address) => tokens.insert(0, self.created_token(address, local)),
            None => *self.created.borrow_mut() = None,
        }
        let mut credentials = Credentials::new(tokens, sources.tenants);
        credentials.add_tokens(&sources.managed, TokenKind::Managed);
        if let Some(oidc) = sources.oidc {
            let proxy = local
                .outbound_proxy
                .resolve()
                .map_err(|error| error.to_string());
            let hosts = match local.admin.oidc {
                Some(_) => vec!["*".into()],
                None => local.managed.hosts.clone(),
            };
            let provider = Provider::reuse_or_create(oidc, proxy, hosts, before.provider());
            credentials.add_people(provider, sources.sign_ins);
        }
        // Most changes of the catalog are about users, and thousands of requests may be waiting.
        if !credentials.admits_same_as(&before) {
            self.changed.notify_waiters();
        }
        self.accepted.replace(Arc::new(credentials));
        before
    }

    /// Makes the next update read the files of tokens again.
    pub(super) fn forget_files(&self) {
        self.configured.take();
    }

    /// Returns the tokens with the contents of their files and variables. Reads these only if the tokens have changed, so
    /// that a file takes effect with a reload, which has checked it.
    fn read_files(&self, written: Vec<AdminToken>) -> Vec<AdminToken> {
        let mut configured = self.configured.borrow_mut();
        if configured.0 != written {
            let mut resolved = written.clone();
            for AdminToken { name, token, .. } in &mut resolved {
                let read = token.as_ref().map(TokenSecret::resolved).transpose();
                *token = read.unwrap_or_else(|error| {
                    tracing::error!(name = name.as_str(), %error, "cannot read an admin token, refusing it until the next reload");
                    None
                });
            }
            *configured = (written, resolved);
        }
        configured.1.clone()
    }

    fn update_open_metrics(&self, config: &Config, has_logins: bool) {
        let Some(address) = self.address else { return };
        let is_open = address.ip().is_loopback() && !has_logins;
        if self.has_open_metrics.replace(Some(is_open)) != Some(is_open) {
            open_metrics::record(config, is_open);
        }
    }

    /// Returns the token created by the broker. Creates one first if there is none.
    fn created_token(&self, address: SocketAddr, config: &Config) -> AdminToken {
        let mut created = self.created.borrow_mut();
        if created.is_none() {
            let data_dir = (config.store == StoreKind::Disk).then_some(&*config.data_dir);
            match LocalToken::load_or_create_token_files(address, data_dir) {
                Ok(token) => *created = Some(token),
                Err(error) => {
                    tracing::error!("cannot create an admin token: {error}; set admin.token");
                }
            }
        }
        created_admin_token(created.as_ref().map(|created| created.token.clone()))
    }
}

/// Returns the entry for the token that the broker has created. Without a token, the entry matches no request.
pub(crate) fn created_admin_token(token: Option<Secret>) -> AdminToken {
    AdminToken {
        name: CREATED_TOKEN.into(),
        token: token.map(TokenSecret::from),
        role: AdminRole::Admin,
        ..AdminToken::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_works_once_and_expires() {
        let tokens = AdminTokens::new(None);
        let [read, admin] = [AdminRole::Read, AdminRole::Admin].map(|role| AdminToken {
            name: role.as_str().into(),
            token: Some(Secret::new(role.as_str().repeat(4)).into()),
            role,
            ..AdminToken::default()
        });
        let accepted = Credentials::new(vec![read, admin], [].into());
        tokens.accepted.replace(Arc::new(accepted));
        let redeem = |secret: &str, now| tokens.redeem_link(secret, now).map(|token| token.name);
        assert_eq!(redeem("", Instant::now()), None);

        let secret = tokens.create_link().expect("randomness");
        let now = Instant::now();
        assert_eq!(redeem("wrong", now), None);
        assert_eq!(redeem(&secret, now + AdminTokens::LINK_LIFETIME), None);
        assert_eq!(redeem(&secret, now).as_deref(), Some("admin"));
        assert_eq!(redeem(&secret, now), None);
    }
}
