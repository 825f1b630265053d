//! What a password authenticator needs from a password file or from the managed users.

use std::borrow::Cow;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::quality::RandomState;

use super::hash::{HashError, PasswordHash};
use crate::{Login, LoginStatus, PasswordVersion, UserGeneration};

/// Users with password hashes.
pub trait Passwords: Send + Sync + 'static {
    /// Returns the login that a user gets with the right password, or `None` if there is no such user.
    fn login_of(&self, user: &str) -> Option<Login>;

    /// Returns the version of a user's password, or `None` if there is no such user.
    fn password_version(&self, user: &str) -> Option<PasswordVersion>;

    /// Returns the hash of `user`. For an unknown name, returns the hash of another user, always the same one for this
    /// name, or a dummy hash if there are no users. The response time then doesn't reveal which users exist, even if
    /// their hashes have several formats.
    fn candidate(&self, user: &str) -> Candidate<'_>;

    /// Returns whether there is any user.
    fn has_users(&self) -> bool;
}

/// Hash to verify a password against.
pub struct Candidate<'a> {
    pub(super) hash: Cow<'a, PasswordHash>,
    /// Whether the user exists. If not, `hash` is that of another user or a dummy.
    pub(super) exists: bool,
}

impl Candidate<'_> {
    /// Verifies a password. Empty passwords are always refused, even if a user has the hash of one.
    pub(super) fn verify(&self, password: &[u8]) -> Result<bool, HashError> {
        Ok(self.hash.verify(password)? & self.exists & !password.is_empty())
    }
}

/// Managed users as the catalog stores them. Hashes are parsed at each login, so that no user needs a second copy.
pub trait UserList: Send + Sync {
    /// Returns the number of users.
    fn count(&self) -> usize;

    /// Returns the password hash of a user.
    fn hash_of(&self, name: &str) -> Option<&str>;

    /// Returns the password hash of the user at a position below [`count`](Self::count).
    fn hash_at(&self, index: usize) -> Option<&str>;

    /// Returns the number that distinguishes a user from deleted users of the same name.
    fn generation_of(&self, name: &str) -> UserGeneration;
}

/// One version of the managed users.
pub(crate) struct ManagedUsers {
    pub list: Arc<dyn UserList>,
    /// Chooses the hash for an unknown name.
    pub hasher: RandomState,
}

impl ManagedUsers {
    /// Returns whether the login of a user with this generation is still valid.
    pub fn login_status(&self, user: &str, generation: UserGeneration) -> LoginStatus {
        if self.list.hash_of(user).is_some() && self.list.generation_of(user) <= generation {
            LoginStatus::Valid
        } else {
            LoginStatus::Deleted
        }
    }
}

impl Passwords for ManagedUsers {
    fn login_of(&self, user: &str) -> Option<Login> {
        self.list.hash_of(user)?;
        Some(Login::Managed(self.list.generation_of(user)))
    }

    fn password_version(&self, user: &str) -> Option<PasswordVersion> {
        self.list.hash_of(user).map(PasswordVersion::of)
    }

    fn candidate(&self, user: &str) -> Candidate<'_> {
        let own = self.list.hash_of(user);
        let index = self
            .hasher
            .hash_one(user)
            .checked_rem(self.list.count() as u64);
        let other = index.and_then(|index| self.list.hash_at(index as usize));
        // A user whose hash is invalid cannot log in.
        let parsed = own
            .or(other)
            .and_then(|text| PasswordHash::parse(text).ok());
        Candidate {
            exists: own.is_some() && parsed.is_some(),
            hash: Cow::Owned(parsed.unwrap_or_else(PasswordHash::dummy)),
        }
    }

    fn has_users(&self) -> bool {
        self.list.count() > 0
    }
}

/// Users for tests, each with name, password hash and generation.
#[cfg(test)]
impl UserList for Vec<(String, String, u64)> {
    fn count(&self) -> usize {
        self.len()
    }

    fn hash_of(&self, name: &str) -> Option<&str> {
        self.hash_at(self.iter().position(|user| user.0 == name)?)
    }

    fn hash_at(&self, index: usize) -> Option<&str> {
        Some(&self.get(index)?.1)
    }

    fn generation_of(&self, name: &str) -> UserGeneration {
        let user = self.iter().find(|user| user.0 == name);
        UserGeneration::new(user.map_or(0, |user| user.2))
    }
}
