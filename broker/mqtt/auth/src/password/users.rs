//! What a password authenticator needs from a password file or from the managed users.

use std::borrow::Cow;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::quality::RandomState;

use super::first_logins::FirstLogins;
use super::hash::{HashError, PasswordHash};
use crate::{Denial, Login, LoginStatus, PasswordVersion, UserAttributes, UserGeneration};

/// Maximum number of earlier passwords of a managed user. A wrong password is verified against each of them.
pub const MAX_OLD_PASSWORDS: usize = 3;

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

    /// Like [`candidate`](Self::candidate), for an earlier password of a user. An unknown name has one if the user whose
    /// hash it borrows has one.
    fn old_candidate(&self, _user: &str, _index: usize) -> Option<Candidate<'_>> {
        None
    }

    /// Accepts a client that has sent one of the passwords of `user`, and returns the version of that password.
    ///
    /// # Errors
    /// The user has expired, or the password has ended.
    fn admit(&self, user: &str, _age: Age) -> Result<Option<PasswordVersion>, Denial> {
        Ok(self.password_version(user))
    }

    /// Returns whether there is any user.
    fn has_users(&self) -> bool;
}

/// One of the passwords that a user has during a rotation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Age {
    Current,
    /// Has an index below [`MAX_OLD_PASSWORDS`].
    Old(usize),
}

/// Earlier password of a managed user.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct OldPassword<'a> {
    pub hash: &'a str,
    /// Date from which it no longer works, in milliseconds since 1970.
    pub until: u64,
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

/// Managed users as the catalog stores them, at one date. Hashes are parsed at each login, so that no user needs a second copy.
pub trait UserList: Send + Sync {
    /// Returns the number of users.
    fn count(&self) -> usize;

    /// Returns the password hash of a user.
    fn hash_of(&self, name: &str) -> Option<&str>;

    /// Returns the name of the user at a position below [`count`](Self::count).
    fn name_at(&self, index: usize) -> Option<&str>;

    /// Returns the number that distinguishes a user from deleted users of the same name.
    fn generation_of(&self, name: &str) -> UserGeneration;

    /// Returns the date in milliseconds since 1970 at which this list judges users and passwords.
    fn date_ms(&self) -> u64;

    /// Returns whether a user has expired.
    fn is_expired(&self, name: &str) -> bool;

    /// Returns one of the earlier passwords of a user, which may have ended.
    fn old_password_of(&self, name: &str, index: usize) -> Option<OldPassword<'_>>;

    /// Returns whether the first login of a user with its current password has to be reported.
    fn has_unused_password(&self, name: &str) -> bool;

    /// Returns the attributes of a user.
    fn attributes_of(&self, name: &str) -> UserAttributes<'_>;
}

/// One version of the managed users.
pub(crate) struct ManagedUsers {
    pub list: Arc<dyn UserList>,
    /// Chooses the hash for an unknown name.
    pub hasher: RandomState,
    pub first_logins: Arc<FirstLogins>,
}

impl ManagedUsers {
    /// Returns whether the login of a user with this generation is still valid.
    pub fn login_status(&self, user: &str, generation: UserGeneration) -> LoginStatus {
        if self.list.hash_of(user).is_none() || self.list.generation_of(user) > generation {
            LoginStatus::Deleted
        } else if self.list.is_expired(user) {
            LoginStatus::Refused
        } else {
            LoginStatus::Valid
        }
    }

    /// Returns the version of an earlier password of a user, if it still works.
    pub fn old_password_version(&self, user: &str, index: usize) -> Option<PasswordVersion> {
        let old = self.list.old_password_of(user, index)?;
        (old.until > self.list.date_ms()).then(|| PasswordVersion::of_hash(old.hash))
    }

    /// Returns the user whose hashes are verified for a name, and whether that is the user of this name.
    fn owner_of_hashes<'a>(&'a self, user: &'a str) -> (&'a str, bool) {
        // Known names do the same work as unknown ones.
        let index = self
            .hasher
            .hash_one(user)
            .checked_rem(self.list.count() as u64);
        let other = index.and_then(|index| self.list.name_at(index as usize));
        match self.list.hash_of(user) {
            Some(_) => (user, true),
            None => (other.unwrap_or(user), false),
        }
    }
}

impl Passwords for ManagedUsers {
    fn login_of(&self, user: &str) -> Option<Login> {
        self.list.hash_of(user)?;
        Some(Login::Managed(self.list.generation_of(user)))
    }

    fn password_version(&self, user: &str) -> Option<PasswordVersion> {
        self.list.hash_of(user).map(PasswordVersion::of_hash)
    }

    fn candidate(&self, user: &str) -> Candidate<'_> {
        let (owner, is_own) = self.owner_of_hashes(user);
        parse_candidate(self.list.hash_of(owner), is_own)
    }

    fn old_candidate(&self, user: &str, index: usize) -> Option<Candidate<'_>> {
        let (owner, is_own) = self.owner_of_hashes(user);
        let old = self.list.old_password_of(owner, index)?;
        Some(parse_candidate(Some(old.hash), is_own))
    }

    fn admit(&self, user: &str, age: Age) -> Result<Option<PasswordVersion>, Denial> {
        let used = match age {
            Age::Current => self.password_version(user),
            Age::Old(index) => self.old_password_version(user, index),
        };
        let used = used.ok_or(Denial::EndedPassword)?;
        if self.list.is_expired(user) {
            return Err(Denial::UserExpired);
        }
        if age == Age::Current && self.list.has_unused_password(user) {
            self.first_logins.add(user, used);
        }
        Ok(Some(used))
    }

    fn has_users(&self) -> bool {
        self.list.count() > 0
    }
}

/// Parses a stored hash. A user whose hash is invalid cannot log in.
fn parse_candidate(text: Option<&str>, is_own: bool) -> Candidate<'static> {
    let parsed = text.and_then(|text| PasswordHash::parse(text).ok());
    Candidate {
        exists: is_own && parsed.is_some(),
        hash: Cow::Owned(parsed.unwrap_or_else(PasswordHash::dummy)),
    }
}

/// Users for tests, each with name, password hash and generation.
#[cfg(test)]
impl UserList for Vec<(String, String, u64)> {
    fn count(&self) -> usize {
        self.len()
    }

    fn hash_of(&self, name: &str) -> Option<&str> {
        Some(&self.iter().find(|user| user.0 == name)?.1)
    }

    fn name_at(&self, index: usize) -> Option<&str> {
        Some(&self.get(index)?.0)
    }

    fn generation_of(&self, name: &str) -> UserGeneration {
        let user = self.iter().find(|user| user.0 == name);
        UserGeneration::new(user.map_or(0, |user| user.2))
    }

    fn date_ms(&self) -> u64 {
        0
    }

    fn is_expired(&self, _name: &str) -> bool {
        false
    }

    /// Returns the hash of a further row with the name.
    fn old_password_of(&self, name: &str, index: usize) -> Option<OldPassword<'_>> {
        let (_, hash, _) = self.iter().filter(|user| user.0 == name).nth(1 + index)?;
        Some(OldPassword { hash, until: 1 })
    }

    fn has_unused_password(&self, _name: &str) -> bool {
        false
    }

    fn attributes_of(&self, _name: &str) -> UserAttributes<'_> {
        UserAttributes::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_costs_the_same_hashes_as_a_user() {
        let old = crate::generate_password().unwrap();
        let slow = "$2b$04$......................0123456789012345678901234567890";
        let rows: Vec<(String, String, u64)> =
            vec![("ada".into(), slow.into(), 0), ("ada".into(), old.hash, 0)];
        let users = ManagedUsers {
            list: Arc::new(rows),
            hasher: RandomState::default(),
            first_logins: Arc::default(),
        };
        for (name, exists) in [("ada", true), ("nobody", false)] {
            assert!(users.candidate(name).hash.is_slow());
            let candidate = users.old_candidate(name, 0).unwrap();
            assert!(!candidate.hash.is_slow());
            assert_eq!(candidate.verify(old.password.as_bytes()), Ok(exists));
        }
    }
}
