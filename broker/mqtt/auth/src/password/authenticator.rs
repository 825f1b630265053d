//! Authenticator for password files and managed users.

use std::{borrow::Cow, net::IpAddr, sync::Arc, time::Instant};

use bytes::Bytes;

use super::users::{Age, Candidate, MAX_OLD_PASSWORDS};
use super::{HashError, HashingPool, PasswordFile, Passwords, cache::VerifiedCache};
use crate::{
    Authenticator, AuthenticatorOutcome, BoxFuture, ConnectRequest, Denial, Grant, network_of,
};

/// Authenticates clients with the user names and passwords of a password file, or of the managed users.
///
/// Leaves the decision to the next authenticator if the client has no user name, an unknown one, or uses enhanced
/// authentication.
pub struct PasswordAuthenticator<P = PasswordFile> {
    file: Arc<P>,
    hashing: Hashing,
    had_users: bool,
}

/// Pool that computes slow hashes, and the cache of its results.
#[derive(Clone)]
pub(crate) struct Hashing {
    pool: Arc<HashingPool>,
    verified: Arc<VerifiedCache>,
}

impl Hashing {
    pub fn new(pool: Arc<HashingPool>) -> Result<Self, HashError> {
        let verified = pool.verified_cache()?;
        Ok(Hashing { pool, verified })
    }
}

impl PasswordAuthenticator {
    /// Creates an authenticator that verifies passwords against `file` and computes slow hashes in `pool`.
    ///
    /// # Errors
    /// If the operating system provides no random bytes for the key of the credential cache.
    pub fn new(
        file: impl Into<Arc<PasswordFile>>,
        pool: Arc<HashingPool>,
    ) -> Result<Self, HashError> {
        Ok(Self {
            file: file.into(),
            hashing: Hashing::new(pool)?,
            had_users: false,
        })
    }

    /// With `had_users`, [`has_users`](Authenticator::has_users) returns `true` even if the file is empty. Set it if
    /// the file contained users before a reload: it may be empty because it was saved on a full disk.
    #[must_use]
    pub fn with_had_users_before_reload(self, had_users: bool) -> Self {
        Self { had_users, ..self }
    }
}

impl<P: Passwords> PasswordAuthenticator<P> {
    /// Returns the users that this authenticator accepts.
    pub fn file(&self) -> &P {
        &self.file
    }

    /// Creates an authenticator for `users` that computes and caches hashes like `hashing`.
    pub(crate) fn with_hashing(users: P, hashing: &Hashing) -> Self {
        Self {
            file: Arc::new(users),
            hashing: hashing.clone(),
            had_users: false,
        }
    }

    async fn authenticate_request(&self, request: &ConnectRequest) -> AuthenticatorOutcome {
        let (Some(username), None) = (&request.username, &request.authentication) else {
            return AuthenticatorOutcome::Next;
        };
        let login = self.file.login_of(username);
        let refused = if login.is_some() {
            AuthenticatorOutcome::Denied(Denial::BadCredentials)
        } else {
            AuthenticatorOutcome::Next
        };
        let Some(password) = &request.password else {
            return refused;
        };
        let network = request.peer.address.map(|from| network_of(from.ip()));
        let old_ages = (0..MAX_OLD_PASSWORDS).map(Age::Old);
        for age in std::iter::once(Age::Current).chain(old_ages) {
            let admitted = match self.verify(username, password, age, network).await {
                Ok(true) => self.file.admit(username, age),
                Ok(false) => continue,
                Err(lacking) => Err(Denial::Unavailable(lacking)),
            };
            return match admitted {
                Ok(password_version) => AuthenticatorOutcome::Granted(Grant {
                    login: login.unwrap_or_default(),
                    password_version,
                    ..Grant::for_user(Some(username.clone()))
                }),
                Err(denial) => AuthenticatorOutcome::Denied(denial),
            };
        }
        refused
    }

    /// Returns whether `password` is the one of this age. An error explains why they could not be verified.
    async fn verify(
        &self,
        username: &str,
        password: &Bytes,
        age: Age,
        network: Option<IpAddr>,
    ) -> Result<bool, Cow<'static, str>> {
        let Some(candidate) = candidate_of(&*self.file, username, age) else {
            return Ok(false);
        };
        if !candidate.hash.is_slow() {
            return candidate.verify(password).map_err(unavailable);
        }
        let tag = self.hashing.verified.tag(username, password, &candidate);
        if let Some(is_right) = self.hashing.verified.get(&tag, Instant::now()) {
            return Ok(is_right);
        }
        let slot = self.hashing.pool.slot(network).await;
        let slot = slot.ok_or("too many clients are waiting for password verification")?;
        // While this client waited, another client with the same user name and password may have been verified.
        if let Some(is_right) = self.hashing.verified.get(&tag, Instant::now()) {
            return Ok(is_right);
        }
        let file = Arc::clone(&self.file);
        let verified = Arc::clone(&self.hashing.verified);
        let username = username.to_owned();
        let password = password.clone();
        // The task fills the cache, so that the hash isn't wasted on a client that gives up and connects again.
        let result = slot.run(move || {
            let candidate = candidate_of(&*file, &username, age);
            let is_right = candidate.map_or(Ok(false), |candidate| candidate.verify(&password))?;
            verified.insert(tag, is_right, Instant::now());
            Ok(is_right)
        });
        let result = result.await.ok_or("the broker is shutting down")?;
        result.map_err(unavailable)
    }
}

impl<P: Passwords> Authenticator for PasswordAuthenticator<P> {
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        Box::pin(self.authenticate_request(request))
    }

    fn may_know_user(&self, username: Option<&str>) -> bool {
        username.is_some_and(|username| self.file.login_of(username).is_some())
    }

    fn has_users(&self) -> bool {
        self.had_users || self.file.has_users()
    }

    fn may_log_usernames(&self) -> bool {
        true
    }
}

fn candidate_of<'a>(users: &'a impl Passwords, user: &str, age: Age) -> Option<Candidate<'a>> {
    match age {
        Age::Current => Some(users.candidate(user)),
        Age::Old(index) => users.old_candidate(user, index),
    }
}

fn unavailable(error: HashError) -> Cow<'static, str> {
    error.to_string().into()
}

#[cfg(test)]
mod tests;
