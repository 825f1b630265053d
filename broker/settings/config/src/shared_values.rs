//! Settings that should be the same in the files of all nodes of a cluster.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value as Json;

use crate::broker::Config;
use crate::managed::files::is_value_in_file;
use crate::managed::scope::{NAMED_LISTS, WHOLE_VALUES};
use crate::managed::{SettingKey, for_each_file};
use crate::schema::json;
use crate::schema::setting::Setting;
use crate::schema::text_file::read_text;
use crate::schema::tree::Secret;

/// Keys that are compared in addition to [`NAMED_LISTS`] and [`WHOLE_VALUES`].
const SHARED: [&str; 9] = [
    "access.allow_anonymous",
    "admin.token",
    "bans",
    "limits",
    "managed",
    "presence",
    "queues",
    "sessions",
    "streams",
];
/// Keys that depend on a node's hardware.
const PER_MACHINE: [&str; 3] = ["limits.disk", "limits.disk_reserve", "limits.memory"];
/// Maximum number of entries of a list that are compared one by one. A longer list is one value.
const MAX_SEPARATE_ENTRIES: usize = 64;

impl Config {
    /// Returns the values that clients or operators would notice if they differed between nodes, by key. The texts contain
    /// secrets, and are only meant to be hashed.
    pub fn shared_values(&self) -> BTreeMap<String, String> {
        let mut config = self
            .value()
            .map(|value| json::from_value_with(&value, Secret::reveal))
            .unwrap_or_default();
        for list in ["admin", "bridges", "connectors", "plugins", "webhooks"] {
            for_each_file(list, &mut config[list], replace_path);
        }
        let per_node = self
            .cluster
            .per_node_keys
            .iter()
            .map(String::as_str)
            .chain(PER_MACHINE);
        let per_node: Vec<SettingKey> = per_node.flat_map(str::parse).collect();
        let mut values = BTreeMap::new();
        for key in NAMED_LISTS
            .into_iter()
            .chain(WHOLE_VALUES)
            .chain(SHARED)
            .map(SettingKey::plain)
        {
            let mut parts = key
                .find(&config)
                .map(|value| parts_of(&key, value))
                .unwrap_or_default();
            parts.retain(|key, _| !per_node.iter().any(|ignored| key.is_within(ignored)));
            if parts.len() > MAX_SEPARATE_ENTRIES {
                values.insert(key.to_string(), parts.into_values().collect());
            } else {
                values.extend(
                    parts
                        .into_iter()
                        .map(|(key, value)| (key.to_string(), value)),
                );
            }
        }
        values
    }
}

/// Replaces a path, which may differ between nodes, with the secret in its file or with nothing.
fn replace_path(key: &str, path: &mut String) {
    let content = is_value_in_file(key).then(|| read_text(Path::new(path)));
    *path = content
        .and_then(Result::ok)
        .unwrap_or_default()
        .trim_end()
        .to_owned();
}

fn parts_of(key: &SettingKey, value: &Json) -> BTreeMap<SettingKey, String> {
    let part = |name: &str, value: &Json| (key.child(name), value.to_string());
    let parts = match value {
        Json::Null => Some(BTreeMap::new()),
        Json::Object(table) => Some(
            table
                .iter()
                .map(|(name, value)| part(name, value))
                .collect(),
        ),
        Json::Array(entries) => entries
            .iter()
            .map(|entry| Some(part(entry["name"].as_str()?, entry)))
            .collect(),
        _ => None,
    };
    parts.unwrap_or_else(|| [(key.clone(), value.to_string())].into())
}

#[cfg(test)]
mod tests {
    use crate::load::from_toml;

    #[test]
    fn only_settings_that_affect_clients_or_access_are_compared() {
        let values = |text: &str| from_toml(text).expect("valid").config.shared_values();
        let plugin = |path: &str, secret: &str| {
            values(&format!(
                "plugins = [{{ name = 'p', path = '{path}', config.key = '{secret}' }}]"
            ))
        };
        assert_eq!(plugin("/a.wasm", "one"), plugin("/b.wasm", "one"));
        assert_ne!(
            plugin("/a.wasm", "one")["plugins.p"],
            plugin("/a.wasm", "two")["plugins.p"]
        );
        assert_ne!(
            values("admin.token = '0123456789abcdef'"),
            values("admin.token = '0123456789abcdeg'")
        );
        assert_eq!(
            values("limits.packet_size = '2 KiB'"),
            values("limits.packet_size = 2048")
        );
        assert!(values("workers = 1\nlimits.memory = '1 GiB'\npresence.enabled = true\ncluster.per_node_keys = ['presence']").is_empty());
    }
}
