//! Versions of the managed settings, and their form in the metadata log.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_config::Sha256Digest;
use dunlin_config::managed::{ManagedSettings, SettingKey};
use serde::{Deserialize, Serialize};

/// Prefix of the keys in the metadata log. The version and the number of the piece follow.
pub(super) const PREFIX: &str = "settings/";
/// Size of the pieces into which a version is split, because an entry of the metadata log holds 4,096 bytes.
const PIECE_BYTES: usize = 4_000;
/// Maximum number of versions that are kept.
const MAX_VERSIONS: usize = 30;
/// Maximum size of all versions.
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
        let mut bytes: usize = self.0.iter().map(|revision| revision.encode().len()).sum();
        while self.0.len() > MAX_VERSIONS || bytes > MAX_BYTES && self.0.len() > 1 {
            bytes -= self.0.remove(0).encode().len();
        }
    }

    /// Returns the entries for the metadata log. Their keys sort like the versions and pieces.
    pub(super) fn entries(&self) -> BTreeMap<String, String> {
        let mut entries = BTreeMap::new();
        for revision in &self.0 {
            let text = revision.encode();
            let mut rest = text.as_str();
            let mut number = 0;
            while !rest.is_empty() {
                let (piece, after) = rest.split_at(rest.floor_char_boundary(PIECE_BYTES));
                entries.insert(
                    format!("{PREFIX}{:016x}/{number:04x}", revision.version),
                    piece.to_owned(),
                );
                rest = after;
                number += 1;
            }
        }
        entries
    }

    /// Parses the joined values of [`entries`](Self::entries).
    pub(super) fn decode(text: &str) -> serde_json::Result<Self> {
        let revisions = serde_json::Deserializer::from_str(text).into_iter();
        revisions.collect::<Result<_, _>>().map(SettingsHistory)
    }
}

impl Revision {
    fn encode(&self) -> String {
        serde_json::to_string(self).expect("all keys are texts")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn push(history: &mut SettingsHistory, values: Value) {
        history.push(Revision {
            version: history.version() + 1,
            settings: values.try_into().expect("valid settings"),
            ..Revision::default()
        });
    }

    #[test]
    fn settings_have_the_bytes_of_cluster_version_5() {
        let mut history = SettingsHistory::default();
        push(&mut history, json!({ "limits": { "connections": 5 } }));
        let text = r#"{"version":1,"at":0,"by":null,"changes":[],"settings":{"limits":{"connections":5}}}"#;
        assert_eq!(
            history.entries(),
            [("settings/0000000000000001/0000".into(), text.into())].into()
        );
        assert!(SettingsHistory::decode(text).ok() == Some(history));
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
        let entries = history.entries();
        assert!(
            entries
                .iter()
                .all(|(key, value)| key.len() + value.len() <= 4_096)
        );
        assert!(
            SettingsHistory::decode(&String::from_iter(entries.into_values())).ok()
                == Some(history)
        );
    }
}
