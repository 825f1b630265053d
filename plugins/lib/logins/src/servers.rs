//! Choice of a server, and reuse of the connection to it.

use std::{collections::VecDeque, time::Duration};

use dunlin_sdk::{clock, log, metrics, tcp};
use serde::Deserialize;

use crate::database::{Account, Database};

/// Maximum duration of a lookup, as a multiple of the time for one attempt.
const TIMEOUTS_PER_LOOKUP: u32 = 2;

/// Time after a failure of the first configured host until lookups try that host first again.
const FAILBACK_DELAY: Duration = Duration::from_secs(10);

/// Servers that have the same accounts.
#[derive(Deserialize)]
#[serde(bound = "")]
pub struct Servers<D: Database> {
    hosts: Vec<String>,
    #[serde(default = "default_timeout_ms")]
    timeout_ms: u32,
    check_replicas: Option<bool>,
    #[serde(flatten)]
    database: D,
    /// Index of the host that answered last, or that is next after a failed lookup.
    #[serde(skip)]
    current: usize,
    /// Open connection to the current host.
    #[serde(skip)]
    idle: Option<D::Connection>,
    /// Monotonic time at which lookups go back to trying the first configured host first, after they have switched to
    /// another host.
    #[serde(skip)]
    failback_at: Duration,
}

impl<D: Database> Servers<D> {
    pub fn check(&self) -> Result<(), String> {
        for address in &self.hosts {
            tcp::split_address(address)?;
        }
        self.database.check()
    }

    /// Checks that the database's settings are safe for passwords in clear text.
    pub fn check_plain_passwords(&self) -> Result<(), String> {
        self.database.check_plain_passwords()
    }

    /// Reads the account of a user from the first server that answers.
    pub fn account(&mut self, username: &str) -> Result<Option<Account>, String> {
        metrics::add("lookups", 1);
        let timeout = Duration::from_millis(self.timeout_ms.into());
        let end = clock::monotonic() + timeout * TIMEOUTS_PER_LOOKUP;
        let mut errors = Vec::new();
        let mut candidates = self.candidates();
        while let Some(host) = candidates.pop_front() {
            if host != self.current {
                self.current = host;
                self.idle = None;
            }
            let start = clock::monotonic();
            if start >= end {
                break;
            }
            let is_reused = self.idle.is_some();
            let error = match self.attempt(username, end.min(start + timeout)) {
                Ok(account) => {
                    if !errors.is_empty() {
                        let address = &self.hosts[host];
                        log::warn(format!(
                            "lookup failed at {}; using {address}",
                            errors.join("; ")
                        ));
                    }
                    return Ok(account);
                }
                Err(error) => error,
            };
            let now = clock::monotonic();
            if is_reused && now - start < timeout / 2 {
                // The server has restarted, or has closed the idle connection.
                log::debug(format!("lookup failed, connecting again: {error}"));
                candidates.push_front(host);
                continue;
            }
            if is_reused {
                // Tries this host again, because a firewall may have dropped the idle connection. The other hosts come
                // first, because this one may hang.
                candidates.push_back(host);
            }
            if host == 0 {
                self.failback_at = now + FAILBACK_DELAY;
            }
            errors.push(format!("{}: {error}", self.hosts[host]));
        }
        metrics::add("failed_lookups", 1);
        Err(errors.join("; "))
    }

    /// Returns the indices of the hosts in the order in which to try them.
    fn candidates(&self) -> VecDeque<usize> {
        let mut hosts = VecDeque::from_iter(0..self.hosts.len());
        hosts.rotate_left(self.current);
        if clock::monotonic() >= self.failback_at {
            hosts.retain(|&host| host != 0);
            hosts.push_front(0);
        }
        hosts
    }

    fn attempt(&mut self, username: &str, deadline: Duration) -> Result<Option<Account>, String> {
        // A failed connection is not reused, because a late answer would be taken for that of the next user.
        let mut connection = match self.idle.take() {
            Some(connection) => connection,
            None => self.database.connect(&self.hosts[self.current], deadline)?,
        };
        // Checks the replica before reading the account. In the opposite order, an empty replica could miss the
        // account, finish its synchronization, and pass the check.
        if self.check_replicas.unwrap_or(true) {
            self.database.check_replica(&mut connection, deadline)?;
        }
        let account = self.database.account(&mut connection, username, deadline)?;
        self.idle = self.database.keep_connection_if_reusable(connection);
        Ok(account)
    }
}

/// Returns the default timeout for one attempt to query a server. It is short enough that a whole lookup, with its
/// retries, leaves 2 s of the default `limits.deadline` for verifying the password hash.
fn default_timeout_ms() -> u32 {
    1500
}
