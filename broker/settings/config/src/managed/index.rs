//! Finds many values in the same settings, without searching a list for each of them.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::key::SettingKey;
use super::scope::NAMED_LISTS;

/// Values in the shape of the configuration, with an index of the objects that are entries of lists.
pub struct SettingsIndex<'j> {
    root: &'j Json,
    entries: BTreeMap<SettingKey, &'j Json>,
}

impl<'j> SettingsIndex<'j> {
    pub(super) fn new(root: &'j Json) -> Self {
        let mut entries = BTreeMap::new();
        for list in NAMED_LISTS.map(SettingKey::plain) {
            for entry in list
                .find(root)
                .and_then(Json::as_array)
                .into_iter()
                .flatten()
            {
                if let Some(name) = entry["name"].as_str() {
                    entries.entry(list.child(name)).or_insert(entry);
                }
            }
        }
        SettingsIndex { root, entries }
    }

    /// Returns the value of a key, like [`SettingKey::find`].
    pub fn get(&self, key: &SettingKey) -> Option<&'j Json> {
        match key.named_list() {
            Some(_) => self.entries.get(key).copied(),
            None => key.find(self.root),
        }
    }
}
