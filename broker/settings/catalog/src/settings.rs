//! Versions of the managed settings. `settings/VERSION/PIECE` has a piece of a [`Revision`].

use std::collections::BTreeSet;

use dunlin_config::Sha256Digest;
use dunlin_config::managed::{ManagedSettings, SettingKey};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, SETTINGS, pieces, prefix_of_pieces, shorten_author, to_json};
use crate::objects::{LISTS, ObjectChanges};

/// Maximum number of versions that are kept.
const MAX_VERSIONS: usize = 30;
/// Maximum size of all versions, without their [`ObjectChanges`].
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of changes that are listed for a version, and of bytes for each of them.
const MAX_CHANGES: usize = 50;
const MAX_CHANGE_BYTES: usize = 300;

/// Recent versions of the managed settings, oldest first.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct SettingsHistory(Vec<Revision>);

/// One version of the managed settings.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Revision {
    pub version: u64,
    /// Time of the change in milliseconds since 1970, only for display.
    pub at: u64,
    /// Name of the token that made the change.
    pub by: Option<String>,
    /// Differences from the previous version, without secrets.
    pub changes: Vec<String>,
    pub settings: ManagedSettings,
    /// Changes of queues, streams and rules that a rollback can undo.
    #[serde(default, skip_serializing_if = "ObjectChanges::is_empty")]
    pub objects: ObjectChanges,
}

impl Revision {
    /// Returns whether the version lists changes of queues, streams or rules that a rollback cannot undo.
    pub(crate) fn lacks_object_changes(&self) -> bool {
        let changes = self.changes.iter();
        let mut sections = changes.filter_map(|change| change.split(['.', ':']).next());
        self.objects.is_empty() && sections.any(|section| LISTS.contains(&section))
    }

    fn bytes_without_objects(&self) -> usize {
        to_json(self).len() - self.objects.bytes()
    }
}

impl SettingsHistory {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn revisions(&self) -> &[Revision] {
        &self.0
    }

    /// Returns the number of the newest version. Version 0 has no settings.
    pub fn version(&self) -> u64 {
        self.0.last().map_or(0, |revision| revision.version)
    }

    /// Returns the settings of the newest version.
    pub fn current(&self) -> ManagedSettings {
        self.get(self.version()).unwrap_or_default()
    }

    /// Returns the settings of a version, if it is still kept.
    pub fn get(&self, version: u64) -> Option<ManagedSettings> {
        if version == 0 {
            return Some(ManagedSettings::default());
        }
        let found = self.0.iter().find(|revision| revision.version == version);
        found.map(|revision| revision.settings.clone())
    }

    /// Returns the newest version in which `key` had another value than now, if it is still kept.
    pub fn before_last_change(&self, key: &SettingKey) -> Option<ManagedSettings> {
        let current = self.current();
        let mut earlier = (0..self.version())
            .rev()
            .map_while(|version| self.get(version));
        earlier.find(|settings| settings.get(key) != current.get(key))
    }

    /// Returns the uploaded files that any version names.
    pub fn uploads(&self) -> BTreeSet<Sha256Digest> {
        self.0
            .iter()
            .flat_map(|revision| revision.settings.uploads())
            .collect()
    }

    /// Adds the next version, and forgets the oldest ones beyond the limits.
    pub fn push(&mut self, mut revision: Revision) {
        debug_assert_eq!(revision.version, self.version() + 1);
        revision.by = revision.by.as_deref().map(shorten_author).map(String::from);
        if revision.changes.len() > MAX_CHANGES {
            let omitted = revision.changes.drain(MAX_CHANGES..).count();
            revision.changes.push(format!("and {omitted} more"));
        }
        for change in revision
            .changes
            .iter_mut()
            .filter(|change| change.len() > MAX_CHANGE_BYTES)
        {
            change.replace_range(change.floor_char_boundary(MAX_CHANGE_BYTES).., "...");
        }
        self.0.push(revision);
        let mut bytes: usize = self.0.iter().map(Revision::bytes_without_objects).sum();
        while self.0.len() > MAX_VERSIONS || bytes > MAX_BYTES && self.0.len() > 1 {
            bytes -= self.0.remove(0).bytes_without_objects();
        }
        self.limit_object_changes();
    }

    /// Keeps the newest changes of queues, streams and rules that fit into [`ObjectChanges::MAX_BYTES`].
    fn limit_object_changes(&mut self) {
        let mut room_bytes = ObjectChanges::MAX_BYTES;
        for revision in self.0.iter_mut().rev() {
            match room_bytes.checked_sub(revision.objects.bytes()) {
                Some(rest) => room_bytes = rest,
                None => revision.objects = ObjectChanges::default(),
            }
        }
    }
}

impl Catalog {
    /// Returns the recent versions of the settings.
    pub fn settings(&self) -> SettingsHistory {
        let keys = self.entries.range(self.entries.positions_within(SETTINGS));
        let prefixes = BTreeSet::from_iter(keys.map(|(key, _)| prefix_of_pieces(key)));
        let revisions = prefixes
            .into_iter()
            .filter_map(|prefix| self.revision(prefix));
        SettingsHistory(revisions.collect())
    }

    /// Returns the newest version of the settings, or `None` if it can't be parsed. Version 0 has no settings.
    pub fn newest_settings(&self) -> Option<Revision> {
        let positions = self.entries.positions_within(SETTINGS);
        match self.entries.range(positions).last() {
            Some((key, _)) => self.revision(prefix_of_pieces(key)),
            None => Some(Revision::default()),
        }
    }

    pub fn set_settings(&mut self, history: &SettingsHistory) {
        let entries = history.0.iter().flat_map(|revision| {
            let pieces = pieces(revision).into_iter();
            pieces.map(|(number, piece)| (format!("{:016x}/{number}", revision.version), piece))
        });
        self.replace_within(SETTINGS, entries.collect());
    }

    /// Replaces the admin tokens in all versions of the settings with their digests. Returns whether there were any.
    pub fn hash_admin_tokens(&mut self) -> bool {
        let stored = self.settings();
        let mut history = stored.clone();
        for revision in &mut history.0 {
            match revision.settings.with_hashed_tokens() {
                Ok(hashed) => revision.settings = hashed,
                Err(error) => tracing::warn!(
                    version = revision.version,
                    %error,
                    "cannot hash the admin tokens of the managed settings, keeping their text"
                ),
            }
        }
        let has_changed = history != stored;
        if has_changed {
            self.set_settings(&history);
        }
        has_changed
    }

    fn revision(&self, prefix: &str) -> Option<Revision> {
        serde_json::from_str(&self.join_pieces(prefix)).ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::rules::RuleRecord;

    fn push(history: &mut SettingsHistory, values: Value) {
        history.push(Revision {
            version: history.version() + 1,
            settings: values.try_into().expect("valid settings"),
            ..Revision::default()
        });
    }

    #[test]
    fn changes_of_objects_are_bounded_and_displace_no_version() {
        let mut history = SettingsHistory::default();
        for (version, bytes) in [(1, 900_000), (2, 900_000), (3, 900_000), (4, 3_000_000)] {
            let mut revision = Revision {
                version,
                changes: vec!["acl: not set -> read a for all clients".into()],
                ..Revision::default()
            };
            revision.objects.added_rules.push(RuleRecord {
                clients: "all".into(),
                user: None,
                access: "read".into(),
                topic: "a".repeat(bytes),
            });
            history.push(revision);
        }
        let lacking = Vec::from_iter(history.0.iter().map(Revision::lacks_object_changes));
        assert_eq!(lacking, [true, false, false, true]);
    }

    #[test]
    fn tokens_of_all_versions_are_hashed_once_and_in_each_backup() {
        let mut history = SettingsHistory::default();
        for token in ["hidden-0123456789", "hidden-9876543210"] {
            let tokens = json!([{ "name": "ci", "token": token }]);
            push(&mut history, json!({ "admin": { "tokens": tokens } }));
        }
        let mut catalog = Catalog::default();
        catalog.set_settings(&history);
        let mut backup = Vec::new();
        crate::json::write_for_backup(&catalog, &mut backup).unwrap();
        assert!(!String::from_utf8(backup).unwrap().contains("hidden"));

        assert!(catalog.hash_admin_tokens());
        assert!(!catalog.hash_admin_tokens());
        assert!(!to_json(&catalog.settings()).contains("hidden"));
        assert_eq!(catalog.settings().version(), 2);
    }

    #[test]
    fn large_versions_are_split_and_old_ones_forgotten() {
        let mut history = SettingsHistory::default();
        for number in 1..=17 {
            push(
                &mut history,
                json!({ "limits": { "connections": number }, "tenants": [{ "name": "a", "users": ["€".repeat(80_000)] }] }),
            );
        }
        assert_eq!(history.revisions().len(), 4);
        // A rollback must not take the forgotten versions for version 0, and remove the tenant.
        assert_eq!(
            history.before_last_change(&SettingKey::plain("tenants.a")),
            None
        );
        assert_eq!(
            history.before_last_change(&SettingKey::default()),
            history.get(16)
        );
        let mut catalog = Catalog::default();
        catalog.set_settings(&history);
        let mut entries = catalog.entries.iter();
        assert!(entries.all(|(key, value)| key.len() + value.len() <= 4_096));
        assert!(catalog.settings() == history);
        assert_eq!(
            catalog.newest_settings().map(|newest| newest.version),
            Some(17)
        );
    }
}
