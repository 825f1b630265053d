//! Tokens accepted on the admin address.

use std::cell::{Ref, RefCell};
use std::net::SocketAddr;

use dunlin_config::{AdminRole, AdminToken, Config, Secret, StoreKind};
use dunlin_subsystems::local_token::LocalToken;
use tokio::sync::Notify;

use crate::http::guard::Caller;

/// Name of the token created by the broker, as shown in the log.
pub(crate) const CREATED_TOKEN: &str = "admin";

/// Tokens that are accepted on the admin address.
pub struct AdminTokens {
    /// Accepted tokens. If the list is empty, requests need no token. A reload of the configuration replaces the list.
    accepted: RefCell<Vec<AdminToken>>,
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

    /// Returns the accepted tokens. If the list is empty, requests need no token.
    pub fn accepted(&self) -> Ref<'_, [AdminToken]> {
        Ref::map(self.accepted.borrow(), Vec::as_slice)
    }

    /// Returns whether the sender of an earlier request still has the same access. The token of a request that another
    /// node has relayed is checked by that node instead.
    pub fn still_admit(&self, caller: &Caller) -> bool {
        let accepted = self.accepted();
        let is_unchanged = |it: &AdminToken| it.token == caller.token && it.role == caller.role;
        match caller.token {
            _ if caller.is_node => true,
            Some(_) => accepted.iter().any(is_unchanged),
            None => accepted.is_empty(),
        }
    }

    /// Waits until the caller's token is removed or changed, or until a caller without a token needs one.
    pub async fn wait_for_revocation(&self, caller: &Caller) {
        while self.still_admit(caller) {
            self.changed.notified().await;
        }
    }

    /// Returns the admin token that the broker has created, if it is in use.
    pub fn generated_admin_token(&self) -> Option<Secret> {
        let created = self.created.borrow();
        created.as_ref().map(|created| created.token.clone())
    }

    /// Replaces the accepted tokens. Also creates an admin token if `needs_token` is set and the local `config` lacks one,
    /// because commands on the broker's machine can't read managed tokens.
    ///
    /// Returns the previous tokens if the accepted tokens have changed.
    pub fn update(
        &self,
        config: &Config,
        mut tokens: Vec<AdminToken>,
        needs_token: bool,
    ) -> Option<Vec<AdminToken>> {
        let has_admin_token = config
            .admin
            .all_tokens()
            .iter()
            .any(|token| token.role == AdminRole::Admin);
        let is_needed = !has_admin_token && needs_token;
        match self.address.filter(|_| is_needed) {
            Some(address) => tokens.push(self.created_token(address, config)),
            None => *self.created.borrow_mut() = None,
        }
        self.replace(tokens)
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
        }
    }

    /// Replaces the accepted tokens, and returns the previous ones if they differ. If the new list is empty, but other
    /// machines can reach the admin address, the old tokens stay valid.
    fn replace(&self, tokens: Vec<AdminToken>) -> Option<Vec<AdminToken>> {
        if tokens.is_empty() && self.is_exposed {
            tracing::warn!(
                "admin.token was removed, but other machines can reach the admin address, so the old tokens stay valid: set another token"
            );
            return None;
        }
        let before = self.accepted.replace(tokens);
        if *self.accepted.borrow() == before {
            return None;
        }
        self.changed.notify_waiters();
        if before.is_empty() && self.address.is_some() {
            tracing::info!(
                "the dashboard and the API require a token: `dunlin dashboard` prints a login link"
            );
        }
        Some(before)
    }
}
