//! Effective settings of a running broker: values, origins and pending changes.

use std::path::Path;

use crate::flat::{FlatConfig, flatten, format_value};
use crate::restart::needs_restart;
use crate::schema::tree::Origin;
use crate::{Config, LoadedConfig, PluginSchemas, reference};

/// Configurations of a running broker: at startup, and after the last reload.
#[derive(Clone, Debug)]
pub struct RunningConfig {
    /// Configuration at startup. Keys that require a restart still have these values.
    pub at_start: LoadedConfig,
    /// Configuration after the last successful reload.
    pub current: LoadedConfig,
}

/// Effective value of a configuration key, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveSetting {
    /// Key, as `listeners[0].address`.
    pub key: String,
    /// Current value, formatted as in TOML. Secrets are masked.
    pub value: String,
    /// Place where the current value was written.
    pub origin: Origin,
    /// Description from the configuration reference.
    pub meaning: String,
    /// Value after the next reload or restart, if it differs from the current one.
    pub pending: Option<String>,
    /// Whether the broker must be restarted to change this key.
    pub needs_restart: bool,
}

/// Returns the effective settings for all configuration keys. Keys of list entries are included
/// only if their value differs from the default. `next` is the configuration that a reload or
/// restart would load.
pub fn effective_settings(
    in_force: &RunningConfig,
    next: Option<&Config>,
    schemas: &PluginSchemas,
) -> Vec<EffectiveSetting> {
    let RunningConfig {
        at_start: started,
        current,
    } = in_force;
    // A running plugin's schema says nothing about the secrets of another plugin that takes its name.
    let mut schemas = schemas.clone();
    schemas.retain(|name, _| {
        next.is_none_or(|next| plugin_path(next, name) == plugin_path(&current.config, name))
    });
    let masked = |config: &Config| flatten(&config.masked_by(&schemas));
    let (before, now) = (masked(&started.config), masked(&current.config));
    let next = next.map_or_else(|| now.clone(), masked);
    let mut settings = Vec::new();
    for row in reference::rows() {
        let (first, loaded) = if needs_restart(&row.key) {
            (&before, started)
        } else {
            (&now, current)
        };
        let mut keys = vec![row.key.clone()];
        if row.key.contains("[]") {
            let written = first.keys().chain(next.keys());
            keys = written
                .filter(|key| is_described_by(key, &row.key))
                .cloned()
                .collect();
            keys.sort();
            keys.dedup();
        }
        for key in keys {
            let value = |of: &FlatConfig| {
                of.get(&key)
                    .map_or_else(|| row.default.clone(), format_value)
            };
            let (value, next) = (value(first), value(&next));
            settings.push(EffectiveSetting {
                origin: origin_of(loaded, &key, &row.key),
                meaning: row.meaning.clone(),
                pending: Some(next).filter(|next| *next != value),
                needs_restart: needs_restart(&row.key),
                key,
                value,
            });
        }
    }
    settings
}

fn plugin_path<'c>(config: &'c Config, name: &str) -> Option<&'c Path> {
    let plugins = config
        .plugins
        .iter()
        .map(|plugin| (&plugin.name, &*plugin.path));
    let connectors = config
        .remote_systems
        .connectors
        .iter()
        .map(|connector| (&connector.name, &*connector.path));
    plugins
        .chain(connectors)
        .find_map(|(other, path)| (other == name).then_some(path))
}

/// Returns whether a row of the reference describes this key, or a table with arbitrary keys around it.
fn is_described_by(key: &str, row: &str) -> bool {
    without_indices(key)
        .strip_prefix(row)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn origin_of(loaded: &LoadedConfig, key: &str, row: &str) -> Origin {
    // A table with arbitrary keys has one origin for all of them.
    let declared = Vec::from_iter(key.split('.').take(row.split('.').count())).join(".");
    loaded
        .origins
        .get(&declared)
        .cloned()
        .unwrap_or(Origin::Default)
}

/// Converts a key to the form used in the configuration reference: `listeners[0].address` becomes
/// `listeners[].address`.
fn without_indices(key: &str) -> String {
    let mut plain = String::new();
    for part in key.split_inclusive('[') {
        plain.push_str(part.trim_start_matches(|c: char| c.is_ascii_digit()));
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::from_toml;

    fn find<'s>(settings: &'s [EffectiveSetting], key: &str) -> &'s EffectiveSetting {
        let mut settings = settings.iter();
        let found = settings.find(|setting| setting.key == key);
        found.unwrap_or_else(|| panic!("no {key}"))
    }

    #[test]
    fn settings_have_current_and_pending_values() {
        let load = |text: &str| from_toml(text).expect("valid configuration");
        let current = load(
            "limits.connections = 10\nadmin.token = \"0123456789abcdef\"\n\
             [[listeners]]\naddress = \"127.0.0.1:1883\"\n",
        );
        let in_force = RunningConfig {
            at_start: load("workers = 1"),
            current,
        };
        let next = load("workers = 2\nlimits.connections = 20");
        let settings = effective_settings(&in_force, Some(&next.config), &PluginSchemas::new());
        let connections = find(&settings, "limits.connections");
        assert_eq!(connections.value, "10");
        assert_eq!(connections.origin.to_string(), "dunlin.toml:1");
        assert_eq!(connections.pending.as_deref(), Some("20"));
        assert!(!connections.needs_restart);
        let workers = find(&settings, "workers");
        assert_eq!(
            (workers.value.as_str(), workers.pending.as_deref()),
            ("1", Some("2"))
        );
        assert!(workers.needs_restart);
        assert_eq!(
            find(&settings, "listeners[0].address").value,
            "\"127.0.0.1:1883\""
        );
        let level = find(&settings, "logging.level");
        assert_eq!(
            (level.value.as_str(), &level.origin),
            ("\"info\"", &Origin::Default)
        );
        assert!(
            settings
                .iter()
                .all(|setting| !setting.value.contains("0123456789"))
        );
    }
}
