//! Warnings about changes of the plugins that restrict access.

use dunlin_config::managed::{ManagedSettings, SettingKey};
use dunlin_plugin_loader::plugins::Plugins;

/// Classes of the plugins that decide about access, each with the effect of having none.
const CLASSES: [(&str, &str); 2] = [
    (
        "acl",
        "clients may use all topics, unless access rules or an ACL file restrict them",
    ),
    (
        "auth",
        "clients may connect without credentials that it has checked, if the other settings of their listener allow that",
    ),
];

/// Authentication or ACL plugin that is not a shadow.
#[derive(Clone)]
pub struct AccessPlugin {
    name: String,
    class: &'static str,
}

/// Returns the plugins that decide about access.
pub fn access_plugins(plugins: &Plugins) -> Vec<AccessPlugin> {
    let mut found = Vec::new();
    for plugin in plugins.stats() {
        if !plugin.is_shadow && CLASSES.iter().any(|(class, _)| *class == plugin.class) {
            found.push(AccessPlugin {
                name: plugin.name,
                class: plugin.class,
            });
        }
    }
    found
}

/// Returns a sentence for each class that loses its last plugin. Such a change needs a confirmation.
pub fn for_removal(before: &[AccessPlugin], after: &[AccessPlugin]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (class, effect) in CLASSES {
        let is_of_class = |plugin: &AccessPlugin| plugin.class == class;
        if before.iter().any(is_of_class) && !after.iter().any(is_of_class) {
            warnings.push(format!("The last {class} plugin is removed: {effect}."));
        }
    }
    warnings
}

/// Returns a warning for each of the `plugins` that a rollback from `stored` to `next` gives other settings.
pub fn for_rollback(
    plugins: &[AccessPlugin],
    stored: &ManagedSettings,
    next: &ManagedSettings,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for AccessPlugin { name, class } in plugins {
        let key = SettingKey::plain("plugins").child(name.as_str());
        if stored.get(&key).is_some() && stored.get(&key) != next.get(&key) {
            warnings.push(format!(
                "the {class} plugin {name} gets earlier settings, so removed access may return"
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn plugin(name: &str, class: &'static str) -> AccessPlugin {
        AccessPlugin {
            name: name.into(),
            class,
        }
    }

    #[test]
    fn only_the_removal_of_the_last_plugin_of_a_class_gets_a_warning() {
        let before = [plugin("a", "acl"), plugin("b", "auth"), plugin("c", "auth")];
        let warnings = for_removal(&before, &before[2..]);
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].starts_with("The last acl plugin is removed"));
        assert_eq!(for_removal(&before, &[]).len(), 2);
        assert!(for_removal(&[], &before).is_empty());
    }

    #[test]
    fn a_rollback_warns_of_earlier_settings() {
        let settings = |topic: &str| {
            let values = json!({ "plugins": [{ "name": "a", "config": { "topic": topic } }] });
            ManagedSettings::try_from(values).unwrap()
        };
        let plugins = [plugin("a", "acl")];
        assert_eq!(
            for_rollback(&plugins, &settings("x"), &settings("#")).len(),
            1
        );
        assert!(for_rollback(&plugins, &settings("x"), &settings("x")).is_empty());
    }
}
