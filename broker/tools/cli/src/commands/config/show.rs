//! `dunlin config get`, `history` and `status`.

use std::path::Path;

use dunlin_api::operations::CONFIG;
use dunlin_api::settings::{
    HISTORY, SHOW, STATUS, Settings, SettingsObject, SettingsStatus, SettingsVersions,
};
use dunlin_config::managed::{SettingKey, format_toml, format_value, parse_toml, parse_value};
use dunlin_text::timestamps::format_utc;
use serde_json::{Value, json};

use super::change::describe_nodes;
use crate::arguments::ApiOptions;
use crate::commands::api_client::ApiClient;
use crate::commands::api_client::calls::call_and_show;
use crate::commands::output::{cell, print, show};
use crate::error::{Context, Result};

/// Prints the value of a key, or the objects within it as a file for `dunlin config apply`.
pub fn get(api: &ApiOptions, key: Option<&str>) -> Result<()> {
    let client = ApiClient::new(api)?;
    let answer = client.ask(SHOW)?;
    let settings = answer.parse()?;
    let Some(key) = key else {
        let mut text = describe_objects(&settings, &SettingKey::default())?;
        if !settings.catalog_toml.is_empty() {
            text += &format!("\n{}", settings.catalog_toml);
        }
        return answer.show(api, |_| text);
    };
    if matches!(key, "acl" | "queues" | "streams") {
        let lists = parse_toml(Path::new(key), &settings.catalog_toml)?;
        let list = lists.get(key).cloned().unwrap_or_else(|| json!([]));
        return show(api, &list, |list: Value| format_toml(&json!({ key: list })));
    }
    if let Some((list @ ("queues" | "streams"), name)) = key.split_once('.') {
        let lists = parse_toml(Path::new(list), &settings.catalog_toml)?;
        if let Some(entry) = find_entry(&lists[list], name) {
            return show(api, entry, |entry: Value| {
                format_toml(&json!({ list: [entry] }))
            });
        }
        if let Some((name, field)) = name.rsplit_once('.')
            && let Some(value) = find_entry(&lists[list], name).and_then(|entry| entry.get(field))
        {
            return show(api, value, |value: Value| {
                format!("{}\n", format_value(&value))
            });
        }
    }
    let key: SettingKey = key.parse()?;
    let in_effect = join(settings.objects.iter().filter(|object| !object.ignored))?;
    let value = match key.find(&in_effect) {
        Some(value) => value.clone(),
        None => unmanaged_value(&client, &key)?,
    };
    let has_tables = value.is_object() || value[0].is_object();
    if api.json {
        print(&format!("{value}\n"))
    } else if has_tables && objects_within(&settings, &key).next().is_some() {
        print(&describe_objects(&settings, &key)?)
    } else {
        print(&format!("{}\n", format_value(&value)))
    }
}

pub fn history(api: &ApiOptions) -> Result<()> {
    call_and_show(api, HISTORY, |SettingsVersions { versions }| {
        if versions.is_empty() {
            return "The managed settings were never changed.\n".into();
        }
        let mut text = String::new();
        for version in versions {
            let author = version.by.map_or_else(
                || "without a token".into(),
                |name| format!("by {}", cell(name)),
            );
            text += &format!(
                "Version {}, {}, {author}\n",
                version.version,
                format_utc(version.at)
            );
            text.extend(
                version
                    .changes
                    .iter()
                    .map(|change| format!("  {}\n", cell(change))),
            );
        }
        text
    })
}

pub fn status(api: &ApiOptions) -> Result<()> {
    call_and_show(api, STATUS, |SettingsStatus { nodes }| {
        describe_nodes(&nodes)
    })
}

/// Finds a queue or stream by its name, which may be in double quotes.
fn find_entry<'l>(list: &'l Value, name: &str) -> Option<&'l Value> {
    let name = name.trim_matches('"');
    list.as_array()?.iter().find(|entry| entry["name"] == name)
}

/// Returns the default of a key, or the value of one that cannot be managed.
fn unmanaged_value(client: &ApiClient, key: &SettingKey) -> Result<Value> {
    let all = client.call(CONFIG)?.settings;
    let name = key.to_string();
    let found = all
        .iter()
        .find(|setting| setting.key.replace('[', ".").replace(']', "") == name);
    let found = found.with_context(|| {
        format!("{key} is not set; `dunlin config reference` lists keys and their defaults")
    })?;
    Ok(parse_value(key, &found.value)?)
}

fn describe_objects(settings: &Settings, key: &SettingKey) -> Result<String> {
    let managed = join(objects_within(settings, key).filter(|object| object.managed))?;
    let mut text = format!(
        "# Managed settings, version {}\n{}",
        settings.version,
        format_toml(&managed)
    );
    for object in objects_within(settings, key) {
        if object.ignored {
            text += &format!(
                "\n# The configuration of this node overrides or disables the managed {}.\n",
                object.key
            );
        } else if !object.managed {
            text += &format!("\n# Read-only, from {}:\n", cell(&object.origin));
            text.extend(
                object
                    .toml
                    .lines()
                    .filter(|line| !line.is_empty())
                    .map(|line| format!("# {line}\n")),
            );
        }
    }
    Ok(text)
}

fn objects_within<'s>(
    settings: &'s Settings,
    around: &SettingKey,
) -> impl Iterator<Item = &'s SettingsObject> {
    settings.objects.iter().filter(|object| {
        object
            .key
            .parse()
            .is_ok_and(|key: SettingKey| key.is_within(around))
    })
}

/// Puts objects into one document.
fn join<'s>(objects: impl Iterator<Item = &'s SettingsObject>) -> Result<Value> {
    let mut document = Value::Null;
    for object in objects {
        object
            .key
            .parse::<SettingKey>()?
            .set(&mut document, object.value.clone())?;
    }
    Ok(document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_is_found_by_its_name() {
        let list = json!([{ "name": "jobs" }, { "name": "a.b" }]);
        assert_eq!(find_entry(&list, "jobs"), Some(&list[0]));
        assert_eq!(find_entry(&list, "\"a.b\""), Some(&list[1]));
        assert_eq!(find_entry(&list, "other"), None);
        assert_eq!(find_entry(&Value::Null, "jobs"), None);
    }
}
