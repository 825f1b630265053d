//! Queues, streams and rules of the versions of the managed settings, for rollbacks. `snapshot/POSITION/PIECE` has a
//! piece of their [`Objects`].
//!
//! Other commands change these objects between two versions. So version `V` has two positions: `2V - 1` just before its
//! change, and `2V` just after. A snapshot is only stored if it differs from the previous one.

use std::collections::BTreeMap;

use dunlin_entries::Changes;
use serde_json::{Value, json};

use crate::catalog::{Catalog, SNAPSHOT, pieces};
use crate::objects::Objects;
use crate::settings::SettingsHistory;

/// First cluster version in which all nodes can read snapshots.
pub const CLUSTER_VERSION: u16 = 6;
/// Maximum size of all snapshots. One with 10,000 typical rules has 700 kB.
const MAX_BYTES: usize = 4 << 20;

impl Catalog {
    /// Returns the objects that a version of the settings has started from, if they are recorded.
    pub fn objects_before(&self, version: u64) -> Option<Objects> {
        self.objects_at((2 * version).checked_sub(1)?)
    }

    /// Returns the objects of a version of the settings, if they are recorded.
    pub fn objects_after(&self, version: u64) -> Option<Objects> {
        self.objects_at(2 * version)
    }

    /// Records the objects of `base` and of this catalog for the newest version in `history`. Forgets the oldest
    /// snapshots beyond the limits.
    pub fn record_snapshots(&mut self, base: &Catalog, history: &SettingsHistory) {
        let [oldest, ..] = history.revisions() else {
            return;
        };
        let after = 2 * history.version();
        let states = [(after - 1, Objects::of(base)), (after, Objects::of(self))];
        for (position, objects) in states {
            if self.objects_at(position).as_ref() != Some(&objects) {
                self.set_snapshot(position, &objects.added_to(json!({})));
            }
        }
        let mut bytes = 0;
        let mut is_needed = true;
        for (position, size) in self.snapshot_sizes().into_iter().rev() {
            bytes += size;
            if !is_needed || bytes > MAX_BYTES {
                self.replace_within(&prefix_of(position), Changes::new());
            }
            is_needed = position >= 2 * oldest.version;
        }
    }

    /// Returns all snapshots by position.
    pub(crate) fn snapshots(&self) -> BTreeMap<u64, Value> {
        let positions = self.snapshot_sizes().into_keys();
        positions
            .filter_map(|position| Some((position, self.snapshot(position)?)))
            .collect()
    }

    pub(crate) fn set_snapshot(&mut self, position: u64, document: &Value) {
        self.replace_within(&prefix_of(position), pieces(document));
    }

    fn objects_at(&self, position: u64) -> Option<Objects> {
        let sizes = self.snapshot_sizes();
        let (latest, _) = sizes.range(..=position).next_back()?;
        Objects::take_from(&mut self.snapshot(*latest)?).ok()
    }

    fn snapshot(&self, position: u64) -> Option<Value> {
        serde_json::from_str(&self.join_pieces(&prefix_of(position))).ok()
    }

    /// Returns the bytes of each snapshot by position.
    fn snapshot_sizes(&self) -> BTreeMap<u64, usize> {
        let mut sizes = BTreeMap::<u64, usize>::new();
        for (key, piece) in self.entries.within(SNAPSHOT) {
            let digits = key.split('/').next().unwrap_or_default();
            if let Ok(position) = u64::from_str_radix(digits, 16) {
                *sizes.entry(position).or_default() += piece.len();
            }
        }
        sizes
    }
}

fn prefix_of(position: u64) -> String {
    format!("{SNAPSHOT}{position:016x}/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::RuleRecord;
    use crate::settings::Revision;

    #[test]
    fn only_changed_objects_of_kept_versions_are_stored() {
        let mut catalog = Catalog::default();
        let mut history = SettingsHistory::default();
        for version in 1..=40_u32 {
            let base = catalog.clone();
            if [3, 20].contains(&version) {
                let rule = RuleRecord {
                    clients: "all".into(),
                    user: None,
                    access: "read".into(),
                    topic: version.to_string(),
                };
                catalog.set_rule(version, &rule);
            }
            history.push(Revision {
                version: version.into(),
                ..Revision::default()
            });
            catalog.record_snapshots(&base, &history);
        }
        assert_eq!(Vec::from_iter(catalog.snapshots().into_keys()), [6, 40]);
        let count = |objects: Option<Objects>| objects.map(|objects| objects.rules.len());
        assert_eq!(count(catalog.objects_after(0)), None);
        assert_eq!(count(catalog.objects_before(20)), Some(1));
        assert_eq!(count(catalog.objects_after(20)), Some(2));
        assert_eq!(count(catalog.objects_after(40)), Some(2));
    }
}
