//! Authenticator for managed users together with those of a password file.

use std::hash::BuildHasher;
use std::sync::Arc;

use super::authenticator::PasswordAuthenticator;
use super::users::ManagedUsers;
use crate::{Authenticator, AuthenticatorOutcome, BoxFuture, ConnectRequest};

/// Authenticates managed users and the users of a password file. If both contain a name, only the password file is
/// used.
///
/// Two authenticators in a chain would compute two hashes for each login of a user of the second one.
pub(crate) struct CombinedPasswords {
    configured: Option<Arc<PasswordAuthenticator>>,
    managed: Arc<PasswordAuthenticator<ManagedUsers>>,
    hasher: foldhash::quality::RandomState,
}

impl CombinedPasswords {
    pub(crate) fn new(
        configured: Option<Arc<PasswordAuthenticator>>,
        managed: Arc<PasswordAuthenticator<ManagedUsers>>,
    ) -> Self {
        Self {
            configured,
            managed,
            hasher: foldhash::quality::RandomState::default(),
        }
    }

    /// Returns the authenticator for a user name. Unknown names are spread over both, so that the response time doesn't
    /// reveal which users exist.
    fn authenticator_for(&self, user: &str) -> &dyn Authenticator {
        match &self.configured {
            Some(configured) if configured.file().contains_user(user) => &**configured,
            _ if self.managed.may_know_user(Some(user)) => &*self.managed,
            Some(configured) if self.hasher.hash_one(user) & 1 == 0 => &**configured,
            _ => &*self.managed,
        }
    }
}

impl Authenticator for CombinedPasswords {
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        let user = request.username.as_deref().unwrap_or_default();
        self.authenticator_for(user).authenticate(request)
    }

    fn may_know_user(&self, username: Option<&str>) -> bool {
        username.is_some_and(|user| self.authenticator_for(user).may_know_user(username))
    }

    fn may_log_usernames(&self) -> bool {
        true
    }
}
