//! Decision about a login.

use std::time::Duration;

use dunlin_sdk::{
    Auth, Denial, Grant, Manifest, Outcome, Plugin, Request, clock, crypto, log, metrics,
};
use serde::Deserialize;

use crate::{
    cache::{Cache, Key},
    database::{Account, Database},
    emqx::Algorithm,
    password::{self, SaltEncoding},
    servers::Servers,
};

const DEFAULT_CACHE_SECONDS: u32 = 30;
const DEFAULT_RECHECK_SECONDS: u32 = 300;

/// Minimum time between two log lines with the same error.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Plugin that authenticates clients with a database. Its grants contain all rules of the user, so that messages never
/// wait for the database.
#[derive(Deserialize)]
#[serde(bound = "")]
pub struct Logins<D: Database> {
    #[serde(flatten)]
    servers: Servers<D>,
    #[serde(default)]
    salt_encoding: SaltEncoding,
    /// Algorithm of the hashes that don't name their own.
    password_hash_algorithm: Option<Algorithm>,
    /// Seconds until a client must authenticate again.
    ttl: Option<u32>,
    /// Seconds between two checks that the user of a connection still exists.
    recheck: Option<u32>,
    #[serde(default)]
    cache: Cache,
    /// Error that was logged last, and its time.
    #[serde(skip)]
    logged: Option<(String, Duration)>,
}

impl<D: Database> Plugin for Logins<D> {
    fn describe() -> Manifest {
        D::describe()
    }

    fn configure(mut self) -> Result<Self, String> {
        self.servers.check()?;
        if let Some(algorithm) = &self.password_hash_algorithm {
            algorithm.check()?;
            if algorithm.is_plain() {
                self.servers.check_plain_passwords()?;
            }
        }
        self.cache
            .set_default_successful_login_ttl(DEFAULT_CACHE_SECONDS);
        Ok(self)
    }
}

impl<D: Database> Auth for Logins<D> {
    fn authenticate(&mut self, request: &Request) -> Outcome {
        let password = request.password.as_ref().filter(|it| !it.is_empty());
        let (Some(username), Some(password), None) = (&request.username, password, &request.method)
        else {
            return Outcome::Next;
        };
        let (key, now) = (Key::new(Some(username), password), clock::monotonic());
        if let Some(outcome) = self.cache.get(&key, now) {
            metrics::add("cache_hits", 1);
            return outcome;
        }
        let outcome = self
            .decide(username, password)
            .unwrap_or_else(|reason| self.unavailable(username, reason, now));
        self.cache.insert(key, now, &outcome);
        outcome
    }

    /// Checks that the user of a connected client can still log in. The broker calls `resume` for this periodic
    /// recheck. The state and data arguments only matter in enhanced authentication, and are ignored. Verifies no
    /// password, so it computes no slow hash.
    fn resume(&mut self, request: &Request, _: &[u8], _: &[u8]) -> Outcome {
        let (Some(username), None) = (&request.username, &request.method) else {
            return Outcome::Denied(Denial::BadMethod);
        };
        match self.servers.account(username) {
            Ok(Some(account)) if self.hash_of(&account).is_some() => Outcome::Next,
            Ok(_) => Outcome::Denied(Denial::NotAuthorized),
            Err(reason) => self.unavailable(username, reason, clock::monotonic()),
        }
    }
}

impl<D: Database> Logins<D> {
    fn decide(&mut self, username: &str, password: &[u8]) -> Result<Outcome, String> {
        let Some(account) = self.servers.account(username)? else {
            // Leaves an unknown user to the next authenticator. If none accepts the user, the broker refuses the
            // client.
            return Ok(Outcome::Next);
        };
        let Some(hash) = self.hash_of(&account) else {
            log::warn(format!(
                "refusing user {username:?}: the stored value is not a PBKDF2, bcrypt or argon2id hash; for a hash of \
                 EMQX, set or correct `password_hash_algorithm`"
            ));
            return Ok(Outcome::Denied(Denial::BadCredentials));
        };
        if !crypto::verify_password(&hash, password)? {
            return Ok(Outcome::Denied(Denial::BadCredentials));
        }
        let rules = account.filters.map(|filters| filters.to_rules(username));
        let tenant = account.tenant.filter(|name| !name.is_empty());
        let grant = Grant {
            rules: rules.transpose()?,
            attributes: Vec::from_iter(tenant.map(|name| ("tenant".into(), name))),
            expires_in: self.ttl,
            ..Grant::to(username)
        };
        let seconds = self.recheck.unwrap_or(DEFAULT_RECHECK_SECONDS);
        Ok(Outcome::Granted(grant.recheck_every(seconds)))
    }

    /// Returns the hash in a format that the broker verifies, or `None` if the stored value is not a hash.
    fn hash_of(&self, account: &Account) -> Option<String> {
        match &self.password_hash_algorithm {
            Some(algorithm) if algorithm.applies_to(&account.hash) => {
                algorithm.normalize(&account.hash, &account.salt)
            }
            _ => password::normalize(&account.hash, self.salt_encoding),
        }
    }

    /// Refuses a client in a way that counts neither for the circuit breaker nor for bans.
    fn unavailable(&mut self, username: &str, error: String, now: Duration) -> Outcome {
        if !matches!(&self.logged, Some((last, at)) if *last == error && now < *at + LOG_INTERVAL) {
            // Truncates the user name in the log, because a long one may be a secret token for another plugin.
            log::warn(format!(
                "cannot check the login of \"{username:.64}\": {error}"
            ));
            self.logged = Some((error, now));
        }
        // The client receives this text, so it must not name servers, roles or tables.
        let text = "cannot check the login in the user database; see the broker's log";
        Outcome::Denied(Denial::Unavailable(text.into()))
    }
}
