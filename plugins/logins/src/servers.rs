//! Choice of a server, and reuse of the connection to it.

use std::time::Duration;

use dunlin_sdk::{clock, log, metrics, tcp};
use serde::Deserialize;

use crate::database::{Account, Database};

/// Maximum duration of a lookup, as a multiple of the time for one attempt.
const TIMEOUTS_PER_LOOKUP: u32 = 2;

/// Servers that have the same accounts.
#[derive(Deserialize)]
#[serde(bound = "")]
pub struct Servers<D: Database> {
    hosts: Vec<String>,
    #[serde(default = "default_timeout_ms")]
    timeout_ms: u32,
    #[serde(flatten)]
    database: D,
    #[serde(skip)]
    idle: Option<D::Connection>,
    /// Index of the host to try first.
    #[serde(skip)]
    next_host: usize,
}

impl<D: Database> Servers<D> {
    pub fn check(&self) -> Result<(), String> {
        for address in &self.hosts {
            tcp::split_address(address)?;
        }
        self.database.check()
    }

    /// Reads the account of a user from the first server that answers.
    pub fn account(&mut self, username: &str) -> Result<Option<Account>, String> {
        metrics::add("lookups", 1);
        let timeout = Duration::from_millis(self.timeout_ms.into());
        let end = clock::monotonic() + timeout * TIMEOUTS_PER_LOOKUP;
        let mut errors = Vec::new();
        while errors.len() < self.hosts.len() && clock::monotonic() < end {
            let is_reused = self.idle.is_some();
            match self.attempt(username, end.min(clock::monotonic() + timeout)) {
                Ok(account) => return Ok(account),
                // The server may have restarted, or a firewall may have dropped the idle connection.
                Err(error) if is_reused && clock::monotonic() < end => {
                    log::debug(format!("lookup failed, connecting again: {error}"));
                }
                Err(error) => {
                    errors.push(format!("{}: {error}", self.hosts[self.next_host]));
                    self.next_host = (self.next_host + 1) % self.hosts.len();
                }
            }
        }
        metrics::add("failed_lookups", 1);
        Err(errors.join("; "))
    }

    fn attempt(&mut self, username: &str, deadline: Duration) -> Result<Option<Account>, String> {
        let mut connection = match self.idle.take() {
            Some(connection) => connection,
            None => self
                .database
                .connect(&self.hosts[self.next_host], deadline)?,
        };
        // A failed connection is not reused, because a late answer would be taken for that of the next user.
        let account = self.database.account(&mut connection, username, deadline)?;
        self.idle = Some(connection);
        Ok(account)
    }
}

/// Leaves 2 s of the default `limits.deadline` for the password hash.
fn default_timeout_ms() -> u32 {
    1500
}
