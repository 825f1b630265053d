//! Tokens for the API of a node that waits for a copy of its store.

use std::net::SocketAddr;
use std::path::PathBuf;

use dunlin_config::{AdminRole, AdminToken, Config};
use dunlin_subsystems::local_token::{self, LocalToken};

use crate::context::tokens::CREATED_TOKEN;

/// A starting node can't know whether clients have to log in, so its API always needs a token. If no admin token is
/// configured, it offers one to the commands on its machine.
pub(super) struct WaitingTokens {
    configured: Vec<AdminToken>,
    data_dir: PathBuf,
    created: Option<LocalToken>,
}

impl WaitingTokens {
    pub fn new(config: &Config) -> Self {
        WaitingTokens {
            configured: config.admin.all_tokens(),
            data_dir: config.data_dir.clone(),
            created: None,
        }
    }

    /// Stores a token where commands find it for this admin address, unless that has been done or isn't needed.
    pub fn offer(&mut self, address: SocketAddr) {
        let is_admin = |token: &AdminToken| token.role == AdminRole::Admin;
        if self.created.is_some() || self.configured.iter().any(is_admin) {
            return;
        }
        // A new file in the data directory would make later starts require a token for metrics.
        let has_file = local_token::kept(&self.data_dir).is_some();
        match LocalToken::publish(address, has_file.then_some(&self.data_dir)) {
            Ok(token) => self.created = Some(token),
            Err(error) => tracing::error!("cannot create an admin token: {error}; set admin.token"),
        }
    }

    /// Unlocks the token files, which the running broker needs.
    pub fn withdraw(&mut self) {
        self.created = None;
    }

    /// Returns the accepted tokens. The list is never empty.
    pub fn accepted(&self) -> Vec<AdminToken> {
        let created = AdminToken {
            name: CREATED_TOKEN.into(),
            // `None` matches no request.
            token: self.created.as_ref().map(|created| created.token.clone()),
            role: AdminRole::Admin,
        };
        self.configured.iter().cloned().chain([created]).collect()
    }
}
