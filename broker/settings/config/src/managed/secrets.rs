//! Hides the secrets in managed settings, and puts them back into settings that were edited without them.

use serde_json::Value as Json;

use super::index::SettingsIndex;
use super::key::{SettingKey, step_to_entry};
use super::settings::ManagedSettings;
use crate::broker::{Config, PluginSchemas};
use crate::compare::is_mask;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::json;
use crate::schema::setting::{Reader, Setting};
use crate::schema::tree::{MASK, Origin};

impl ManagedSettings {
    /// Returns the settings as they were written, but with the masks of [`Config::masked_by`].
    #[must_use]
    pub fn masked(&self, schemas: &PluginSchemas) -> Self {
        let mut reader = Reader::default();
        let config = Config::read(&json::to_node(self.values(), &Origin::Managed), &mut reader);
        // A key that this release doesn't know may be a secret, so any error hides everything.
        let shown = config
            .filter(|_| reader.errors.is_empty())
            .and_then(|config| config.masked_by(schemas).value());
        let shown = shown.as_ref().map(json::from_value);
        let shown = shown.as_ref().map(SettingsIndex::new);
        self.mapped(|key, object| match &shown {
            Some(shown) => copy_masks(object, shown.get(key).unwrap_or(&Json::Null)),
            None => mask_all(object),
        })
    }

    /// Replaces each mask with the value of the same key in `stored`.
    ///
    /// # Errors
    /// `stored` has no secret for a mask.
    pub fn unmasked(&self, stored: &Self) -> Result<Self, Diagnostic> {
        if !contains_mask(self.values()) {
            return Ok(self.clone());
        }
        let shown = stored.masked(&PluginSchemas::new());
        let earlier = [stored.index(), shown.index()];
        let mut error = None;
        let restored = self.mapped(|key, object| {
            let [stored, shown] = earlier
                .each_ref()
                .map(|settings| settings.get(key).unwrap_or(&Json::Null));
            if let Err(unknown) = unmask(key, object, stored, shown) {
                error.get_or_insert(unknown);
            }
        });
        // Secrets can be longer than their masks, so the size is checked again.
        error.map_or_else(|| Json::from(restored).try_into(), Err)
    }
}

fn contains_mask(value: &Json) -> bool {
    match value {
        Json::Object(table) => table.values().any(contains_mask),
        Json::Array(entries) => entries.iter().any(contains_mask),
        _ => is_mask(value),
    }
}

fn copy_masks(value: &mut Json, shown: &Json) {
    match value {
        // The table with the digest of a token is hidden as a whole.
        _ if is_mask(shown) => value.clone_from(shown),
        Json::Object(table) => table
            .iter_mut()
            .for_each(|(key, value)| copy_masks(value, &shown[key])),
        Json::Array(entries) => entries
            .iter_mut()
            .enumerate()
            .for_each(|(index, entry)| copy_masks(entry, &shown[index])),
        _ => {}
    }
}

fn mask_all(value: &mut Json) {
    match value {
        Json::Object(table) => table.values_mut().for_each(mask_all),
        Json::Array(entries) => entries.iter_mut().for_each(mask_all),
        _ => *value = MASK.into(),
    }
}

fn unmask(
    key: &SettingKey,
    value: &mut Json,
    stored: &Json,
    shown: &Json,
) -> Result<(), Diagnostic> {
    match value {
        Json::Object(table) => {
            for (name, value) in table {
                unmask(&key.child(name), value, &stored[name], &shown[name])?;
            }
        }
        Json::Array(entries) => {
            let earlier = stored.as_array().map_or(&[][..], Vec::as_slice);
            let has_same_length = earlier.len() == entries.len();
            let list = key.declared();
            for (index, entry) in entries.iter_mut().enumerate() {
                if !contains_mask(entry) {
                    continue;
                }
                let at = find_earlier(entry, earlier, has_same_length.then_some(index))
                    .unwrap_or(earlier.len());
                unmask(
                    &key.child(step_to_entry(&list, index, entry)),
                    entry,
                    &stored[at],
                    &shown[at],
                )?;
            }
        }
        _ if !is_mask(value) || value == stored => {}
        _ if value == shown => value.clone_from(stored),
        _ => {
            return Err(Diagnostic::managed(
                key,
                format!("no stored secret matches {MASK:?} here; write the complete value"),
            ));
        }
    }
    Ok(())
}

/// Returns the index of the stored entry whose secrets an edited `entry` of a list may keep. `unmoved` is its own index,
/// unless the list has another length.
fn find_earlier(entry: &Json, earlier: &[Json], unmoved: Option<usize>) -> Option<usize> {
    let has_name = entry["name"].is_string() && !is_mask(&entry["name"]);
    let is_same = |index: &usize| {
        let other = &earlier[*index];
        if has_name {
            entry["name"] == other["name"]
        } else {
            differs_only_in_masks(entry, other)
        }
    };
    unmoved.filter(is_same).or_else(|| {
        let mut same = (0..earlier.len()).filter(is_same);
        same.next().filter(|_| same.next().is_none())
    })
}

fn differs_only_in_masks(value: &Json, stored: &Json) -> bool {
    match value {
        Json::Object(table) => table
            .iter()
            .all(|(key, value)| differs_only_in_masks(value, &stored[key])),
        Json::Array(entries) => entries
            .iter()
            .enumerate()
            .all(|(index, entry)| differs_only_in_masks(entry, &stored[index])),
        _ => is_mask(value) || value == stored,
    }
}
