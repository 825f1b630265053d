//! Directives for access control, including Mosquitto's plugins for password and ACL files, which
//! Dunlin supports natively.

use std::path::Path as FilePath;

use ArgumentKind::{Bool, Path, Text};
use Scope::{Global, Listener, Security};
use Treatment::{Handler, Key, Refused};

use super::directive::{Directive, Treatment, table};
use super::listener::PSK_UNSUPPORTED;
use crate::mosquitto::arguments::{ArgumentKind, parse_bool};
use crate::mosquitto::lines::Line;
use crate::mosquitto::translation::{AccessFile, BuiltInPlugin, Scope, Translation};
use crate::schema::tree::Value;

/// Error message for directives that load or configure Mosquitto plugins.
const PLUGINS_UNSUPPORTED: &str =
    "Mosquitto plugins are not supported; remove it and use password_file and acl_file";
/// Error message for directives about Mosquitto's dynamic security plugin.
const DYNAMIC_SECURITY_UNSUPPORTED: &str = "dynamic security is not supported; remove it and use the password_file and acl_file created \
     by `dunlin import-mosquitto dynamic-security.json`";
/// Error message for directives that load or configure mosquitto-go-auth.
const GO_AUTH_UNSUPPORTED: &str = "mosquitto-go-auth is not supported; remove it and use the plugin auth-postgres or auth-redis, \
     see guides/database-users.md in the manual";
/// Error message for directives that load or configure Mosquitto's plugin persist-sqlite.
const SQLITE_UNSUPPORTED: &str = "Mosquitto's SQLite store can't be imported; replace the plugin and its options with \
     `persistence true`, and see start/migrate-from-mosquitto.md#versions in the manual";
/// Error message for directives that load or configure Mosquitto's plugin sparkplug-aware.
const SPARKPLUG_UNSUPPORTED: &str = "Mosquitto's Sparkplug plugin is not supported; remove it and use the plugin sparkplug, see \
     guides/sparkplug.md in the manual";
/// Error message for a password or ACL file plugin whose option is missing.
const MISSING_FILE: &str = "has no file; add plugin_opt_password_file or plugin_opt_acl_file";

/// Options of Mosquitto's plugin persist-sqlite.
const SQLITE_OPTIONS: &[&str] = &["db_file", "flush_period", "page_size", "sync"];

/// Prefixes of the options of mosquitto-go-auth that the guide to its replacements covers.
const GO_AUTH_OPTIONS: &[&str] = &[
    "backends",
    "pg_",
    "redis_",
    "hasher",
    "cache",
    "auth_cache_",
    "acl_cache_",
    "disable_superuser",
];

/// File names of the Mosquitto plugins that Dunlin replaces, each with the equivalent configuration
/// key.
const BUILT_IN: &[(&str, &str)] = &[
    ("mosquitto_password_file.so", "access.password_file"),
    ("mosquitto_acl_file.so", "access.acl_file"),
];

/// Directives for access control.
pub const DIRECTIVES: &[Directive] = table! {
    Security {
        "acl_file" => Key("access.acl_file", Path),
        "allow_anonymous" => Key("access.allow_anonymous", Bool),
        "allow_zero_length_clientid" default "true" => Key(
            "access.allow_zero_length_clientid", Bool,
        ),
        "auth_opt_*" => Handler(refuse_option),
        "auth_plugin" => Handler(translate_plugin),
        "auth_plugin_deny_special_chars" default "true" => Refused(PLUGINS_UNSUPPORTED),
        "auto_id_prefix" => Key("access.auto_id_prefix", Text),
    }
    Global {
        "check_retain_source" default "true" => Key("access.check_retain_source", Bool),
        "clientid_prefixes" => Refused(
            "client ID prefixes are not supported; use pattern rules with %c in the acl_file, or \
             use_username_as_clientid",
        ),
    }
    Security {
        "password_file" => Key("access.password_file", Path),
    }
    Global {
        "per_listener_settings" => Handler(per_listener_settings),
    }
    Security {
        "psk_file" => Refused(PSK_UNSUPPORTED),
        "plugin" => Handler(translate_plugin),
        "plugin_opt_acl_file" => Handler(plugin_file_option),
        "plugin_opt_config_file" => Refused(DYNAMIC_SECURITY_UNSUPPORTED),
        "plugin_opt_password_file" => Handler(plugin_file_option),
        "plugin_opt_*" => Handler(refuse_option),
    }
    Global {
        "global_plugin" => Handler(translate_global_plugin),
    }
    Listener {
        "listener_allow_anonymous" => Key("access.allow_anonymous", Bool),
        "listener_auto_id_prefix" => Key("access.auto_id_prefix", Text),
    }
    Global {
        "plugin_load" => Handler(translate_plugin_load),
    }
    Listener {
        "plugin_use" => Handler(plugin_use),
    }
};

/// Returns whether a configuration key names a password or ACL file.
pub fn is_file_key(key: &str) -> bool {
    BUILT_IN.iter().any(|(_, file_key)| *file_key == key)
}

/// Refuses the plugins that aren't equivalent to one file per listener. Call it after all lines were processed.
pub fn finish(translation: &mut Translation) {
    refuse_second_files(translation);
    for plugin in std::mem::take(&mut translation.plugins) {
        let Some(line) = &plugin.global_line else {
            continue;
        };
        if translation.is_per_listener() {
            let text = format!(
                "can't be combined with `per_listener_settings true`; remove it and its option, and give each listener \
                 one {}",
                plugin.directive()
            );
            translation.report_error(line, text);
        } else if plugin.file.is_none() {
            translation.report_error(line, MISSING_FILE);
        }
    }
}

/// Mosquitto asks a plugin in addition to the other files of a listener. In Dunlin, one file would replace the other, which
/// could allow what the replaced one denies.
fn refuse_second_files(translation: &mut Translation) {
    let is_plugin = |file: &AccessFile| file.line.name.starts_with("plugin_");
    let files = std::mem::take(&mut translation.access_files);
    for plugin in files.iter().filter(|file| is_plugin(file)) {
        let shares_listener = |other: &AccessFile| match (&plugin.listener, &other.listener) {
            (Some(own), Some(other)) => own == other,
            _ => true,
        };
        let mut of_same_kind = files.iter().filter(|other| other.key == plugin.key);
        if of_same_kind.any(|other| other.file != plugin.file && shares_listener(other)) {
            let directive = plugin.key.trim_start_matches("access.");
            let text = format!(
                "can't be combined with another {directive}; merge the files, and load only the result"
            );
            translation.report_error(&plugin.line, text);
        }
    }
}

/// Handles Mosquitto's directive `per_listener_settings true | false`. Must precede all lines whose
/// meaning it changes.
fn per_listener_settings(translation: &mut Translation, line: &Line) -> Result<(), String> {
    translation.set_per_listener(parse_bool(line.first_word())?)
}

/// Handles Mosquitto's directives `plugin file` and `auth_plugin file`.
fn translate_plugin(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let plugin = find_built_in(translation, &line.argument)?;
    translation.plugins.push(plugin);
    Ok(())
}

/// Handles Mosquitto's directive `global_plugin file`. Without `per_listener_settings`, it means the same as `plugin`.
fn translate_global_plugin(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let mut plugin = find_built_in(translation, &line.argument)?;
    plugin.global_line = Some(line.clone());
    translation.plugins.push(plugin);
    Ok(())
}

/// Handles Mosquitto's directive `plugin_load name file`.
fn translate_plugin_load(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let named = line.argument.split_once([' ', '\t']);
    let (name, file) = named.ok_or("needs a name and a file")?;
    let mut plugin = find_built_in(translation, file.trim())?;
    plugin.name = Some(name.into());
    translation.plugins.push(plugin);
    Ok(())
}

/// Refuses Mosquitto's directives `auth_opt_NAME value` and `plugin_opt_NAME value`.
fn refuse_option(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let (_, name) = line.name.split_once("_opt_").unwrap_or_default();
    let message = match translation.plugin_refusal {
        Some(message) if message != PLUGINS_UNSUPPORTED => message,
        // The operator may have removed only the line that loads the plugin.
        None if SQLITE_OPTIONS.contains(&name) => SQLITE_UNSUPPORTED,
        _ if GO_AUTH_OPTIONS.iter().any(|start| name.starts_with(start)) => GO_AUTH_UNSUPPORTED,
        _ => PLUGINS_UNSUPPORTED,
    };
    Err(message.into())
}

fn unsupported_message(plugin: &FilePath) -> &'static str {
    let name = plugin.file_stem().unwrap_or_default().to_string_lossy();
    match &*name {
        "mosquitto_dynamic_security" => DYNAMIC_SECURITY_UNSUPPORTED,
        "mosquitto_persist_sqlite" => SQLITE_UNSUPPORTED,
        "mosquitto_sparkplug_aware" => SPARKPLUG_UNSUPPORTED,
        name if name.ends_with("go-auth") => GO_AUTH_UNSUPPORTED,
        _ => PLUGINS_UNSUPPORTED,
    }
}

/// Returns the replacement for the plugin in `file`. Remembers a refusal, which also applies to the options below the line.
fn find_built_in(translation: &mut Translation, file: &str) -> Result<BuiltInPlugin, &'static str> {
    let file = FilePath::new(file);
    let built_in = BUILT_IN
        .iter()
        .find(|(plugin, _)| file.file_name() == Some(plugin.as_ref()));
    let Some((_, key)) = built_in else {
        let message = unsupported_message(file);
        translation.plugin_refusal = Some(message);
        return Err(message);
    };
    translation.plugin_refusal = None;
    Ok(BuiltInPlugin {
        name: None,
        global_line: None,
        key,
        file: None,
    })
}

/// Handles Mosquitto's directives `plugin_opt_password_file file` and `plugin_opt_acl_file file`.
fn plugin_file_option(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let plugin = translation
        .plugins
        .last_mut()
        .filter(|plugin| line.name.ends_with(plugin.directive()))
        .ok_or(PLUGINS_UNSUPPORTED)?;
    let file = line.node(Value::Text(line.argument.clone()));
    plugin.file = Some(file.clone());
    if plugin.name.is_none() {
        let key = plugin.key;
        translation.note_access_file(Security, line, key, file.value.clone());
        translation.table(Security, line)?.set(key, file);
    }
    Ok(())
}

/// Handles Mosquitto's directive `plugin_use name`.
fn plugin_use(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let wanted = |plugin: &&BuiltInPlugin| plugin.name.as_deref() == Some(line.first_word());
    let plugin = translation
        .plugins
        .iter()
        .find(wanted)
        .ok_or(PLUGINS_UNSUPPORTED)?;
    let (key, file) = (plugin.key, plugin.file.clone());
    let file = file.ok_or(MISSING_FILE)?;
    translation.note_access_file(Listener, line, key, file.value.clone());
    translation.listener_for(line).set(key, file);
    Ok(())
}
