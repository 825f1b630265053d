//! Values of the managed settings, and their edits.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use dunlin_auth::describe_invisible;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::index::SettingsIndex;
use super::key::SettingKey;
use super::scope::{NAMED_LISTS, SECTIONS, WHOLE_VALUES};
use crate::restart::needs_restart;
use crate::schema::collection::check_entry_count;
use crate::schema::diagnostic::Diagnostic;

/// Maximum nesting of tables and lists. The JSON parser, which must read the settings again, stops at 128.
const MAX_DEPTH: usize = 64;

/// Managed settings with their secrets, in the shape of the configuration file. Clones are cheap.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "Json", into = "Json")]
pub struct ManagedSettings(Arc<Json>);

impl ManagedSettings {
    /// Maximum size of the settings as JSON.
    pub const MAX_BYTES: usize = 256 * 1024;
    /// Maximum size of a file for `dunlin config apply`, which can also have 10,000 access rules of 1.4 kB each.
    pub const MAX_FILE_BYTES: usize = 16 << 20;
    /// Number of values that fit into [`MAX_BYTES`](Self::MAX_BYTES), each as short as `1,`.
    pub const MAX_VALUES: usize = Self::MAX_BYTES / 2;
    /// Number of tables with keys that fit into [`MAX_BYTES`](Self::MAX_BYTES), each as short as `{"":}`.
    pub const MAX_TABLES: usize = Self::MAX_BYTES / 5;

    /// Returns whether nothing is managed.
    pub fn is_empty(&self) -> bool {
        self.0.as_object().is_none_or(serde_json::Map::is_empty)
    }

    /// Returns the value of a key.
    pub fn get(&self, key: &SettingKey) -> Option<&Json> {
        key.find(&self.0)
    }

    /// Returns an index, in which many objects are faster to find than with [`get`](Self::get).
    pub fn index(&self) -> SettingsIndex<'_> {
        SettingsIndex::new(&self.0)
    }

    /// Returns all values.
    pub fn values(&self) -> &Json {
        &self.0
    }

    /// Returns each object with its key. Entries of a list keep their order.
    pub fn objects(&self) -> Vec<(SettingKey, &Json)> {
        objects_in(&self.0).expect("the shape was checked when the settings were created")
    }

    /// Returns the settings with other values for some keys. `None` removes a value.
    ///
    /// # Errors
    /// A key cannot be managed, the value to remove doesn't exist, or the settings become too large.
    pub fn edited(
        &self,
        edits: impl IntoIterator<Item = (SettingKey, Option<Json>)>,
    ) -> Result<Self, Diagnostic> {
        let mut values = self.values().clone();
        let mut unmeasured_bytes = 0;
        for (key, value) in edits {
            if let Some(value) = value {
                unmeasured_bytes += key.to_string().len() + size(&value);
                key.set(&mut values, value)?;
            } else if !key.remove(&mut values) {
                return Err(Diagnostic::managed(
                    key,
                    "has no managed value; `dunlin config get` shows the settings and their owners",
                ));
            }
            // Short edits can add much: a key creates tables, and many edits can copy the same object. Later edits may
            // still replace large objects, so the old and the new settings must fit together.
            if unmeasured_bytes > Self::MAX_BYTES / 8 {
                unmeasured_bytes = 0;
                if size(&values) > 2 * Self::MAX_BYTES {
                    return Err(too_large());
                }
            }
        }
        values.try_into()
    }

    /// Returns the settings with only those objects for which `keep` is true.
    #[must_use]
    pub fn filtered(&self, keep: impl Fn(&SettingKey) -> bool) -> Self {
        let kept = self.objects().into_iter().filter(|(key, _)| keep(key));
        Self::from_objects(kept.map(|(key, value)| (key, value.clone())))
    }

    /// Returns the settings with only the objects at or below a key, such as `admin.tokens`.
    #[must_use]
    pub fn within(&self, key: &str) -> Self {
        let around = SettingKey::plain(key);
        self.filtered(|key| key.is_within(&around))
    }

    /// Returns the settings with each object changed by `change`, which must not rename it.
    #[must_use]
    pub(super) fn mapped(&self, mut change: impl FnMut(&SettingKey, &mut Json)) -> Self {
        let mut objects = Vec::new();
        for (key, value) in self.objects() {
            let mut value = value.clone();
            change(&key, &mut value);
            objects.push((key, value));
        }
        Self::from_objects(objects)
    }

    pub(super) fn from_objects(objects: impl IntoIterator<Item = (SettingKey, Json)>) -> Self {
        let mut values = json!({});
        for (key, value) in objects {
            key.add(&mut values, value)
                .expect("no object contains another one");
        }
        ManagedSettings(Arc::new(values))
    }
}

impl TryFrom<Json> for ManagedSettings {
    type Error = Diagnostic;

    /// Checks that the values consist of objects that can be managed. Doesn't check the keys of these objects.
    fn try_from(values: Json) -> Result<Self, Diagnostic> {
        if depth(&values) > MAX_DEPTH || size(&values) > Self::MAX_BYTES {
            return Err(too_large());
        }
        let objects = objects_in(&values)?.into_iter();
        Ok(Self::from_objects(
            objects.map(|(key, value)| (key, value.clone())),
        ))
    }
}

impl From<ManagedSettings> for Json {
    fn from(settings: ManagedSettings) -> Json {
        Arc::unwrap_or_clone(settings.0)
    }
}

impl Default for ManagedSettings {
    fn default() -> Self {
        Self::from_objects([])
    }
}

impl fmt::Debug for ManagedSettings {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("ManagedSettings(..)")
    }
}

/// Returns the error for settings that exceed their limits.
pub(super) fn too_large() -> Diagnostic {
    let text = format!(
        "managed settings are limited to {} KiB and {MAX_DEPTH} levels; move large objects into the configuration file",
        ManagedSettings::MAX_BYTES / 1024
    );
    Diagnostic::managed("", text)
}

fn size(value: &Json) -> usize {
    value.to_string().len()
}

fn objects_in(values: &Json) -> Result<Vec<(SettingKey, &Json)>, Diagnostic> {
    let mut objects = Vec::new();
    collect_objects(SettingKey::default(), values, &mut objects)?;
    Ok(objects)
}

fn collect_objects<'j>(
    key: SettingKey,
    value: &'j Json,
    objects: &mut Vec<(SettingKey, &'j Json)>,
) -> Result<(), Diagnostic> {
    let path = key.to_string();
    let refuse = |text: &str| Diagnostic::managed(&path, text);
    let section = path.split('.').next().unwrap_or_default();
    if NAMED_LISTS.contains(&&*path) {
        let entries = value.as_array().ok_or_else(|| {
            refuse(&format!(
                "needs a list of tables; in TOML, write [[{path}]]"
            ))
        })?;
        check_entry_count(entries.len()).map_err(|text| refuse(&text))?;
        let mut names = BTreeSet::new();
        for entry in entries {
            let name = entry["name"].as_str().filter(|name| !name.is_empty());
            let name = name.ok_or_else(|| refuse("each entry must be a table with a `name`"))?;
            if !names.insert(name) {
                return Err(refuse(&format!(
                    "has two entries named {name:?}; rename or remove one"
                )));
            }
            objects.push((key.child(name), entry));
        }
    } else if matches!(&*path, "" | "admin") || SECTIONS.contains(&&*path) {
        let table = value
            .as_object()
            .ok_or_else(|| refuse("needs a table of keys"))?;
        check_entry_count(table.len()).map_err(|text| refuse(&text))?;
        for (name, value) in table.iter().filter(|(_, value)| !value.is_null()) {
            collect_objects(key.child(name), value, objects)?;
        }
    } else if needs_restart(&path) {
        return Err(refuse(
            "needs a restart, so it cannot be managed; set it in the configuration file of each node",
        ));
    } else if WHOLE_VALUES.contains(&&*path) || SECTIONS.contains(&section) {
        objects.push((key, value));
    } else if matches!(section, "acl" | "queues" | "streams") {
        return Err(refuse(&format!(
            "is managed with `dunlin {section}`, or in a file for `dunlin config apply`"
        )));
    } else if let Some(hint) = describe_invisible(key.name()) {
        return Err(refuse(&format!("unknown key; {hint}")));
    } else {
        let all = [&NAMED_LISTS[..], &SECTIONS, &WHOLE_VALUES]
            .concat()
            .join(", ");
        return Err(refuse(&format!(
            "cannot be managed; use the configuration file, or one of {all}; a file for `dunlin config apply` can also have queues, streams and acl"
        )));
    }
    Ok(())
}

fn depth(value: &Json) -> usize {
    let entries = value.as_array().into_iter().flatten();
    let values = value
        .as_object()
        .into_iter()
        .flat_map(|table| table.values());
    1 + entries.chain(values).map(depth).max().unwrap_or(0)
}
