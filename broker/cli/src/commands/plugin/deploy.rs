//! `dunlin plugin deploy` and `rollback`, which are changes of the managed settings.

use std::path::Path;

use dunlin_api::settings::{Settings, SettingsEdit, SettingsRollback};
use dunlin_config::managed::SettingKey;
use dunlin_config::plugin_path::builtin_name;
use dunlin_config::schema::text_file::{describe_json_error, read_text};
use serde_json::Value;

use crate::arguments::{Confirmation, Deployment, SettingsOptions};
use crate::commands::api_client::ApiClient;
use crate::commands::config::{change, values};
use crate::commands::output::parse;
use crate::error::{Context, Result};

/// Runs `dunlin plugin deploy`.
///
/// # Errors
/// A file cannot be read, or a node refuses the plugin.
pub fn deploy(deployment: &Deployment) -> Result<()> {
    let Deployment { file, options, .. } = deployment;
    let client = ApiClient::new(&options.api)?;
    let settings: Settings = parse(&client.get("settings")?)?;
    let name = deployment.name.clone().unwrap_or_else(|| name_of(file));
    let mut key = key_of(&settings, &name, deployment.connector);
    let mut edit = SettingsEdit::default();
    if deployment.shadow {
        let active = std::mem::replace(&mut key, shadow_key(&name));
        if managed(&settings, &active).is_some() {
            edit.copy.insert(key.clone(), active);
        }
        edit.set.insert(format!("{key}.shadows"), name.into());
    } else if has_shadow(&settings, &name) {
        edit.unset.push(shadow_key(&name));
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
    change::edit(&client, options, &edit)
}

/// Runs `dunlin plugin rollback`. If the plugin has a shadow, only removes that.
///
/// # Errors
/// There is no earlier version, or a node refuses it.
pub fn roll_back(name: &str, confirmation: Confirmation, options: &SettingsOptions) -> Result<()> {
    let client = ApiClient::new(&options.api)?;
    let settings: Settings = parse(&client.get("settings")?)?;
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
        to: None,
        key: Some(key_of(&settings, name, false)),
    };
    change::roll_back(&client, options, &rollback, confirmation)
}

/// Returns the default name of a plugin. Cargo writes `_` for the `-` in the name of a crate.
fn name_of(file: &Path) -> String {
    let stem = builtin_name(file).or_else(|| file.file_stem()?.to_str());
    stem.unwrap_or_default().to_lowercase().replace('_', "-")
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
