//! Differences between two configurations.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value as Json;

use crate::compare::{Difference, Key, Masked, compare};
use crate::flat::format_value;
use crate::restart::needs_restart;
use crate::schema::json;
use crate::schema::setting::Setting;
use crate::schema::tree::{Origin, Secret, Value};
use crate::{Config, PluginSchemas, reference};

/// Differences between two configurations.
///
/// File paths are compared, but not the contents of the files: a reload always reads certificates,
/// password files and ACL files again.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigDiff {
    /// Changes that take effect on reload.
    pub live: Vec<SettingChange>,
    /// Changes that require a restart.
    pub restart: Vec<SettingChange>,
}

/// Change to the value of a configuration key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingChange {
    /// Key, as `limits.connections`.
    pub key: String,
    /// Previous value, formatted as in TOML.
    pub old: String,
    /// New value, formatted as in TOML.
    pub new: String,
}

impl fmt::Display for SettingChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {} -> {}", self.key, self.old, self.new)
    }
}

impl Config {
    /// Compares two configurations.
    pub fn diff(old: &Config, new: &Config) -> ConfigDiff {
        Config::diff_by(old, new, [&PluginSchemas::new(); 2])
    }

    /// Like [`diff`](Self::diff), but shows the settings of plugins that their old and new schemas mark as public.
    pub fn diff_by(old: &Config, new: &Config, schemas: [&PluginSchemas; 2]) -> ConfigDiff {
        let (live, restart) = changed_keys(old, new, schemas)
            .into_iter()
            .partition(|c| !needs_restart(&c.key));
        ConfigDiff { live, restart }
    }
}

impl ConfigDiff {
    /// Whether the configurations are equal.
    pub fn is_empty(&self) -> bool {
        self.live.is_empty() && self.restart.is_empty()
    }
}

fn changed_keys(old: &Config, new: &Config, schemas: [&PluginSchemas; 2]) -> Vec<SettingChange> {
    let rows = reference::rows().into_iter();
    let defaults: BTreeMap<_, _> = rows.map(|row| (row.key, row.default)).collect();
    // Changes are detected in the original values, but displayed with masked secrets.
    let tree = |config: &Config| config.value().unwrap_or(Value::Table(Vec::new()));
    let values = [old, new].map(|config| json::from_value_with(&tree(config), Secret::reveal));
    let shown = [old.masked_by(schemas[0]), new.masked_by(schemas[1])];
    let shown = shown.map(|config| json::from_value(&tree(&config)));
    let [old, new] = [0, 1].map(|side| Masked {
        value: &values[side],
        shown: &shown[side],
    });
    let mut found = Vec::new();
    compare(String::new(), Some(old), Some(new), &mut found);
    found.sort_by(|one, other| one.key.cmp(&other.key));
    let text = |value: Option<&Json>, key: &String| {
        match (value.filter(|value| !value.is_null()), defaults.get(key)) {
            (Some(value), _) => format_value(&json::to_node(value, &Origin::Default).value),
            (None, Some(default)) => default.clone(),
            // The key belongs to a list entry that exists in only one of the configurations.
            (None, None) => "not set".into(),
        }
    };
    let mut changes = Vec::new();
    for Difference { key, old, new } in found {
        changes.push(SettingChange {
            old: text(old, &key),
            new: text(new, &key),
            key,
        });
    }
    changes
}

/// Key in the syntax of the file, such as `listeners[0].address`.
impl Key for String {
    fn field(&self, name: &str) -> Self {
        let dot = if self.is_empty() { "" } else { "." };
        format!("{self}{dot}{name}")
    }

    fn entry(&self, index: usize, _: &Json) -> Self {
        format!("{self}[{index}]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::from_toml;
    use crate::{ByteSize, LogLevel, WorkerCount};

    #[test]
    fn equal_configurations_have_no_diff() {
        assert!(Config::diff(&Config::default(), &Config::default()).is_empty());
    }

    #[test]
    fn changes_have_both_values() {
        let old = Config::default();
        let mut new = Config {
            workers: WorkerCount::Fixed(2),
            ..Config::default()
        };
        new.limits.packet_size = ByteSize::mib(2);
        new.logging.level = LogLevel::Debug;
        new.access.acl_file = Some("rules".into());
        let changes = Config::diff(&old, &new);
        let describe = |all: &[SettingChange]| -> Vec<String> {
            all.iter()
                .map(|c| format!("{}: {} -> {}", c.key, c.old, c.new))
                .collect()
        };
        assert_eq!(
            describe(&changes.live),
            [
                "access.acl_file: \"\" -> \"rules\"",
                "limits.packet_size: \"1 MiB\" -> \"2 MiB\"",
                "logging.level: \"info\" -> \"debug\"",
            ]
        );
        assert_eq!(describe(&changes.restart), ["workers: \"auto\" -> 2"]);
    }

    #[test]
    fn only_the_removed_entry_of_a_list_is_named() {
        let load = |text: &str| from_toml(text).expect("valid configuration").config;
        let old = load("tenants = [{ name = 'a' }, { name = 'b' }, { name = 'c' }]");
        let new = load("tenants = [{ name = 'a' }, { name = 'c' }]");
        let changes = Config::diff(&old, &new).live;
        let texts = Vec::from_iter(changes.iter().map(ToString::to_string));
        assert_eq!(texts, ["tenants[1].name: \"b\" -> not set"]);
    }

    #[test]
    fn changed_secrets_are_masked() {
        let load = |text: &str| from_toml(text).expect("valid configuration").config;
        let listener = "[[listeners]]\naddress = \"127.0.0.1:1\"\n";
        let webhook = "[[webhooks]]\nname = \"app\"\ntopics = [\"#\"]\n";
        let text = |secret: &str, more: &str| {
            format!(
                "admin.token = \"0123456789abcdef{secret}\"\ncluster.copies = 1\n{listener}{more}\
                 {webhook}url = \"http://a/{secret}\"\nheaders = {{ X = \"{secret}\" }}\n"
            )
        };
        let more = "[[listeners]]\naddress = \"127.0.0.1:2\"\n";
        let (old, new) = (load(&text("one", "")), load(&text("two", more)));
        let changes = Config::diff(&old, &new);
        let keys: Vec<_> = changes.live.iter().map(|change| &*change.key).collect();
        let expected = [
            "admin.token",
            "listeners[1].address",
            "webhooks[0].headers.X",
            "webhooks[0].url",
        ];
        assert_eq!(keys, expected);
        let added = &changes.live[1];
        let values = (added.old.as_str(), added.new.as_str());
        assert_eq!(values, ("not set", "\"127.0.0.1:2\""));
        let shown = format!("{changes:?}");
        assert!(!shown.contains("one") && !shown.contains("two"), "{shown}");
        // The added listener has only default values.
        let (old, new) = (load(listener), load(&format!("{listener}[[listeners]]\n")));
        assert_eq!(Config::diff(&old, &new).live[0].key, "listeners[1]");
    }
}
