//! Differences between two versions of the managed settings, without their secrets.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use super::key::{SettingKey, step_to_entry};
use super::settings::ManagedSettings;
use super::text::format_value;
use crate::broker::PluginSchemas;
use crate::compare::{Difference, Key, Masked, compare};
use crate::diff::SettingChange;
use crate::schema::tree::MASK;

impl ManagedSettings {
    /// Returns the changes from these settings to `next`. `schemas` are those of the old and of the new plugins.
    pub fn changes_to(&self, next: &Self, schemas: [&PluginSchemas; 2]) -> Vec<SettingChange> {
        let shown = [self.masked(schemas[0]), next.masked(schemas[1])];
        let text = |value: Option<&Json>| value.map_or_else(|| "not set".into(), format_value);
        let mut changes = Vec::new();
        for Difference { key, old, new } in differences([self, next], &shown) {
            changes.push(SettingChange {
                key: key.to_string(),
                old: text(old),
                new: text(new),
            });
        }
        let old = self.order_of_plugins_shared_with(next);
        let new = next.order_of_plugins_shared_with(self);
        if old != new {
            changes.push(SettingChange {
                key: "order of plugins".into(),
                old,
                new,
            });
        }
        changes
    }

    /// Returns the keys of the secrets that these earlier settings would put back in a rollback from `newer`: those that were
    /// replaced since, and those of removed key sets.
    pub fn restored_secrets(&self, newer: &Self, schemas: &PluginSchemas) -> Vec<String> {
        let shown = [newer.masked(schemas), self.masked(schemas)];
        let mut keys = Vec::new();
        for Difference { key, old, new } in differences([newer, self], &shown) {
            let is_restored = old.is_some() || key.declared() == "plugins[].key_sets[].secret";
            if is_restored && new.is_some_and(|value| format_value(value).contains(MASK)) {
                keys.push(key.to_string());
            }
        }
        keys
    }

    fn order_of_plugins_shared_with(&self, other: &Self) -> String {
        let plugins = SettingKey::plain("plugins");
        let keys = self.objects().into_iter().map(|(key, _)| key);
        let other = other.index();
        let shared = keys.filter(|key| key.is_within(&plugins) && other.get(key).is_some());
        format_value(&shared.map(|key| key.name().to_owned()).collect())
    }
}

impl Key for SettingKey {
    fn field(&self, name: &str) -> Self {
        self.child(name)
    }

    fn entry(&self, index: usize, entry: &Json) -> Self {
        self.child(step_to_entry(&self.declared(), index, entry))
    }
}

/// Compares the old with the new settings. `shown` has both with their masks.
fn differences<'j>(
    settings: [&'j ManagedSettings; 2],
    shown: &'j [ManagedSettings; 2],
) -> Vec<Difference<'j, SettingKey>> {
    let old = masked_objects(settings[0], &shown[0]);
    let new = masked_objects(settings[1], &shown[1]);
    let mut found = Vec::new();
    for key in BTreeSet::from_iter(old.keys().chain(new.keys())) {
        let before = old.get(key).copied();
        let after = new.get(key).copied();
        compare(key.clone(), before, after, &mut found);
    }
    found.sort_by(|one, other| one.key.cmp(&other.key));
    found
}

fn masked_objects<'j>(
    settings: &'j ManagedSettings,
    shown: &'j ManagedSettings,
) -> BTreeMap<SettingKey, Masked<'j>> {
    let objects = settings.objects().into_iter().zip(shown.objects());
    objects
        .map(|((key, value), (_, shown))| (key, Masked { value, shown }))
        .collect()
}
