//! Checks of plugins that involve several keys. The plugin file itself is checked when it is
//! loaded.

use crate::broker::Config;
use crate::plugin_path;
use crate::remote_systems::label;
use crate::schema::checker::Checker;
use crate::sections::listener::ListenerConfig;
use crate::sections::plugin::{KeySetConfig, PluginConfig};
use crate::sections::plugin_tls::PluginTls;

pub fn check(config: &Config, checker: &mut Checker<'_>) {
    for (index, plugin) in config.plugins.iter().enumerate() {
        let path = format!("plugins[{index}]");
        check_name(&config.plugins[..index], &plugin.name, &path, checker);
        plugin_path::check(&plugin.path, plugin.sha256.is_some(), &path, checker);
        checker.check_file(&format!("{path}.cases"), plugin.cases.as_deref());
        if let Some(active) = &plugin.shadows {
            check_shadowed(config, active, &path, checker);
        }
        plugin.tls.check(&format!("{path}.tls"), checker);
        let connects = !plugin.grants.tcp.is_empty()
            || !plugin.grants.http.is_empty()
            || plugin.key_sets.iter().any(|key_set| key_set.url.is_some());
        if !connects && plugin.tls != PluginTls::default() {
            let text = "only applies to `grants.tcp`, `grants.http` and key sets with a `url`; set one, or remove `tls`";
            checker.report_error(&format!("{path}.tls"), text);
        }
        for (at, name) in plugin.listeners.iter().enumerate() {
            let listeners = config.listeners.iter().map(ListenerConfig::label);
            let remote_systems = config.remote_systems.iter();
            let remote_systems = remote_systems.map(|(_, system)| label(system.name()));
            if !listeners.chain(remote_systems).any(|label| label == *name) {
                let text = format!("no listener is named {name:?}");
                checker.report_error(&format!("{path}.listeners[{at}]"), &text);
            }
        }
        for (at, key_set) in plugin.key_sets.iter().enumerate() {
            let earlier = &plugin.key_sets[..at];
            check_key_set(earlier, key_set, &format!("{path}.key_sets[{at}]"), checker);
        }
    }
    // Connectors are plugins, too. Their names also follow the rules for remote systems, which are checked elsewhere.
    for (index, connector) in config.remote_systems.connectors.iter().enumerate() {
        let path = format!("connectors[{index}]");
        check_name(&config.plugins, &connector.name, &path, checker);
    }
}

fn check_name(earlier: &[PluginConfig], name: &str, path: &str, checker: &mut Checker<'_>) {
    let key = format!("{path}.name");
    if !plugin_path::is_valid_name(name) {
        checker.report_error(&key, plugin_path::NAME_RULE);
    } else if earlier.iter().any(|other| other.name == name) {
        let text = format!("another plugin is already named {name:?}");
        checker.report_error(&key, &text);
    }
}

fn check_shadowed(config: &Config, name: &str, path: &str, checker: &mut Checker<'_>) {
    let text = match config.plugins.iter().find(|plugin| plugin.name == name) {
        Some(active) if active.shadows.is_none() => return,
        Some(_) => format!("plugin {name:?} is a shadow itself; name the plugin that decides"),
        None => format!(
            "no plugin is named {name:?}; a shadow is compared with an active plugin, not with passwords or ACL \
             files, so name that plugin or remove the shadow; to try a first plugin, limit it to a test listener \
             with `listeners`"
        ),
    };
    checker.report_error(&format!("{path}.shadows"), &text);
}

fn check_key_set(
    earlier: &[KeySetConfig],
    key_set: &KeySetConfig,
    path: &str,
    checker: &mut Checker<'_>,
) {
    let key = format!("{path}.name");
    if key_set.name.is_empty() {
        checker.report_error(&key, "is missing; plugins refer to key sets by name");
    } else if earlier.iter().any(|other| other.name == key_set.name) {
        let text = format!("another key set is already named {:?}", key_set.name);
        checker.report_error(&key, &text);
    }
    let sources = [
        key_set.url.is_some(),
        key_set.file.is_some(),
        key_set.secret.is_some(),
        key_set.secret_file.is_some(),
    ];
    if sources.iter().filter(|given| **given).count() != 1 {
        let text = "needs exactly one of url, file, secret and secret_file";
        checker.report_error(path, text);
    }
    if key_set.base64 && (key_set.url.is_some() || key_set.file.is_some()) {
        let text = "only applies to `secret` and `secret_file`; remove it";
        checker.report_error(&format!("{path}.base64"), text);
    }
    checker.check_file(&format!("{path}.file"), key_set.file.as_deref());
    checker.check_file(
        &format!("{path}.secret_file"),
        key_set.secret_file.as_deref(),
    );
}

#[cfg(test)]
mod tests {
    use crate::load::from_toml;

    /// Returns the configuration errors for a plugin with a name, a path and the additional keys in
    /// `more`.
    fn errors(more: &str) -> Vec<String> {
        let text = format!("[[plugins]]\nname = \"one\"\npath = \"one.wasm\"\n{more}\n");
        match from_toml(&text) {
            Ok(_) => Vec::new(),
            Err(invalid) => invalid.0.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn invalid_plugins_are_rejected() {
        assert_eq!(errors(""), [""; 0]);
        assert_eq!(errors("listeners = [\"[::]:1883\"]"), [""; 0]);
        let two_sources = "key_sets = [{ name = \"k\", url = \"https://a\", file = \"f\" }]";
        let twice = "key_sets = [{ name = \"k\", file = \"f\" }, { name = \"k\", file = \"g\" }]";
        for (more, expected) in [
            (
                "[[plugins]]\nname = \"one\"\npath = \"p\"",
                "already named \"one\"",
            ),
            (
                "[[plugins]]\nname = \"Two\"\npath = \"p\"",
                "lowercase letters",
            ),
            ("[[plugins]]\nname = \"two\"", "is missing"),
            ("listeners = [\"web\"]", "no listener is named \"web\""),
            ("key_sets = [{ name = \"k\" }]", "exactly one of"),
            (two_sources, "exactly one of"),
            (twice, "already named \"k\""),
            ("shadows = \"two\"", "no plugin is named \"two\""),
            ("shadows = \"one\"", "is a shadow itself"),
            ("grant = {}", "grants"),
            ("tls.server_name = \"db\"", "only applies to"),
            ("grants.tcp = [\"db:1\"]\ntls.key = \"k\"", "needs both"),
            ("limits.instances = 129", "from 1 to 128"),
        ] {
            let errors = errors(more);
            assert_eq!(errors.len(), 1, "{more}: {errors:?}");
            assert!(errors[0].contains(expected), "{more}: {errors:?}");
        }
    }
}
