//! Keeps a stored secret from following its object to another host.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::confinement::hosts_of;
use super::files::{for_each_text, is_value_in_file};
use super::key::SettingKey;
use super::settings::ManagedSettings;
use crate::broker::PluginSchemas;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::tree::MASK;

impl ManagedSettings {
    /// Like [`masked`](Self::masked), but also masks the names of files and variables that contain values. An edit of the
    /// result shows which secrets the edit leaves as they are.
    #[must_use]
    pub fn without_secrets(&self, schemas: &PluginSchemas) -> Self {
        self.masked(schemas).mapped(|key, object| {
            for_each_text(&key.declared(), object, &mut |declared, text| {
                if is_value_in_file(declared) || declared.ends_with(".from_env") {
                    *text = MASK.into();
                }
            });
        })
    }

    /// Checks the change from `before` to these settings. `kept` returns the result of the same change of the settings
    /// [without secrets](Self::without_secrets).
    ///
    /// # Errors
    /// An object gets a new host, and keeps a secret that the change doesn't set again.
    pub fn check_new_hosts(
        &self,
        before: &Self,
        kept: impl FnOnce() -> Self,
    ) -> Result<(), Diagnostic> {
        let kept = LazyCell::new(kept);
        let kept = LazyCell::new(|| kept.index());
        let before = before.index();
        for (key, object) in self.objects() {
            let hosts = hosts_of(&key, object);
            if hosts.is_empty() {
                continue;
            }
            let known = before.get(&key).map(|object| hosts_of(&key, object));
            let known = known.unwrap_or_default();
            // The first host counts too, because an earlier change may have removed the others.
            let Some(host) = hosts.difference(&known).next() else {
                continue;
            };
            let mut secrets = BTreeSet::new();
            collect_masks(&key, kept.get(&key).unwrap_or(&Json::Null), &mut secrets);
            if !secrets.is_empty() {
                let names = Vec::from_iter(secrets).join(", ");
                let text = format!(
                    "would send its stored secrets to the new host {host}; if that host is right, set them again in the \
                     same change: {names}"
                );
                return Err(Diagnostic::managed(key, text));
            }
        }
        Ok(())
    }
}

fn collect_masks(key: &SettingKey, value: &Json, keys: &mut BTreeSet<String>) {
    match value {
        // The broker only verifies tokens with a key set, and never sends its secret.
        _ if key.declared() == "plugins[].key_sets" => {}
        Json::Object(table) => {
            for (name, value) in table {
                collect_masks(&key.child(name), value, keys);
            }
        }
        Json::Array(entries) => {
            for entry in entries {
                collect_masks(key, entry, keys);
            }
        }
        Json::String(text) if text.ends_with(MASK) => _ = keys.insert(key.to_string()),
        _ => {}
    }
}
