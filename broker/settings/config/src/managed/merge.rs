//! Adds managed settings to the configuration of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use serde_json::Value as Json;

use super::confinement::{check_links, confine};
use super::files::{for_each_file, upload_digest};
use super::index::SettingsIndex;
use super::key::SettingKey;
use super::scope::{NAMED_LISTS, SECTIONS, WHOLE_VALUES};
use super::settings::ManagedSettings;
use crate::broker::PluginSchemas;
use crate::load::{LoadedConfig, parse};
use crate::plugin_path::BUILTIN_PREFIX;
use crate::schema::checker::FileChecks;
use crate::schema::diagnostic::{Diagnostic, InvalidConfig};
use crate::schema::digest::Sha256Digest;
use crate::schema::json;
use crate::schema::raw_config::RawConfig;
use crate::schema::setting::Setting;
use crate::schema::tree::{Node, Origin, PathStep, Value};

/// Object that a node's own configuration defines, and that therefore cannot be managed.
pub struct LocalObject {
    /// Place where the object was written.
    pub origin: Origin,
    /// Value with masked secrets.
    pub value: Json,
}

impl LoadedConfig {
    /// Returns the [local](Self::local) configuration together with `settings`. Where both define an object, the local one
    /// applies. `uploads` is the directory with uploaded files. Reads no files. A failover instance keeps the settings of its
    /// parent instead.
    ///
    /// # Errors
    /// All errors in the managed settings.
    pub fn with_managed(
        &self,
        settings: &ManagedSettings,
        uploads: &Path,
    ) -> Result<Self, InvalidConfig> {
        let local = self.local();
        if settings.is_empty() || self.is_failover {
            return Ok(local.clone());
        }
        let mut raw = RawConfig {
            root: local.values.0.clone(),
            files: local.files.clone(),
            ..RawConfig::default()
        };
        let ignored = local.ignored_keys(settings);
        let mut keys_by_position = BTreeMap::new();
        for (key, object) in settings.objects() {
            if ignored.contains(&key) {
                let reason = if local.config.managed.enabled {
                    "the node's own configuration defines it too; remove one of the two"
                } else {
                    "`managed.enabled` is false"
                };
                raw.warnings.push(Diagnostic::managed(
                    key,
                    format!("the managed value is ignored, because {reason}"),
                ));
                continue;
            }
            let mut object = object.clone();
            raw.errors
                .extend(confine(&key, &mut object, &local.config.managed, uploads));
            let position = insert(
                &mut raw.root,
                &key,
                json::to_node(&object, &Origin::Managed),
            );
            keys_by_position.insert(position, key);
        }
        // Operators know an object as `tenants.acme`, not as `tenants[7]`.
        let rename = |mut problem: Diagnostic| {
            if let Some(end) = problem.key.find(']')
                && let Some(key) = keys_by_position.get(&problem.key[..=end])
            {
                problem.key.replace_range(..=end, &key.to_string());
            }
            problem
        };
        let merged = parse(raw, local.file_values.0.clone(), FileChecks::Skipped);
        let merged =
            merged.map_err(|invalid| InvalidConfig(invalid.0.into_iter().map(rename).collect()))?;
        let added = merged
            .warnings
            .into_iter()
            .filter(|warning| warning.origin == Origin::Managed)
            .map(rename);
        Ok(LoadedConfig {
            warnings: local.warnings.iter().cloned().chain(added).collect(),
            managed: settings.clone(),
            local: Some(Arc::new(local.clone())),
            ..merged
        })
    }

    /// Returns the objects of `settings` that this node doesn't ignore.
    pub fn usable_part_of(&self, settings: &ManagedSettings) -> ManagedSettings {
        let ignored = self.ignored_keys(settings);
        if ignored.is_empty() {
            return settings.clone();
        }
        settings.filtered(|key| !ignored.contains(key))
    }

    /// Removes the shadow plugins and test cases that need a lost upload from `config`; `managed` keeps them. Returns `false`
    /// if anything else needs the file, in which case the configuration must not be used.
    #[must_use]
    pub fn skip_lost_upload(&mut self, lost: Sha256Digest) -> bool {
        let in_use = self.usable_part_of(&self.managed);
        for (key, object) in in_use.objects() {
            let declared = key.declared();
            let mut uses = Vec::new();
            for_each_file(&declared, &mut object.clone(), |file_key, path| {
                if upload_digest(path) == Some(lost) {
                    uses.push(file_key.to_owned());
                }
            });
            if uses.is_empty() {
                continue;
            }
            let name = object["name"].as_str().unwrap_or_default();
            let plugins = &mut self.config.plugins;
            // Any other file may have been replaced with a version that never passed the cases.
            let code = object["path"].as_str().unwrap_or_default();
            let has_fixed_code = code.starts_with(BUILTIN_PREFIX) || upload_digest(code).is_some();
            let index = plugins.iter().position(|plugin| plugin.name == name);
            match index {
                _ if declared != "plugins[]" => return false,
                // A shadow is already gone if it has lost another file too.
                None => {}
                Some(index) if plugins[index].shadows.is_some() => {
                    plugins.remove(index);
                }
                Some(index) if has_fixed_code && uses == ["plugins[].cases"] => {
                    plugins[index].cases = None
                }
                Some(_) => return false,
            }
        }
        true
    }

    /// Returns the keys of the objects of `settings` that this node's own configuration overrides or disables.
    pub fn ignored_keys(&self, settings: &ManagedSettings) -> BTreeSet<SettingKey> {
        let local = self.local_objects(&PluginSchemas::new());
        let keys = settings.objects().into_iter().map(|(key, _)| key);
        keys.filter(|key| !self.config.managed.enabled || local.contains_key(key))
            .collect()
    }

    /// Checks that this node allows the change from `stored` to `next`.
    ///
    /// # Errors
    /// Managed settings are turned off, or the change sets an object of the local configuration.
    pub fn check_ownership(
        &self,
        stored: &ManagedSettings,
        next: &ManagedSettings,
    ) -> Result<(), Diagnostic> {
        if !self.config.managed.enabled {
            return Err(Diagnostic::managed(
                "managed.enabled",
                "is false in the node's configuration; edit its file instead",
            ));
        }
        let stored = stored.index();
        let next = next.index();
        for (key, LocalObject { origin, .. }) in self.local_objects(&PluginSchemas::new()) {
            if next
                .get(&key)
                .is_some_and(|value| Some(value) != stored.get(&key))
            {
                return Err(Diagnostic::managed(
                    key,
                    format!("is read-only, because {origin} defines it; change or remove it there"),
                ));
            }
        }
        Ok(())
    }

    /// Checks that the objects that change from `stored` to `next` reach no files outside `managed.directories` through
    /// symbolic links. A start doesn't check this, so that accepted settings keep working.
    ///
    /// # Errors
    /// Names the first such link.
    pub fn check_links(
        &self,
        stored: &ManagedSettings,
        next: &ManagedSettings,
    ) -> Result<(), Diagnostic> {
        if self.config.managed.directories.is_empty() {
            return Ok(());
        }
        let stored = stored.index();
        for (key, object) in next.objects() {
            if stored.get(&key) != Some(object) {
                check_links(&key, object, &self.config.managed)?;
            }
        }
        Ok(())
    }

    /// Returns the objects of the local configuration, in those parts of it that can be managed.
    pub fn local_objects(&self, schemas: &PluginSchemas) -> BTreeMap<SettingKey, LocalObject> {
        let local = self.local();
        let shown = local
            .config
            .masked_by(schemas)
            .value()
            .as_ref()
            .map(json::from_value)
            .unwrap_or_default();
        let index = SettingsIndex::new(&shown);
        let mut objects = BTreeMap::new();
        for (path, origin) in local
            .origins
            .iter()
            .filter(|(_, origin)| **origin != Origin::Default)
        {
            let Some(key) = object_at(path, &shown) else {
                continue;
            };
            // `shown` lacks values that equal their default, which are no secrets.
            let written = || Some(json::from_value(&local.values.0.get_path(path)?.value));
            let value = index
                .get(&key)
                .cloned()
                .or_else(written)
                .unwrap_or_default();
            objects.insert(
                key,
                LocalObject {
                    origin: origin.clone(),
                    value,
                },
            );
        }
        objects
    }
}

/// Returns the key of the object at a position such as `tenants[7]`, or `None` if the value there is no object.
fn object_at(position: &str, config: &Json) -> Option<SettingKey> {
    if let Some((list, index)) = position.split_once('[') {
        let list = NAMED_LISTS
            .contains(&list)
            .then(|| SettingKey::plain(list))?;
        let index: usize = index.strip_suffix(']')?.parse().ok()?;
        return Some(list.child(list.find(config)?[index]["name"].as_str()?));
    }
    let is_in_section = position
        .rsplit_once('.')
        .is_some_and(|(section, _)| SECTIONS.contains(&section));
    (is_in_section || WHOLE_VALUES.contains(&position)).then(|| SettingKey::plain(position))
}

/// Inserts an object into a valid configuration, and returns its position.
fn insert(root: &mut Node, key: &SettingKey, object: Node) -> String {
    let declared = key.declared();
    let Some(list) = declared
        .strip_suffix("[]")
        .filter(|list| NAMED_LISTS.contains(list))
    else {
        let steps = declared
            .splitn(2, '.')
            .map(|step| PathStep::Key(step.into()));
        let inserted = root.insert(&Vec::from_iter(steps), object);
        debug_assert!(
            inserted.is_ok(),
            "the sections of a valid configuration are tables"
        );
        return declared;
    };
    // An empty environment variable is a valid list too.
    let mut entries = match root.remove(list) {
        Some(Node {
            value: Value::List(entries),
            ..
        }) => entries,
        _ => Vec::new(),
    };
    let position = format!("{list}[{}]", entries.len());
    entries.push(object);
    root.set(
        list,
        Node {
            value: Value::List(entries),
            origin: Origin::Managed,
        },
    );
    position
}
