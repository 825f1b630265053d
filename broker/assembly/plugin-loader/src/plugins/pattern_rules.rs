//! Warns of rules of the plugin `acl-pattern` that lack a mount point. The plugin doesn't know the listeners.

use dunlin_auth::mount_point_advice;
use dunlin_config::Config;
use serde_json::Value;

/// Returns advice for the first rule in a plugin's `settings` that can't work. `listeners` names those that use the
/// plugin, and is empty for all.
pub fn mount_point_warning(
    settings: &Value,
    listeners: &[String],
    config: &Config,
) -> Option<String> {
    let used = config
        .listeners
        .iter()
        .filter(|listener| listeners.is_empty() || listeners.contains(&listener.label()));
    let mount_points = Vec::from_iter(used.map(|listener| &*listener.mount_point));
    let rules = settings["rules"].as_array()?;
    rules.iter().find_map(|rule| {
        let filter = rule["topic"].as_str()?;
        // An attribute or a list may stand for the mount point.
        if filter.starts_with("%{") {
            return None;
        }
        let exists = |filter: &str| {
            rules
                .iter()
                .any(|other| other["topic"] == filter && other["effect"] == rule["effect"])
        };
        mount_point_advice(filter, rule["effect"] == "deny", &mount_points, exists)
    })
}

#[cfg(test)]
mod tests {
    use dunlin_config::ListenerConfig;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_denial_without_the_mount_point_gets_the_right_form() {
        let listener = ListenerConfig {
            mount_point: "site/".into(),
            ..ListenerConfig::default()
        };
        let config = Config {
            listeners: vec![listener],
            ..Config::default()
        };
        let warning = |topic: &str| {
            mount_point_warning(
                &json!({"rules": [{"topic": topic, "effect": "deny"}]}),
                &[],
                &config,
            )
        };
        assert!(warning("cmd/#").is_some_and(|text| text.contains("site/cmd/#")));
        assert_eq!(warning("site/cmd/#"), None);
    }
}
