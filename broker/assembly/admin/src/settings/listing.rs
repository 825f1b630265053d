//! Shows the managed settings and their history, without secrets.

use dunlin_api::settings::{Settings, SettingsObject, SettingsVersion, SettingsVersions};
use dunlin_catalog::objects::Objects;
use dunlin_config::managed::{SettingKey, format_toml};
use dunlin_config::schema::tree::Origin;
use serde_json::{Value, json};

use super::check::reason_settings_are_read_only;
use super::rule_text;
use crate::call::Call;
use crate::http::reply::Answer;

pub async fn list(call: &Call) -> Answer<Settings> {
    let admin = &call.admin;
    let current = &admin.config.running().current;
    let local = current.local_objects(&admin.listeners.borrow().plugins().schemas());
    let mut objects: Vec<_> = local
        .iter()
        .map(|(key, object)| describe(key, &object.value, &object.origin))
        .collect();
    let catalog = admin.catalog.current();
    let history = &catalog.settings();
    let shown = history
        .current()
        .masked(&admin.schemas_for(&history.current()));
    for (key, value) in shown.objects() {
        objects.push(SettingsObject {
            ignored: local.contains_key(&key) || !current.config.managed.enabled,
            ..describe(&key, value, &Origin::Managed)
        });
    }
    Ok(Settings {
        version: history.version(),
        objects,
        toml: format_toml(shown.values()),
        catalog_toml: format_toml(&Objects::of(&catalog).added_to(json!({}))),
        read_only: reason_settings_are_read_only(admin).map(Into::into),
    })
}

pub async fn history(call: &Call) -> Answer<SettingsVersions> {
    let history = call.admin.catalog.current().settings();
    let revisions = history.revisions().iter().rev();
    let versions = revisions.map(|revision| SettingsVersion {
        version: revision.version,
        at: revision.at,
        by: revision.by.clone(),
        changes: revision.changes.clone(),
    });
    Ok(SettingsVersions {
        versions: versions.collect(),
    })
}

fn describe(key: &SettingKey, value: &Value, origin: &Origin) -> SettingsObject {
    let mut document = Value::Null;
    let inserted = key.set(&mut document, value.clone());
    debug_assert!(inserted.is_ok(), "an object fits into an empty document");
    SettingsObject {
        key: key.to_string(),
        managed: *origin == Origin::Managed,
        origin: origin.to_string(),
        ignored: false,
        value: value.clone(),
        toml: format_toml(&document),
        rules: rule_text::rules_of(value),
    }
}
