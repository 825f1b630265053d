//! Users. `user/NAME` has the password hash. `generation/NAME` has the version of the catalog that created the user,
//! which distinguishes it from deleted users of the same name. Users of release 0.2.0 have no generation.

use std::collections::BTreeSet;
use std::ops::Range;

use dunlin_auth::{OldPassword, UserAttributes, UserGeneration, UserList};

use crate::catalog::{Catalog, GENERATION, USER, USER_PREFIXES};

/// The users of a catalog, as logins see them at one date.
pub(crate) struct UsersAt {
    pub catalog: Catalog,
    pub date_ms: u64,
}

impl Catalog {
    pub fn user_count(&self) -> usize {
        self.entries.positions_within(USER).len()
    }

    pub fn has_user(&self, name: &str) -> bool {
        self.password_hash(name).is_some()
    }

    pub fn password_hash(&self, name: &str) -> Option<&str> {
        self.entries.get(&format!("{USER}{name}"))
    }

    /// Returns the names and password hashes of all users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        self.users_from("")
    }

    /// Like [`users`](Self::users), without the names that sort before `first`.
    pub fn users_from<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> + Clone + use<'a> {
        self.within_from(USER, first)
    }

    /// Returns the names and values of the entries with a prefix, without the names that sort before `first`.
    pub(crate) fn within_from<'a>(
        &'a self,
        prefix: &'static str,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> + Clone + use<'a> {
        let start = self.entries.position(&format!("{prefix}{first}"));
        let end = self.entries.positions_within(prefix).end;
        let entries = self.entries.range(start..end);
        entries.map(move |(key, value)| (&key[prefix.len()..], value))
    }

    pub fn user_names(&self) -> impl Iterator<Item = &str> + Clone {
        self.users().map(|(name, _)| name)
    }

    /// Returns the positions of all entries except those of users.
    pub(crate) fn positions_without_users(&self) -> Vec<Range<usize>> {
        let mut gaps = Vec::new();
        let mut start = 0;
        for prefix in USER_PREFIXES {
            let skipped = self.entries.positions_within(prefix);
            gaps.push(start..skipped.start);
            start = skipped.end;
        }
        gaps.push(start..self.entries.len());
        gaps
    }

    /// Returns the names of the users that were created, changed or deleted since `older`.
    pub(crate) fn users_changed_since<'a>(
        &'a self,
        older: &'a Catalog,
    ) -> impl Iterator<Item = &'a str> {
        let changes = self.entries.changes_since(&older.entries);
        changes.filter_map(|(key, _)| key.strip_prefix(USER))
    }

    /// Returns the users of `older` that were deleted since, even if their names exist again. Names can repeat.
    pub(crate) fn users_deleted_since<'a>(
        &'a self,
        older: &'a Catalog,
    ) -> impl Iterator<Item = &'a str> {
        let changes = self.entries.changes_since(&older.entries);
        changes.filter_map(move |(key, value)| match key.strip_prefix(GENERATION) {
            Some(name) => older.has_user(name).then_some(name),
            None => key.strip_prefix(USER).filter(|_| value.is_empty()),
        })
    }

    /// Sets the password hashes of users, and creates those that don't exist.
    pub(crate) fn set_users(&mut self, users: &[(&str, &str)]) {
        let generation = self.version.to_string();
        let created = users.iter().filter(|(name, _)| !self.has_user(name));
        let generations =
            Vec::from_iter(created.map(|(name, _)| (format!("{GENERATION}{name}"), &generation)));
        if !generations.is_empty() {
            self.change_head(|head| head.requires_logins = true);
        }
        self.entries.extend(generations);
        let hashes = users
            .iter()
            .map(|(name, hash)| (format!("{USER}{name}"), hash));
        self.entries.extend(hashes);
    }

    pub(crate) fn remove_users(&mut self, names: &BTreeSet<String>) {
        // The head doesn't know of users that were added to `access.json` by hand.
        if names.iter().any(|name| self.has_user(name)) {
            self.change_head(|head| head.requires_logins = true);
        }
        for prefix in USER_PREFIXES {
            self.entries
                .extend(names.iter().map(|name| (format!("{prefix}{name}"), "")));
        }
    }
}

impl UserList for UsersAt {
    fn count(&self) -> usize {
        self.catalog.user_count()
    }

    fn hash_of(&self, name: &str) -> Option<&str> {
        self.catalog.password_hash(name)
    }

    fn name_at(&self, index: usize) -> Option<&str> {
        let entries = &self.catalog.entries;
        let users = entries.positions_within(USER);
        let (key, _) = entries.range(users.start + index..users.end).next()?;
        key.strip_prefix(USER)
    }

    fn generation_of(&self, name: &str) -> UserGeneration {
        let version = self.catalog.read(&format!("{GENERATION}{name}"));
        UserGeneration::new(version.unwrap_or_default())
    }

    fn date_ms(&self) -> u64 {
        self.date_ms
    }

    fn is_expired(&self, name: &str) -> bool {
        self.catalog.profile(name).is_expired(self.date_ms)
    }

    fn old_password_of(&self, name: &str, index: usize) -> Option<OldPassword<'_>> {
        self.catalog.overlap(name)?.passwords().nth(index)
    }

    fn has_unused_password(&self, name: &str) -> bool {
        self.catalog.uses_old_password(name)
    }

    fn attributes_of(&self, name: &str) -> UserAttributes<'_> {
        self.catalog.profile(name).attributes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_of_users_and_rules_list_the_ended_logins() {
        let with_user = |base: &Catalog, name: &str, hash: &str| {
            let mut next = base.next();
            next.set_users(&[(name, hash)]);
            next
        };
        let empty = Catalog::default();
        let base = with_user(&empty, "ada", "HASH");
        assert!(!base.kinds_changed_since(&empty).lists_ended_logins());

        let lists = |next: &Catalog| next.kinds_changed_since(&base).lists_ended_logins();
        let creates = |next: &Catalog| next.kinds_changed_since(&base).creates_users();
        let added = with_user(&base, "bob", "HASH");
        assert!(lists(&added) && creates(&added));
        let rotated = with_user(&base, "ada", "OTHER");
        assert!(lists(&rotated) && !creates(&rotated));
        let both = with_user(&added, "ada", "OTHER");
        assert_eq!(Vec::from_iter(both.logins_ended_since(&base, 0)), ["ada"]);
        assert_eq!(both.users_deleted_since(&base).count(), 0);
        for key in ["rule/1", "tenant/acme", "tenant-user/bob", "later/kind"] {
            let mut next = added.next();
            next.entries.set(key, "x");
            assert_eq!(lists(&next), key == "rule/1", "{key}");
        }

        let mut deleted = added.next();
        deleted.remove_users(&BTreeSet::from(["ada".to_owned()]));
        let recreated = with_user(&deleted, "ada", "HASH");
        for next in [&deleted, &recreated] {
            assert!(lists(next));
            let names = BTreeSet::from_iter(next.users_deleted_since(&base));
            assert_eq!(names, BTreeSet::from(["ada"]));
        }
    }
}
