//! Tokens accepted on the admin address.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dunlin_catalog::sign_ins::SignIns;
use dunlin_config::{AdminRole, AdminToken, Config, OidcConfig, Secret, StoreKind};
use dunlin_process::local_token::LocalToken;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::http::credentials::Credentials;
use crate::http::guard::Caller;
use crate::oidc::provider::Provider;

/// Name of the token created by the broker, as shown in the log.
pub(crate) const CREATED_TOKEN: &str = "admin";

/// Interval at which the token of an open request is checked for its expiry.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Settings that decide which tokens are accepted.
pub(super) struct TokenSources<'a> {
    pub tokens: Vec<AdminToken>,
    pub oidc: Option<OidcConfig>,
    pub sign_ins: &'a SignIns,
    pub tenants: BTreeSet<String>,
    /// Whether commands on the broker's machine need a token with full access.
    pub needs_local_token: bool,
}

/// Tokens that are accepted on the admin address.
pub struct AdminTokens {
    accepted: RefCell<Arc<Credentials>>,
    /// Admin token that the broker has created, because MQTT clients can log in and no token with the role `admin` is
    /// configured. It is also contained in `accepted`.
    created: RefCell<Option<LocalToken>>,
    /// Address that the admin server listens on; `None` if it is off.
    address: Option<SocketAddr>,
    /// Whether other machines may reach the admin address, because it is not a loopback address.
    is_exposed: bool,
    /// Notified when the accepted tokens have changed.
    changed: Notify,
}

impl AdminTokens {
    /// Creates an empty list of tokens for the admin server on `address`. `is_exposed` is set if other machines may
    /// reach this address.
    pub fn new(address: Option<SocketAddr>, is_exposed: bool) -> Self {
        AdminTokens {
            accepted: RefCell::default(),
            created: RefCell::default(),
            address,
            is_exposed,
            changed: Notify::new(),
        }
    }

    /// Returns the accepted tokens.
    pub(crate) fn accepted(&self) -> Arc<Credentials> {
        self.accepted.borrow().clone()
    }

    /// Returns whether the sender of an earlier request still has the same access. The token of a request that another
    /// node has relayed is checked by that node instead.
    pub fn still_admit(&self, caller: &Caller) -> bool {
        let accepted = self.accepted();
        match &caller.token {
            _ if caller.is_node => true,
            Some(token) => accepted
                .identify(token.reveal())
                .is_ok_and(|owner| owner.role == caller.role && owner.tenant == caller.tenant),
            None => accepted.is_empty(),
        }
    }

    /// Waits until the caller's token expires, is removed or changes, or until a caller without a token needs one.
    pub async fn wait_for_revocation(&self, caller: &Caller) {
        while self.still_admit(caller) {
            let _ = timeout(EXPIRY_INTERVAL, self.changed.notified()).await;
        }
    }

    /// Returns the admin token that the broker has created, if it is in use.
    pub fn generated_admin_token(&self) -> Option<Secret> {
        let created = self.created.borrow();
        created.as_ref().map(|created| created.token.clone())
    }

    /// Replaces the accepted tokens, and returns the previous ones. Also creates an admin token if one is needed and the
    /// `local` configuration lacks it, because commands on the broker's machine can't read managed tokens.
    pub(super) fn update(&self, local: &Config, sources: TokenSources<'_>) -> Arc<Credentials> {
        let before = self.accepted();
        let mut tokens = sources.tokens;
        let has_admin_token = local
            .admin
            .all_tokens()
            .iter()
            .any(AdminToken::has_full_access);
        match self
            .address
            .filter(|_| sources.needs_local_token && !has_admin_token)
        {
            Some(address) => tokens.push(self.created_token(address, local)),
            None => *self.created.borrow_mut() = None,
        }
        if tokens.is_empty() && self.is_exposed {
            tracing::warn!(
                "admin.token was removed, but other machines can reach the admin address, so the old tokens stay valid: set another token"
            );
            tokens = before.admin_tokens().to_vec();
        }
        let mut credentials = Credentials::new(tokens, sources.tenants);
        if let Some(oidc) = sources.oidc {
            let proxy = local
                .outbound_proxy
                .resolve()
                .map_err(|error| error.to_string());
            let hosts = match local.admin.oidc {
                Some(_) => vec!["*".into()],
                None => local.managed.hosts.clone(),
            };
            let provider = match before.provider() {
                Some(provider)
                    if *provider.config() == oidc
                        && *provider.proxy() == proxy
                        && provider.hosts() == hosts =>
                {
                    provider.clone()
                }
                previous => Arc::new(Provider::new(oidc, proxy, hosts, previous.map(Arc::as_ref))),
            };
            credentials.add_people(provider, sources.sign_ins);
        }
        if before.is_empty() && !credentials.is_empty() && self.address.is_some() {
            tracing::info!(
                "the dashboard and the API require a token: `dunlin dashboard` prints a login link"
            );
        }
        self.accepted.replace(Arc::new(credentials));
        self.changed.notify_waiters();
        before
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
        AdminToken {
            name: CREATED_TOKEN.into(),
            // If the broker failed to create its token, this is `None`, and the entry matches no request.
            token: created.as_ref().map(|created| created.token.clone()),
            role: AdminRole::Admin,
            tenant: None,
        }
    }
}
