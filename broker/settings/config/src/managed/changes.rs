//! Differences between two versions of the managed settings, without their secrets.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use super::key::{SettingKey, step_to_entry};
use super::secrets::is_mask;
use super::settings::ManagedSettings;
use super::text::format_value;
use crate::broker::PluginSchemas;
use crate::diff::SettingChange;
use crate::schema::tree::MASK;

/// Each value with its masked text.
type Leaves<'j> = BTreeMap<SettingKey, (&'j Json, String)>;

impl ManagedSettings {
    /// Returns the changes from these settings to `next`. `schemas` are those of the old and of the new plugins.
    pub fn changes_to(&self, next: &Self, schemas: [&PluginSchemas; 2]) -> Vec<SettingChange> {
        let old = self.leaves(schemas[0]);
        let new = next.leaves(schemas[1]);
        let mut changes = Vec::new();
        for key in BTreeSet::from_iter(old.keys().chain(new.keys())) {
            let values = [old.get(key), new.get(key)];
            if values[0].map(|leaf| leaf.0) != values[1].map(|leaf| leaf.0) {
                let [old, new] =
                    values.map(|leaf| leaf.map_or("not set", |leaf| &leaf.1).to_owned());
                changes.push(SettingChange {
                    key: key.to_string(),
                    old,
                    new,
                });
            }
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
        let current = newer.leaves(schemas);
        let mut keys = Vec::new();
        for (key, (value, shown)) in self.leaves(schemas) {
            let is_restored = match current.get(&key) {
                Some((newer, _)) => *newer != value,
                None => key.declared() == "plugins[].key_sets[].secret",
            };
            if is_restored && shown.contains(MASK) {
                keys.push(key.to_string());
            }
        }
        keys
    }

    fn leaves(&self, schemas: &PluginSchemas) -> Leaves<'_> {
        let mut leaves = Leaves::new();
        let masked = self.masked(schemas);
        for ((key, value), (_, shown)) in self.objects().into_iter().zip(masked.objects()) {
            collect_leaves(key, value, shown, &mut leaves);
        }
        leaves
    }

    fn order_of_plugins_shared_with(&self, other: &Self) -> String {
        let plugins = SettingKey::plain("plugins");
        let keys = self.objects().into_iter().map(|(key, _)| key);
        let other = other.index();
        let shared = keys.filter(|key| key.is_within(&plugins) && other.get(key).is_some());
        format_value(&shared.map(|key| key.name().to_owned()).collect())
    }
}

fn collect_leaves<'j>(key: SettingKey, value: &'j Json, shown: &Json, leaves: &mut Leaves<'j>) {
    match value {
        Json::Object(table) if !table.is_empty() && !is_mask(shown) => {
            for (name, value) in table {
                collect_leaves(key.child(name), value, &shown[name], leaves);
            }
        }
        Json::Array(entries) if entries.iter().any(Json::is_object) => {
            let list = key.declared();
            for (index, entry) in entries.iter().enumerate() {
                collect_leaves(
                    key.child(step_to_entry(&list, index, entry)),
                    entry,
                    &shown[index],
                    leaves,
                );
            }
        }
        _ => {
            leaves.insert(key, (value, format_value(shown)));
        }
    }
}
