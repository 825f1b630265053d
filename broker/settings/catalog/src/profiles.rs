//! What the catalog knows about a user beside its password. All dates are milliseconds since 1970 by the system clock.
//!
//! | Entry | Value |
//! |---|---|
//! | `profile/NAME` | `CREATED,CHANGED,EXPIRES`, where a missing date is empty, and then the [attributes](UserAttributes) |
//! | `old-password/NAME` | End of the overlap, and then a tab and `UNTIL,HASH` for each earlier password |
//! | `unused-password/NAME` | `1`, from a change of the password with an overlap until the first login with the new one |
//!
//! The values are not JSON, because a list of users reads a million of them for one page.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;

use dunlin_auth::{OldPassword, PasswordVersion, UserAttributes};

use crate::catalog::{Catalog, OLD_PASSWORD, PROFILE, UNUSED_PASSWORD, USER};

/// Maximum number of attributes of a user.
pub const MAX_ATTRIBUTES: usize = 16;
pub const MAX_ATTRIBUTE_NAME_BYTES: usize = 64;
pub const MAX_ATTRIBUTE_VALUE_BYTES: usize = 256;
/// Maximum size of the names and values of all attributes of a user.
pub const MAX_ATTRIBUTES_BYTES: usize = 1_024;

/// Dates and attributes of a user. The default is that of a user from a release before 0.6.0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Profile<'a> {
    pub created_at: Option<u64>,
    /// Date at which an operator has last changed the password, the overlap, the attributes or the expiry.
    pub changed_at: Option<u64>,
    /// Date from which the user cannot log in.
    pub expires_at: Option<u64>,
    pub attributes: UserAttributes<'a>,
}

/// Change of the attributes and the expiry of a user. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProfileChange {
    /// Values by name. `None` removes an attribute.
    pub attributes: BTreeMap<String, Option<String>>,
    pub expiry: Expiry,
    /// Dates that an imported user has had elsewhere. Only a new user takes them.
    pub created_at: Option<u64>,
    pub changed_at: Option<u64>,
}

/// Part of a [`ProfileChange`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expiry {
    #[default]
    Unchanged,
    Never,
    /// The date may be in the past.
    At(u64),
}

/// Reason why a user cannot have some attributes. The message continues the name of the field.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttributeError {
    #[error(
        "a name must have 1 to {MAX_ATTRIBUTE_NAME_BYTES} bytes, without $, =, spaces and control characters"
    )]
    Name,
    #[error(
        "the value of {0:?} must have at most {MAX_ATTRIBUTE_VALUE_BYTES} bytes, without control characters"
    )]
    Value(String),
    #[error(
        "a user can have at most {MAX_ATTRIBUTES}, with {MAX_ATTRIBUTES_BYTES} bytes of names and values in total"
    )]
    TooLarge,
}

/// User in a [scan](Catalog::scan_users).
#[derive(Clone, Copy)]
pub struct ScannedUser<'a> {
    pub name: &'a str,
    pub hash: &'a str,
    /// See [`Catalog::uses_old_password`].
    pub uses_old_password: bool,
    stored_profile: Option<&'a str>,
}

/// Earlier passwords of a user.
#[derive(Clone, Copy)]
pub(crate) struct Overlap<'a> {
    /// Date from which none of the passwords works.
    pub end: u64,
    passwords: &'a str,
}

impl<'a> Profile<'a> {
    /// Returns whether the user cannot log in at this date.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at.is_some_and(|date| date <= now_ms)
    }

    pub(crate) fn parse(stored: &'a str) -> Option<Self> {
        let (dates, attributes) = split_profile(stored);
        let (created_at, rest) = dates.split_once(',')?;
        let (changed_at, expires_at) = rest.split_once(',')?;
        let date = |text: &str| match text {
            "" => Some(None),
            _ => text.parse::<u64>().ok().map(Some),
        };
        Some(Profile {
            created_at: date(created_at)?,
            changed_at: date(changed_at)?,
            expires_at: date(expires_at)?,
            attributes,
        })
    }

    /// Reads the value of an entry, which may be missing. A malformed one counts as expired, because it may have a date.
    pub(crate) fn read(stored: Option<&'a str>) -> Self {
        let Some(stored) = stored else {
            return Profile::default();
        };
        Profile::parse(stored).unwrap_or_else(|| Profile {
            expires_at: Some(0),
            ..Profile::default()
        })
    }

    pub(crate) fn encode(&self) -> String {
        let dates = [self.created_at, self.changed_at, self.expires_at];
        let [created, changed, expires] =
            dates.map(|date| date.map(|date| date.to_string()).unwrap_or_default());
        format!("{created},{changed},{expires}{}", self.attributes.as_str())
    }
}

impl ProfileChange {
    /// Checks the attributes as those of a new user. An [`Edit`](crate::edit::Edit) checks them again.
    ///
    /// # Errors
    /// A name or value is invalid, or there are too many.
    pub fn check(&self) -> Result<(), AttributeError> {
        self.changed_attributes(UserAttributes::default()).map(drop)
    }

    /// Returns whether this change leaves the attributes and the expiry of `profile` as they are.
    pub fn keeps(&self, profile: &Profile<'_>) -> bool {
        let attributes = self.changed_attributes(profile.attributes);
        self.changed_expiry(profile.expires_at) == profile.expires_at
            && attributes.is_ok_and(|stored| stored == profile.attributes.as_str())
    }

    /// Returns whether this change gives any attribute a value.
    pub fn sets_attributes(&self) -> bool {
        self.attributes.values().any(Option::is_some)
    }

    /// Returns about how many bytes of the catalog the profile of a new user takes.
    pub fn stored_bytes(&self, name: &str) -> usize {
        const DATES_BYTES: usize = 41;
        let pairs = self.attributes.iter();
        let sizes = pairs.filter_map(|(name, value)| Some(name.len() + value.as_ref()?.len() + 2));
        PROFILE.len() + name.len() + DATES_BYTES + sizes.sum::<usize>()
    }

    /// Returns the stored form of the attributes after this change.
    pub(crate) fn changed_attributes(
        &self,
        before: UserAttributes<'_>,
    ) -> Result<String, AttributeError> {
        let mut all: BTreeMap<&str, &str> = before.iter().collect();
        for (name, value) in &self.attributes {
            check_attribute(name, value.as_deref().unwrap_or_default())?;
            match value {
                Some(value) => all.insert(name.as_str(), value.as_str()),
                None => all.remove(name.as_str()),
            };
        }
        let sizes = all.iter().map(|(name, value)| name.len() + value.len());
        if all.len() > MAX_ATTRIBUTES || sizes.sum::<usize>() > MAX_ATTRIBUTES_BYTES {
            return Err(AttributeError::TooLarge);
        }
        Ok(UserAttributes::encode(&all))
    }

    pub(crate) fn changed_expiry(&self, before: Option<u64>) -> Option<u64> {
        match self.expiry {
            Expiry::Unchanged => before,
            Expiry::Never => None,
            Expiry::At(date) => Some(date),
        }
    }
}

impl<'a> Overlap<'a> {
    pub fn parse(stored: &'a str) -> Option<Self> {
        let (end, passwords) = stored.split_once('\t')?;
        let end = end.parse().ok()?;
        Some(Overlap { end, passwords })
    }

    pub fn encode(end: u64, passwords: &[OldPassword<'_>]) -> String {
        let mut stored = end.to_string();
        for OldPassword { hash, until } in passwords {
            stored.push_str(&format!("\t{until},{hash}"));
        }
        stored
    }

    /// Returns the passwords, even those that have ended. The first is the last one that the user is known to have used,
    /// and none ends after it.
    pub fn passwords(self) -> impl Iterator<Item = OldPassword<'a>> {
        self.passwords.split('\t').filter_map(|stored| {
            let (until, hash) = stored.split_once(',')?;
            let until = until.parse().ok()?;
            Some(OldPassword { hash, until })
        })
    }
}

impl<'a> ScannedUser<'a> {
    /// Returns the attributes, which is faster than [`profile`](Self::profile).
    pub fn attributes(&self) -> UserAttributes<'a> {
        split_profile(self.stored_profile.unwrap_or_default()).1
    }

    pub fn profile(&self) -> Profile<'a> {
        Profile::read(self.stored_profile)
    }
}

impl Catalog {
    /// Returns the profile of a user, or the default if it has none or doesn't exist.
    pub fn profile(&self, name: &str) -> Profile<'_> {
        Profile::read(self.entries.get(&format!("{PROFILE}{name}")))
    }

    /// Returns the earlier password of a user that ends last, if it still works at this date.
    pub fn old_password(&self, name: &str, now_ms: u64) -> Option<OldPassword<'_>> {
        self.working_old_passwords(name, now_ms).first().copied()
    }

    /// Returns all earlier passwords with the names of their users, even those that have just ended.
    pub fn old_passwords(&self) -> impl Iterator<Item = (&str, OldPassword<'_>)> {
        let stored = self.within_from(OLD_PASSWORD, "");
        let overlaps = stored.filter_map(|(name, stored)| Some((name, Overlap::parse(stored)?)));
        overlaps.flat_map(|(name, overlap)| overlap.passwords().map(move |old| (name, old)))
    }

    /// Returns whether a user has got a password with an overlap, and has not logged in with it yet. This outlasts the
    /// overlap, so that operators find the devices that have missed it.
    pub fn uses_old_password(&self, name: &str) -> bool {
        let key = format!("{UNUSED_PASSWORD}{name}");
        self.entries.get(&key).is_some()
    }

    /// Returns whether `used` is an earlier password of a user, even if it has just ended.
    pub fn is_old_password(&self, name: &str, used: PasswordVersion) -> bool {
        let mut passwords = self.overlap(name).into_iter().flat_map(Overlap::passwords);
        passwords.any(|old| PasswordVersion::of_hash(old.hash) == used)
    }

    /// Returns the users whose names don't sort before `first`, sorted by name. It neither searches nor allocates for
    /// any of them, so use it to filter many.
    pub fn scan_users<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = ScannedUser<'a>> + Clone + use<'a> {
        let mut profiles = self.within_from(PROFILE, first).peekable();
        let mut unused = self.within_from(UNUSED_PASSWORD, first).peekable();
        self.users_from(first).map(move |(name, hash)| ScannedUser {
            name,
            hash,
            uses_old_password: advance_to(&mut unused, name).is_some(),
            stored_profile: advance_to(&mut profiles, name),
        })
    }

    pub(crate) fn overlap(&self, name: &str) -> Option<Overlap<'_>> {
        Overlap::parse(self.entries.get(&format!("{OLD_PASSWORD}{name}"))?)
    }

    /// Returns the earlier passwords of a user that work at this date, in the order of [`Overlap::passwords`].
    pub(crate) fn working_old_passwords(&self, name: &str, now_ms: u64) -> Vec<OldPassword<'_>> {
        let passwords = self.overlap(name).into_iter().flat_map(Overlap::passwords);
        passwords.filter(|old| old.until > now_ms).collect()
    }

    /// Returns the users of `older` for which a password that works there at this date doesn't work here.
    pub(crate) fn logins_ended_since<'a>(
        &'a self,
        older: &'a Catalog,
        now_ms: u64,
    ) -> impl Iterator<Item = &'a str> {
        let changes = self.entries.changes_since(&older.entries);
        let names = changes.filter_map(|(key, _)| {
            let mut prefixes = [OLD_PASSWORD, PROFILE, USER].into_iter();
            prefixes.find_map(|prefix| key.strip_prefix(prefix))
        });
        let names = BTreeSet::from_iter(names);
        names.into_iter().filter(move |name| {
            let before = older.working_hashes(name, now_ms);
            // New users, of which an import has thousands, need no second lookup.
            if before.is_empty() {
                return false;
            }
            let after = self.working_hashes(name, now_ms);
            before.iter().any(|hash| !after.contains(hash))
        })
    }

    /// Returns whether any user has an expiry date.
    pub(crate) fn has_expiries(&self) -> bool {
        let mut profiles = self.entries.within(PROFILE);
        profiles.any(|(_, stored)| Profile::read(Some(stored)).expires_at.is_some())
    }

    /// Returns the hashes with which a user can log in at this date.
    fn working_hashes(&self, name: &str, now_ms: u64) -> Vec<&str> {
        let current = self.password_hash(name);
        if current.is_none() || self.profile(name).is_expired(now_ms) {
            return Vec::new();
        }
        let old = self.working_old_passwords(name, now_ms).into_iter();
        old.map(|old| old.hash).chain(current).collect()
    }
}

/// Splits a stored profile into its dates and its attributes.
fn split_profile(stored: &str) -> (&str, UserAttributes<'_>) {
    let (dates, attributes) = stored.split_at(stored.find('\t').unwrap_or(stored.len()));
    (dates, UserAttributes::new(attributes))
}

fn check_attribute(name: &str, value: &str) -> Result<(), AttributeError> {
    let is_forbidden = |character: char| {
        matches!(character, '$' | '=') || character.is_whitespace() || character.is_control()
    };
    if !(1..=MAX_ATTRIBUTE_NAME_BYTES).contains(&name.len()) || name.contains(is_forbidden) {
        return Err(AttributeError::Name);
    }
    if value.len() > MAX_ATTRIBUTE_VALUE_BYTES || value.contains(char::is_control) {
        return Err(AttributeError::Value(name.into()));
    }
    Ok(())
}

/// Returns the value of `name` among sorted entries, and skips those before it.
fn advance_to<'a>(
    entries: &mut Peekable<impl Iterator<Item = (&'a str, &'a str)>>,
    name: &str,
) -> Option<&'a str> {
    loop {
        let (other, value) = entries.next_if(|(other, _)| *other <= name)?;
        if other == name {
            return Some(value);
        }
    }
}

#[cfg(test)]
mod tests;
