//! Turns changes of users into entries, and decides which password stays valid during an overlap.

use std::time::Duration;

use dunlin_auth::{OldPassword, UserAttributes};

use crate::catalog::{Catalog, OLD_PASSWORD, PROFILE, UNUSED_PASSWORD};
use crate::profiles::{AttributeError, Profile, ProfileChange};

/// Change of one user, which need not exist yet.
#[derive(Clone, Copy)]
pub(crate) struct UserChange<'a> {
    pub name: &'a str,
    /// Hash of a new password.
    pub hash: Option<&'a str>,
    /// Length of the overlap that the new password starts.
    pub keep_old: Option<Duration>,
    pub ends_overlap: bool,
    pub profile: Option<&'a ProfileChange>,
}

/// Entries for the changes of different users. Each list is in the order of the changes, because sorted entries are
/// written fastest.
#[derive(Default)]
pub(crate) struct UserChanges<'a> {
    hashes: Vec<(&'a str, &'a str)>,
    profiles: Vec<(&'a str, String)>,
    old_passwords: Vec<(&'a str, String)>,
    unused_passwords: Vec<(&'a str, String)>,
}

impl<'a> UserChange<'a> {
    /// Returns a change that only sets the date of the last change.
    pub fn of(name: &'a str) -> Self {
        UserChange {
            name,
            hash: None,
            keep_old: None,
            ends_overlap: false,
            profile: None,
        }
    }
}

impl<'a> UserChanges<'a> {
    /// Adds the entries for a change of `base`.
    ///
    /// # Errors
    /// The user cannot have the resulting attributes.
    pub fn add(
        &mut self,
        base: &Catalog,
        change: &UserChange<'a>,
        now_ms: u64,
    ) -> Result<(), AttributeError> {
        let name = change.name;
        let current = base.password_hash(name);
        // A user that was deleted from `access.json` by hand may have left its other entries behind.
        let imported = change.profile.filter(|_| current.is_none());
        let before = match current {
            Some(_) => base.profile(name),
            None => Profile {
                created_at: imported.and_then(|new| new.created_at).or(Some(now_ms)),
                ..Profile::default()
            },
        };
        let changed_at = imported.and_then(|new| new.changed_at).unwrap_or(now_ms);
        let profile = changed_profile(before, change.profile, changed_at)?;
        self.profiles.push((name, profile));

        if change.ends_overlap {
            self.old_passwords.push((name, String::new()));
        }
        let Some(hash) = change.hash else {
            return Ok(());
        };
        self.hashes.push((name, hash));
        let keep_old = change.keep_old.filter(|time| !time.is_zero());
        let Some((current, keep_old)) = current.zip(keep_old) else {
            self.old_passwords.push((name, String::new()));
            self.unused_passwords.push((name, String::new()));
            return Ok(());
        };
        let keep_ms = u64::try_from(keep_old.as_millis()).unwrap_or(u64::MAX);
        let until = now_ms.saturating_add(keep_ms);
        if let Some(kept) = hash_to_keep(base, name, current, hash, now_ms) {
            self.old_passwords.push((name, format!("{until},{kept}")));
        }
        if hash != current {
            self.unused_passwords.push((name, "1".into()));
        }
        Ok(())
    }

    pub fn apply_to(self, next: &mut Catalog) {
        next.set_users(&self.hashes);
        for (prefix, values) in [
            (OLD_PASSWORD, self.old_passwords),
            (PROFILE, self.profiles),
            (UNUSED_PASSWORD, self.unused_passwords),
        ] {
            let values = values.into_iter();
            let entries = values.map(|(name, value)| (format!("{prefix}{name}"), value));
            next.entries.extend(entries);
        }
    }
}

/// Returns the stored form of a profile after a change.
fn changed_profile(
    before: Profile<'_>,
    change: Option<&ProfileChange>,
    now_ms: u64,
) -> Result<String, AttributeError> {
    let touched = Profile {
        changed_at: Some(now_ms),
        ..before
    };
    let Some(change) = change else {
        return Ok(touched.encode());
    };
    let attributes = change.changed_attributes(before.attributes)?;
    let changed = Profile {
        expires_at: change.changed_expiry(before.expires_at),
        attributes: UserAttributes::new(&attributes),
        ..touched
    };
    Ok(changed.encode())
}

/// Returns the hash that stays valid when `new` replaces `current` with an overlap.
fn hash_to_keep<'a>(
    base: &'a Catalog,
    name: &str,
    current: &'a str,
    new: &str,
    now_ms: u64,
) -> Option<&'a str> {
    let old = base.old_password(name, now_ms);
    let old = old.map(|OldPassword { hash, .. }| hash);
    if new == current {
        return old;
    }
    // If the response to a rotation was lost, nobody knows the current password, and the device still has the old one.
    let in_use = old.filter(|old| *old != new && base.uses_old_password(name));
    Some(in_use.unwrap_or(current))
}
