//! Turns changes of users into entries, and decides which passwords stay valid during an overlap.

use std::time::Duration;

use dunlin_auth::{MAX_OLD_PASSWORDS, OldPassword, UserAttributes};

use crate::catalog::{Catalog, OLD_PASSWORD, PROFILE, UNUSED_PASSWORD};
use crate::profiles::{AttributeError, Overlap, Profile, ProfileChange};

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

        if change.ends_overlap
            && let Some(overlap) = base.overlap(name)
        {
            self.old_passwords.push((name, ended(overlap, now_ms)));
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
        let kept = passwords_to_keep(base, name, current, hash, now_ms, until);
        if !kept.is_empty() {
            self.old_passwords
                .push((name, Overlap::encode(until, &kept)));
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

/// Returns the stored form of an overlap that ends now. The hashes stay, so that late devices don't count as guessing.
fn ended(overlap: Overlap<'_>, now_ms: u64) -> String {
    // With the current date, the passwords would still work on a node whose clock is behind.
    let passwords = overlap
        .passwords()
        .map(|old| OldPassword { until: 0, ..old });
    Overlap::encode(overlap.end.min(now_ms), &Vec::from_iter(passwords))
}

/// Returns the passwords that stay valid when `new` replaces `current` with an overlap that lasts `until` a date.
///
/// Nobody knows which password a device has: the response to a rotation may be lost, the device may have stored a password
/// without using it, or its login may not be recorded yet. So all passwords that work are kept, as far as there is room.
fn passwords_to_keep<'a>(
    base: &'a Catalog,
    name: &str,
    current: &'a str,
    new: &str,
    now_ms: u64,
    until: u64,
) -> Vec<OldPassword<'a>> {
    let mut kept = base.working_old_passwords(name, now_ms);
    kept.retain(|old| old.hash != new);
    for old in &mut kept {
        old.until = old.until.min(until);
    }
    if new != current {
        // The password of the last known login stays in front, where it is never dropped.
        let position = usize::from(!kept.is_empty() && base.uses_old_password(name));
        kept.insert(
            position,
            OldPassword {
                hash: current,
                until,
            },
        );
    }
    if let Some(in_use) = kept.first_mut() {
        in_use.until = until;
    }
    kept.truncate(MAX_OLD_PASSWORDS);
    kept
}
