//! Password files: users and their password hashes.

use std::{borrow::Cow, hash::BuildHasher, mem::take, path::Path, sync::Arc};

use foldhash::quality::RandomState;
use hashbrown::{HashMap, HashSet};
use sha2::{Digest, Sha256};

use super::deletions;
use super::hash::{HashError, PasswordHash};
use super::users::{Candidate, Passwords};
use crate::{
    FileError, Login, LoginStatus, PasswordVersion, UserGeneration,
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
/// Supports argon2id, PBKDF2-SHA512 (`$7$`), salted SHA-512 (`$6$`), bcrypt (`$2b$`) and hashes from EMQX (`$emqx$`).
/// Lines with invalid hashes, or with hashes that are too expensive to verify, are skipped. Their users can't log
/// in, but all others can.
pub struct PasswordFile {
    /// For each user name, the index of its password hash in `hashes`.
    users: HashMap<Box<str>, u32, RandomState>,
    /// Password hashes. Contains a dummy hash if the file has no users, so it is never empty.
    hashes: Vec<PasswordHash>,
    /// Current generation of each user name that has been deleted before. All other names have the default generation.
    generations: HashMap<Box<str>, UserGeneration, RandomState>,
    /// Users whose lines are invalid. They can't log in, but aren't deleted.
    skipped: HashSet<Box<str>, RandomState>,
    /// Whether the text is empty or ends within a line, as after a failed save. Missing users then don't count as
    /// deleted.
    is_truncated: bool,
    /// Last complete version of the password file, if the current version is truncated.
    complete: Option<Arc<PasswordFile>>,
    problems: Vec<FileError>,
    /// SHA-256 of the file's text.
    digest: [u8; 32],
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
    /// If the file cannot be read, is larger than 64 MiB, or has lines but no valid one.
    pub fn reload(self: &Arc<Self>, file: &Path) -> Result<Arc<Self>, FileError> {
        let text = read_text(file, MAX_FILE_BYTES)?;
        if self.digest == *Sha256::digest(&text) {
            return Ok(self.clone());
        }
        let mut new = Self::parse_usable(file, &text)?;
        if let Some(complete) = &self.complete {
            // The previous version of the file looked truncated, so the users that it lacked have kept their sessions.
            // If such a user is back with a different password hash than in the last complete version, treat it as a
            // new user: increase its generation, so that it doesn't inherit these sessions.
            let missing = complete.users().filter(|user| !self.contains_user(user));
            for user in missing {
                if new
                    .hash_of(user)
                    .is_some_and(|hash| Some(hash) != complete.hash_of(user))
                {
                    let next = complete
                        .deletion_generation_or_default(user)
                        .next()
                        .max(new.deletion_generation_or_default(user));
                    new.generations.insert(user.into(), next);
                }
            }
        }
        if new.is_truncated {
            new.complete = Some(self.complete.as_ref().unwrap_or(self).clone());
        }
        Ok(Arc::new(new))
    }

    /// Returns whether `self` and `other` were parsed from identical file contents.
    pub(crate) fn has_same_text(&self, other: &Self) -> bool {
        self.digest == other.digest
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
        let (mut skipped, mut is_last_invalid) = (HashSet::default(), false);
        let mut more = 0;
        let mut report = |number, problem| match problems.len() {
            MAX_PROBLEMS => more += 1,
            _ => problems.push(FileError::at_line(file, number, problem)),
        };
        for (number, line) in meaningful_lines(text) {
            let parsed = parse_line(line);
            is_last_invalid = parsed.is_err();
            match parsed {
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
                Err(problem) => {
                    skipped.extend(line.split_once(':').map(|(user, _)| Box::<str>::from(user)));
                    report(number, problem);
                }
            }
        }
        if more > 0 {
            problems.push(FileError::new(file, format!("{more} more invalid lines")));
        }
        if hashes.is_empty() {
            hashes.push(PasswordHash::dummy());
        }
        let generations = text.lines().filter_map(deletions::parse);
        Self {
            users,
            hashes,
            generations: generations.map(|(user, it)| (user.into(), it)).collect(),
            skipped,
            is_truncated: text.trim().is_empty() || is_last_invalid && !text.ends_with('\n'),
            complete: None,
            problems,
            digest: Sha256::digest(text).into(),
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

    /// Returns whether the login of a user with this generation is still valid.
    pub(crate) fn login_status(&self, user: &str, generation: UserGeneration) -> LoginStatus {
        if self.deletion_generation_or_default(user) > generation {
            LoginStatus::Deleted
        } else if self.contains_user(user) {
            LoginStatus::Valid
        } else if self.is_truncated || self.skipped.contains(user) {
            LoginStatus::Refused
        } else {
            LoginStatus::Deleted
        }
    }

    /// Returns the users that were deleted since the `earlier` version of this file, even if their names are in use
    /// again.
    pub fn deleted_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a str> {
        let earlier = earlier.complete.as_deref().unwrap_or(earlier);
        let status =
            move |user: &str| self.login_status(user, earlier.deletion_generation_or_default(user));
        let users = earlier.users();
        users.filter(move |user| status(user) == LoginStatus::Deleted)
    }

    /// Returns whether the file looks truncated, as after a failed save, and has fewer users than its last complete
    /// version.
    pub fn looks_truncated_with_users_missing(&self) -> bool {
        let complete = self.complete.as_ref();
        complete.is_some_and(|it| it.users.len() > self.users.len())
    }

    fn deletion_generation_or_default(&self, user: &str) -> UserGeneration {
        self.generations.get(user).copied().unwrap_or_default()
    }

    fn hash_of(&self, user: &str) -> Option<&PasswordHash> {
        self.hashes.get(*self.users.get(user)? as usize)
    }

    /// Returns the user names in no particular order.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.users.keys().map(|user| &**user)
    }
}

impl Passwords for PasswordFile {
    fn login_of(&self, user: &str) -> Option<Login> {
        let login = || Login::PasswordFile(self.deletion_generation_or_default(user));
        self.contains_user(user).then(login)
    }

    fn password_version(&self, user: &str) -> Option<PasswordVersion> {
        Some(PasswordVersion::of(self.hash_of(user)?.identity()))
    }

    fn candidate(&self, user: &str) -> Candidate<'_> {
        let index = self.users.get(user);
        let dummy = || (self.users.hasher().hash_one(user) % self.hashes.len() as u64) as usize;
        Candidate {
            hash: Cow::Borrowed(&self.hashes[index.map_or_else(dummy, |&index| index as usize)]),
            exists: index.is_some(),
        }
    }

    fn has_users(&self) -> bool {
        !self.users.is_empty()
    }
}

fn parse_line(line: &str) -> Result<(&str, PasswordHash), String> {
    match line.split_once(':') {
        Some(("", _)) => Err("the user name before the colon is missing".into()),
        Some((user, hash)) => Ok((
            user,
            PasswordHash::parse(hash).map_err(|error| error.to_string())?,
        )),
        None => Err("not a line of the form user:hash; add users with `dunlin passwd`".into()),
    }
}

#[cfg(test)]
mod tests;
