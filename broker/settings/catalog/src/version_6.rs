//! Keeps the records of cluster version 7 out of a metadata log that nodes of release 0.5.0 read.

use dunlin_entries::CommitError;

use crate::catalog::{Catalog, PROFILE, PROFILE_PREFIXES};
use crate::profiles::Profile;

impl Catalog {
    /// Removes the records that a cluster with version 6 can do without: dates of users, and client IDs of bridges.
    /// Returns whether there were any.
    ///
    /// # Errors
    /// The catalog has something else that release 0.5.0 can't read.
    pub(crate) fn reduce_to_version_6(&mut self) -> Result<bool, CommitError> {
        if !self.tokens().is_empty() {
            return Err(needs_update("managed tokens"));
        }
        let history = self.settings();
        let mut revisions = history.revisions().iter();
        if revisions.any(|revision| revision.settings.has_newer_tokens()) {
            return Err(needs_update("the admin tokens in the managed settings"));
        }
        let bans = self.bans_by_name();
        if bans.keys().any(|name| name.starts_with("filter/")) {
            return Err(needs_update("bans by pattern or filter"));
        }
        let had_dates = self.forget_dates_since(&Catalog::default())?;
        let had_bridge_ids = self.forget_bridge_ids();
        Ok(had_dates || had_bridge_ids)
    }

    /// Removes the dates of users that were set since `older`. Returns whether there were any.
    ///
    /// # Errors
    /// A user has got attributes, an expiry or an overlap, which must not get lost.
    pub(crate) fn forget_dates_since(&mut self, older: &Catalog) -> Result<bool, CommitError> {
        let mut removals = Vec::new();
        for (key, value) in self.entries.changes_since(&older.entries) {
            if value.is_empty()
                || !PROFILE_PREFIXES
                    .iter()
                    .any(|prefix| key.starts_with(prefix))
            {
                continue;
            }
            let profile = Profile::read(Some(value));
            let has_only_dates = key.starts_with(PROFILE)
                && profile.expires_at.is_none()
                && profile.attributes.is_empty();
            if !has_only_dates {
                let what = "attributes, expiry dates and overlapping passwords of users";
                return Err(needs_update(what));
            }
            removals.push((key.to_owned(), ""));
        }
        let has_any = !removals.is_empty();
        self.entries.extend(removals);
        Ok(has_any)
    }
}

fn needs_update(what: &str) -> CommitError {
    CommitError::Unavailable(format!(
        "{what} need a newer release: update all nodes first"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::bans::StoredBan;
    use crate::settings::Revision;

    #[test]
    fn only_dates_and_bridge_ids_may_get_lost() {
        let mut base = Catalog::default();
        base.entries.set("user/ada", "HASH");
        base.set_ban_by_name("client/pump", &StoredBan::default());

        let mut reduced = base.clone();
        reduced.entries.set("profile/ada", "1,2,");
        reduced.set_bridge_id("cloud", "cloud.pi");
        assert_eq!(reduced.reduce_to_version_6(), Ok(true));
        assert_eq!(reduced.reduce_to_version_6(), Ok(false));
        assert_eq!(reduced, base);

        let mut with_ban = base.clone();
        with_ban.set_ban_by_name("filter/client_id=pump-*", &StoredBan::default());
        assert!(with_ban.reduce_to_version_6().is_err());

        let tokens = json!([{ "name": "ci", "token": "0123456789abcdef", "role": "clients" }]);
        let revision = Revision {
            settings: json!({ "admin": { "tokens": tokens } }).try_into().unwrap(),
            ..Revision::default()
        };
        let revision = serde_json::to_string(&revision).unwrap();
        let token =
            r#"{"sha256":"","role":"read","topics":[],"created_at":1,"is_by_tenant":false}"#;
        for (key, value) in [
            ("profile/ada", "1,2,3"),
            ("token/ci", token),
            ("settings/0000000000000000/0000", revision.as_str()),
        ] {
            let mut catalog = base.clone();
            catalog.entries.set(key, value);
            assert!(catalog.reduce_to_version_6().is_err(), "{key}");
        }
    }
}
