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
use crate::mosquitto::translation::{BuiltInPlugin, Scope, Translation};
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
        "global_plugin" => Handler(refuse_global_plugin),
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

/// Handles Mosquitto's directive `per_listener_settings true | false`. Must precede all lines whose
/// meaning it changes.
fn per_listener_settings(translation: &mut Translation, line: &Line) -> Result<(), String> {
    translation.set_per_listener(parse_bool(line.first_word())?)
}

/// Handles Mosquitto's directives `plugin file` and `auth_plugin file`.
fn translate_plugin(translation: &mut Translation, line: &Line) -> Result<(), String> {
    load_built_in(translation, None, &line.argument)
}

/// Refuses Mosquitto's directive `global_plugin file`.
fn refuse_global_plugin(_: &mut Translation, line: &Line) -> Result<(), String> {
    Err(unsupported_message(FilePath::new(&line.argument)).into())
}

/// Handles Mosquitto's directive `plugin_load name file`.
fn translate_plugin_load(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let named = line.argument.split_once([' ', '\t']);
    let (name, file) = named.ok_or("needs a name and a file")?;
    load_built_in(translation, Some(name.into()), file.trim())
}

/// Refuses Mosquitto's directives `auth_opt_NAME value` and `plugin_opt_NAME value`.
fn refuse_option(_: &mut Translation, line: &Line) -> Result<(), String> {
    let (_, name) = line.name.split_once("_opt_").unwrap_or_default();
    if GO_AUTH_OPTIONS.iter().any(|start| name.starts_with(start)) {
        Err(GO_AUTH_UNSUPPORTED.into())
    } else {
        Err(PLUGINS_UNSUPPORTED.into())
    }
}

fn unsupported_message(plugin: &FilePath) -> &'static str {
    if plugin.ends_with("mosquitto_dynamic_security.so") {
        DYNAMIC_SECURITY_UNSUPPORTED
    } else if plugin.to_string_lossy().ends_with("go-auth.so") {
        GO_AUTH_UNSUPPORTED
    } else {
        PLUGINS_UNSUPPORTED
    }
}

fn load_built_in(
    translation: &mut Translation,
    name: Option<String>,
    file: &str,
) -> Result<(), String> {
    let wanted = FilePath::new(file).file_name();
    let built_in = BUILT_IN
        .iter()
        .find(|(plugin, _)| wanted == Some(plugin.as_ref()));
    let (_, key) = built_in.ok_or_else(|| unsupported_message(FilePath::new(file)))?;
    translation.plugins.push(BuiltInPlugin {
        name,
        key,
        file: None,
    });
    Ok(())
}

/// Handles Mosquitto's directives `plugin_opt_password_file file` and `plugin_opt_acl_file file`.
fn plugin_file_option(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let plugin = translation.plugins.last_mut().ok_or(PLUGINS_UNSUPPORTED)?;
    let file = line.node(Value::Text(line.argument.clone()));
    if plugin.name.is_some() {
        plugin.file = Some(file);
    } else {
        let key = plugin.key;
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
    let file = file.ok_or("has no file; add plugin_opt_password_file or plugin_opt_acl_file")?;
    translation.listener_for(line).set(key, file);
    Ok(())
}
