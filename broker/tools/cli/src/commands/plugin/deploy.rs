//! `dunlin plugin deploy` and `rollback`, which are changes of the managed settings.

use std::collections::BTreeSet;
use std::path::Path;

use dunlin_api::operations::{PLUGINS, Plugin};
use dunlin_api::settings::{SHOW, Settings, SettingsEdit, SettingsRollback};
use dunlin_config::managed::SettingKey;
use dunlin_config::plugin_path::{NAME_RULE, builtin_name, is_valid_name};
use dunlin_config::schema::text_file::{describe_json_error, read_text};
use serde_json::Value;

use crate::arguments::{Deployment, SettingsOptions};
use crate::commands::api_client::ApiClient;
use crate::commands::config::{change, values};
use crate::error::{Context, Result, bail};

/// Size from which a plugin takes so long to deploy that the command reports its steps.
const LARGE_PLUGIN_BYTES: u64 = 2 << 20;

/// Runs `dunlin plugin deploy`.
///
/// # Errors
/// A file cannot be read, or a node refuses the plugin.
pub fn deploy(deployment: &Deployment) -> Result<()> {
    let Deployment { file, options, .. } = deployment;
    let name = deployment.name.clone().map_or_else(|| name_of(file), Ok)?;
    let client = ApiClient::new(&options.api)?;
    let settings = client.call(SHOW)?;
    let mut key = key_of(&settings, &name, deployment.connector);
    let is_new = !deployment.shadow && settings.objects.iter().all(|object| object.key != key);
    let mut edit = SettingsEdit::default();
    if deployment.shadow {
        let active = std::mem::replace(&mut key, shadow_key(&name));
        if managed(&settings, &active).is_some() {
            edit.copy.insert(key.clone(), active);
        }
        edit.set
            .insert(format!("{key}.shadows"), name.as_str().into());
    } else if has_shadow(&settings, &name) {
        edit.unset.push(shadow_key(&name));
    }
    let bytes = file.metadata().map_or(0, |found| found.len());
    let is_large = bytes >= LARGE_PLUGIN_BYTES;
    if is_large {
        eprintln!("Uploading {}, {} MiB.", file.display(), bytes >> 20);
    }
    let path = if builtin_name(file).is_some() {
        file.display().to_string()
    } else {
        values::upload(&client, file)?
    };
    edit.set.insert(format!("{key}.path"), path.into());
    if let Some(cases) = upload_cases(&client, deployment)? {
        edit.set.insert(format!("{key}.cases"), cases.into());
    }
    if let Some(file) = &deployment.plugin_config {
        edit.set.insert(format!("{key}.config"), read_json(file)?);
    }
    edit.set.extend(values::parse_assignments(
        &client,
        &format!("{key}."),
        &deployment.assignments,
    )?);
    let before = if is_new {
        loaded_plugins(&client)?
    } else {
        Vec::new()
    };
    if is_large {
        eprintln!(
            "Compiling {name} on each node, which can take a minute. Clients are served meanwhile."
        );
    }
    change::edit(&client, options, &edit)?;
    if !before.is_empty() {
        // Only the broker knows the class. After its first auth plugin, it may demand a token that this command lacks.
        let loaded = loaded_plugins(&client).unwrap_or(before);
        note_addition(
            &name,
            others_of_class(&loaded, &settings, &name),
            options.dry_run,
        );
    }
    Ok(())
}

/// Runs `dunlin plugin rollback`. If the plugin has a shadow, only removes that.
///
/// # Errors
/// There is no earlier version, or a node refuses it.
pub fn roll_back(name: &str, force: bool, options: &SettingsOptions) -> Result<()> {
    let client = ApiClient::new(&options.api)?;
    let settings = client.call(SHOW)?;
    if has_shadow(&settings, name) {
        return change::edit(
            &client,
            options,
            &SettingsEdit {
                unset: vec![shadow_key(name)],
                ..SettingsEdit::default()
            },
        );
    }
    let rollback = SettingsRollback {
        key: Some(key_of(&settings, name, false)),
        ..SettingsRollback::default()
    };
    change::roll_back(&client, options, &rollback, force)
}

/// Returns the default name of a plugin. Cargo writes `_` for the `-` in the name of a crate.
fn name_of(file: &Path) -> Result<String> {
    let stem = builtin_name(file).or_else(|| file.file_stem()?.to_str());
    let name = stem.unwrap_or_default().to_lowercase().replace('_', "-");
    if !is_valid_name(&name) {
        bail!(
            "{}: the plugin would be named {name:?} after its file, but a name {NAME_RULE}; choose one with --name, \
             and use the same one for later versions",
            file.display()
        );
    }
    Ok(name)
}

fn loaded_plugins(client: &ApiClient) -> Result<Vec<Plugin>> {
    Ok(client.call(PLUGINS)?.plugins)
}

/// Tells the user that the new plugin `name` replaces none of the `others`.
fn note_addition(name: &str, others: BTreeSet<String>, is_dry_run: bool) {
    if others.is_empty() {
        return;
    }
    let others = Vec::from_iter(others).join(", ");
    eprintln!(
        "Note: {name} is a new plugin beside {others}. To replace a plugin, deploy with --name and its name."
    );
    if !is_dry_run {
        eprintln!("`dunlin plugin rollback {name}` removes the new one.");
    }
}

/// Describes the other plugins of the class of the plugin `name`, without shadows. Describes those of all classes if that
/// plugin isn't loaded, as in a dry run.
fn others_of_class(loaded: &[Plugin], settings: &Settings, name: &str) -> BTreeSet<String> {
    let own = loaded.iter().find(|plugin| plugin.name == name);
    let is_shadow = |plugin: &Plugin| {
        let key = key_of(settings, &plugin.name, false);
        let object = settings.objects.iter().find(|object| object.key == key);
        let active = object.and_then(|object| object.value["shadows"].as_str());
        active.is_some_and(|active| !active.is_empty())
    };
    loaded
        .iter()
        .filter(|plugin| plugin.name != name && !is_shadow(plugin))
        .filter(|plugin| own.is_none_or(|own| own.class == plugin.class))
        .map(|plugin| format!("{} ({})", plugin.name, plugin.class))
        .collect()
}

fn key_of(settings: &Settings, name: &str, is_connector: bool) -> String {
    let [plugin, connector] =
        ["plugins", "connectors"].map(|list| SettingKey::plain(list).child(name).to_string());
    if is_connector
        || settings
            .objects
            .iter()
            .any(|object| object.key == connector)
    {
        connector
    } else {
        plugin
    }
}

fn shadow_key(name: &str) -> String {
    SettingKey::plain("plugins")
        .child(format!("{name}-shadow"))
        .to_string()
}

fn has_shadow(settings: &Settings, name: &str) -> bool {
    managed(settings, &shadow_key(name)).is_some_and(|plugin| plugin["shadows"] == name)
}

fn managed<'s>(settings: &'s Settings, key: &str) -> Option<&'s Value> {
    let found = settings
        .objects
        .iter()
        .find(|object| object.managed && object.key == key);
    found.map(|object| &object.value)
}

/// Returns the new value of the key `cases`, or `None` to keep it.
fn upload_cases(client: &ApiClient, deployment: &Deployment) -> Result<Option<String>> {
    if deployment.no_cases {
        return Ok(Some(String::new()));
    }
    if let Some(cases) = &deployment.cases {
        return values::upload(client, cases).map(Some);
    }
    let default_cases = deployment.file.with_file_name("cases.jsonl");
    if builtin_name(&deployment.file).is_some() || !default_cases.exists() {
        return Ok(None);
    }
    eprintln!(
        "Testing with {} and the deployed settings; see --cases, --no-cases and --plugin-config.",
        default_cases.display()
    );
    values::upload(client, &default_cases).map(Some)
}

fn read_json(file: &Path) -> Result<Value> {
    let text = read_text(file).context(file.display())?;
    serde_json::from_str(&text)
        .map_err(|error| describe_json_error(&text, &error))
        .context(file.display())
}

#[cfg(test)]
mod tests {
    use dunlin_api::operations::Plugins;
    use serde_json::json;

    use super::*;
    use crate::commands::output::parse;

    #[test]
    fn a_file_name_that_is_no_valid_name_points_to_the_option() {
        assert_eq!(name_of(Path::new("dist/My_acl.wasm")), Ok("my-acl".into()));
        let error = name_of(Path::new("acl-1.0.0.wasm")).expect_err("it has dots");
        assert!(error.to_string().contains("with --name"), "{error}");
    }

    #[test]
    fn only_plugins_of_the_same_class_that_decide_are_named() {
        let plugins = [
            ("new", "acl"),
            ("old", "acl"),
            ("old", "acl"),
            ("trial", "acl"),
            ("jwt", "auth"),
        ];
        let plugins = plugins.map(|(name, class)| json!({ "name": name, "class": class }));
        let loaded: Plugins = parse(&json!({ "plugins": plugins })).expect("plugins");
        let objects = json!([{ "key": "plugins.trial", "value": { "shadows": "old" } }]);
        let settings = parse(&json!({ "objects": objects })).expect("settings");
        let others = |name| Vec::from_iter(others_of_class(&loaded.plugins, &settings, name));
        assert_eq!(others("new"), ["old (acl)"]);
        assert_eq!(others("dry-run"), ["jwt (auth)", "new (acl)", "old (acl)"]);
    }
}
