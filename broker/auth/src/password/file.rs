//! Password files: users and their password hashes.

use std::{hash::BuildHasher, mem::take, path::Path, sync::Arc};

use hashbrown::HashMap;
use sha2::{Digest, Sha256};

use super::hash::{HashError, PasswordHash};
use crate::{
    FileError,
    background_drop::drop_in_background,
    file::{meaningful_lines, quote, read_text},
};

/// Maximum size of a password file, enough for about 300,000 users.
pub(super) const MAX_FILE_BYTES: u64 = 64 << 20;

/// Maximum number of invalid or duplicate lines of a password file to report in detail. The others are only counted.
const MAX_PROBLEMS: usize = 10;

/// Users of a password file in Dunlin's or Mosquitto's format. Each line contains `user:hash`. Empty lines and lines
/// that start with `#` are ignored.
///
/// Supports argon2id, PBKDF2-SHA512 (`$7$`), salted SHA-512 (`$6$`) and bcrypt (`$2b$`). Lines with invalid hashes, or
/// with hashes that are too expensive to verify, are skipped. Their users can't log in, but all others can.
pub struct PasswordFile {
    /// For each user name, the index of its password hash in `hashes`.
    users: HashMap<Box<str>, u32, foldhash::quality::RandomState>,
    /// Password hashes. Contains a dummy hash if the file has no users, so it is never empty.
    hashes: Vec<PasswordHash>,
    problems: Vec<FileError>,
    /// SHA-256 of the file's text. `None` for managed users.
    digest: Option<[u8; 32]>,
}

/// Hash to verify a password against.
pub(super) struct Candidate<'a> {
    pub(super) hash: &'a PasswordHash,
    /// Whether the user exists. If not, `hash` is that of another user or a dummy, and is computed so that the response
    /// time doesn't reveal which users exist.
    exists: bool,
}

impl Drop for PasswordFile {
    fn drop(&mut self) {
        let (users, hashes) = (take(&mut self.users), take(&mut self.hashes));
        let entries = hashes.len();
        drop_in_background((users, hashes), entries);
    }
}

impl PasswordFile {
    /// Reads and parses a password file.
    ///
    /// # Errors
    /// If the file cannot be read or is larger than 64 MiB. Also if it has lines but none is valid, since it is then
    /// probably not a password file.
    pub fn load(file: &Path) -> Result<Self, FileError> {
        Self::parse_usable(file, &read_text(file, MAX_FILE_BYTES)?)
    }

    /// Reads the file again. Returns this value if the text is unchanged.
    ///
    /// # Errors
    /// As for [`load`](Self::load).
    pub fn reload(self: &Arc<Self>, file: &Path) -> Result<Arc<Self>, FileError> {
        let text = read_text(file, MAX_FILE_BYTES)?;
        if self.digest == Some(Sha256::digest(&text).into()) {
            return Ok(self.clone());
        }
        Self::parse_usable(file, &text).map(Arc::new)
    }

    /// Returns whether both values were parsed from the same text.
    pub(crate) fn has_same_text(&self, other: &Self) -> bool {
        self.digest.is_some() && self.digest == other.digest
    }

    fn parse_usable(file: &Path, text: &str) -> Result<Self, FileError> {
        let mut found = Self::parse(file, text);
        if found.users.is_empty() && !found.problems.is_empty() {
            Err(found.problems.swap_remove(0))
        } else {
            Ok(found)
        }
    }

    /// Parses the contents of a password file. `file` appears in error messages. If a user has several lines, the last
    /// one is valid.
    pub fn parse(file: &Path, text: &str) -> Self {
        let mut users = HashMap::default();
        let mut hashes = Vec::new();
        let mut problems = Vec::new();
        let mut more = 0;
        let mut report = |number, problem| match problems.len() {
            MAX_PROBLEMS => more += 1,
            _ => problems.push(FileError::at_line(file, number, problem)),
        };
        for (number, line) in meaningful_lines(text) {
            match parse_line(line) {
                Ok((user, hash)) => {
                    // The index fits into 32 bits: each line has more than one byte, and the text has less than 4 GiB.
                    let earlier = users.insert(user.into(), hashes.len() as u32);
                    if earlier.is_some() {
                        let user = quote(user);
                        report(
                            number,
                            format!(
                                "duplicate user {user}; this line is used, delete the earlier one"
                            ),
                        );
                    }
                    hashes.push(hash);
                }
                Err(problem) => report(number, problem),
            }
        }
        if more > 0 {
            problems.push(FileError::new(file, format!("{more} more invalid lines")));
        }
        if hashes.is_empty() {
            hashes.push(PasswordHash::dummy());
        }
        Self {
            users,
            hashes,
            problems,
            digest: Some(Sha256::digest(text).into()),
        }
    }

    /// Creates a list of users from pairs of user name and password hash.
    pub(crate) fn from_hashes(list: Vec<(&str, PasswordHash)>) -> Self {
        let (names, mut hashes): (Vec<_>, Vec<_>) = list.into_iter().unzip();
        if hashes.is_empty() {
            hashes.push(PasswordHash::dummy());
        }
        Self {
            users: names.into_iter().map(Box::from).zip(0..).collect(),
            hashes,
            problems: Vec::new(),
            digest: None,
        }
    }

    /// Returns the problems found in the password file, in line order. Only the first ones are reported in detail.
    pub fn problems(&self) -> &[FileError] {
        &self.problems
    }

    /// Returns whether the password of `user` is correct.
    ///
    /// Blocks while computing the hash. Also computes a hash for an unknown user, so that the response time doesn't
    /// reveal which users exist.
    ///
    /// # Errors
    /// If there is not enough memory to compute the hash.
    pub fn verify(&self, user: &str, password: &[u8]) -> Result<bool, HashError> {
        self.candidate(user).verify(password)
    }

    /// Returns whether the file contains `user`.
    pub fn contains_user(&self, user: &str) -> bool {
        self.users.contains_key(user)
    }

    pub(crate) fn hash_of(&self, user: &str) -> Option<&PasswordHash> {
        self.hashes.get(*self.users.get(user)? as usize)
    }

    /// Returns the user names in no particular order.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.users.keys().map(|user| &**user)
    }

    /// Returns the hash of `user`. For an unknown user name it returns the hash of another user, always the same one
    /// for this name, or a dummy hash if the file has no users. The response time then doesn't reveal which users
    /// exist, even if the file mixes hash formats.
    pub(super) fn candidate(&self, user: &str) -> Candidate<'_> {
        let index = self.users.get(user);
        let dummy = || (self.users.hasher().hash_one(user) % self.hashes.len() as u64) as usize;
        Candidate {
            hash: &self.hashes[index.map_or_else(dummy, |&index| index as usize)],
            exists: index.is_some(),
        }
    }
}

impl Candidate<'_> {
    /// Verifies a password. Empty passwords are always refused, even if the file contains a hash of one.
    pub(super) fn verify(&self, password: &[u8]) -> Result<bool, HashError> {
        Ok(self.hash.verify(password)? & self.exists & !password.is_empty())
    }
}

fn parse_line(line: &str) -> Result<(&str, PasswordHash), String> {
    match line.split_once(':') {
        Some(("", _)) => Err("the user name before the colon is missing".into()),
        Some((user, hash)) => Ok((user, PasswordHash::parse(hash)?)),
        None => Err("not a line of the form user:hash; add users with `dunlin passwd`".into()),
    }
}

#[cfg(test)]
mod tests;
