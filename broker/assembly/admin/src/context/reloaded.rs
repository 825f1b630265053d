//! Description of what a reload changes.

use dunlin_config::effective::RunningConfig;
use dunlin_config::{Config, SettingChange};
use dunlin_plugin_loader::plugins::{PluginStats, Plugins};

/// Changes of a reload, each as `limits.connections: 10 -> 20`.
#[derive(Debug, Default)]
pub struct Reloaded {
    /// Changed configuration keys that already apply.
    pub live: Vec<String>,
    /// Changed configuration keys that apply after a restart of the broker.
    pub restart: Vec<String>,
    /// Keys that apply after a restart, including those of earlier reloads.
    pub pending_restart: Vec<String>,
    /// Plugins with other code than before.
    pub plugins: Vec<String>,
}

impl Reloaded {
    /// Compares the local part of the running configuration with `next`, and the old plugins with the new ones.
    pub fn new(running: &RunningConfig, next: &Config, [old, new]: [&Plugins; 2]) -> Self {
        let mut changes = Config::diff_by(
            &running.current.local().config,
            next,
            [&old.schemas(), &new.schemas()],
        );
        let pending = Config::diff(&running.at_start.config, next).restart;
        // A key that returns to its value from the start needs no restart.
        let is_undone =
            |change: &mut SettingChange| pending.iter().all(|other| other.key != change.key);
        changes
            .live
            .extend(changes.restart.extract_if(.., is_undone));
        let lines = |changes: &[SettingChange]| changes.iter().map(ToString::to_string).collect();
        Reloaded {
            live: lines(&changes.live),
            restart: lines(&changes.restart),
            pending_restart: lines(&pending),
            plugins: changed_plugins(&old.stats(), &new.stats()),
        }
    }

    /// Returns all changes in one line.
    pub fn summary(&self) -> String {
        [&self.live[..], &self.restart[..], &self.plugins[..]]
            .concat()
            .join("; ")
    }
}

fn changed_plugins(old: &[PluginStats], new: &[PluginStats]) -> Vec<String> {
    let version = |plugin: &PluginStats| format!("{} ({:.12})", plugin.version, plugin.sha256);
    let change = |plugin: &PluginStats| {
        let earlier = old.iter().find(|earlier| earlier.name == plugin.name);
        let before = earlier.map_or_else(|| "not loaded".into(), version);
        (before != version(plugin))
            .then(|| format!("{}: {before} -> {}", plugin.name, version(plugin)))
    };
    new.iter().filter_map(change).collect()
}
