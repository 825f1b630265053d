//! Tokens for the API of a node that waits for a copy of its store.

use std::net::SocketAddr;
use std::path::PathBuf;

use dunlin_config::{AdminToken, Config};
use dunlin_process::local_token::{self, LocalToken};

use crate::context::tokens::created_admin_token;

/// Tokens that the API accepts while the node is starting. If no admin token is configured, the node creates one for CLI
/// commands on its machine.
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

    /// Creates an admin token and stores it where local CLI commands look for the token of `address`, so that they can
    /// use the API during startup. Does nothing if an admin token is configured or was already created.
    pub fn create_local_admin_token(&mut self, address: SocketAddr) {
        if self.created.is_some() || self.configured.iter().any(AdminToken::has_full_access) {
            return;
        }
        // Use the data directory only if it already has a token file. Until a start is complete, a new one would make later
        // starts refuse metrics requests without a token, see `context/open_metrics.rs`.
        let has_file = local_token::read_saved_admin_token(&self.data_dir).is_some();
        match LocalToken::load_or_create_token_files(address, has_file.then_some(&self.data_dir)) {
            Ok(token) => self.created = Some(token),
            Err(error) => tracing::error!("cannot create an admin token: {error}; set admin.token"),
        }
    }

    /// Releases the locks on the token files, so that the running broker can take the files over.
    pub fn release_local_admin_token(&mut self) {
        self.created = None;
    }

    /// Returns the accepted tokens.
    pub fn accepted(&self) -> Vec<AdminToken> {
        let token = self.created.as_ref().map(|created| created.token.clone());
        let created = created_admin_token(token);
        self.configured.iter().cloned().chain([created]).collect()
    }
}
