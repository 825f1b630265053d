//! Tests the templates of a webhook or connector in the configuration.

use std::path::Path;

use dunlin_config::remote_systems::RemoteSystems;
use dunlin_config::{ConfigSource, load_without_file_checks};
use dunlin_sdk::template::Template;
use serde_json::Value;

use super::sample::Sample;
use crate::arguments::ServeOptions;
use crate::commands::api_lookup::installed_config;
use crate::commands::output::{names, print_line};
use crate::error::{Context, Result, bail, format_err};

/// Prints the request of a webhook.
pub fn webhook(config: Option<&Path>, name: &str, sample: &Sample<'_>) -> Result<()> {
    let systems = load(config)?;
    let webhook = find_by_name(&systems.webhooks, "webhook", name, |it| &it.name)?;
    warn_about_route(&webhook.topics, webhook.map.as_deref(), sample);
    let message = sample.to_webhook_message(webhook.qos)?;
    print_line(webhook.preview(&message)?)
}

/// Prints the result of each setting of a connector that contains placeholders.
pub fn print_rendered_connector_templates(
    config: Option<&Path>,
    name: &str,
    sample: &Sample<'_>,
) -> Result<()> {
    let systems = load(config)?;
    let connector = find_by_name(&systems.connectors, "connector", name, |it| &it.name)?;
    warn_about_route(&connector.topics, connector.map.as_deref(), sample);
    let settings = connector.config.resolve("config")?;
    let mut templates = Vec::new();
    collect_templates("config".into(), &settings, &mut templates);
    if templates.is_empty() {
        bail!("the connector {name} has no templates to test");
    }
    let input = sample.input();
    for (key, template) in templates {
        let (escape, mut line) = (template.implied_escape(), format!("{key}: ").into_bytes());
        let checked = template.check(escape);
        checked.map_err(|error| format_err!("{key}: {}", error.summary()))?;
        let rendered = template.render(&input, escape, &mut line);
        rendered.context(key)?;
        print_line(line)?;
    }
    Ok(())
}

fn load(path: Option<&Path>) -> Result<RemoteSystems> {
    let mut request = ServeOptions::default().into_request(std::env::vars_os());
    if path.is_some() || request.source == ConfigSource::Defaults {
        let path = path.map(Into::into).or_else(installed_config);
        request.source =
            ConfigSource::Toml(path.context("name the configuration file with --config")?);
    }
    let loaded = load_without_file_checks(&request)?;
    Ok(loaded.config.remote_systems)
}

fn find_by_name<'a, T>(
    all: &'a [T],
    kind: &str,
    name: &str,
    name_of: fn(&T) -> &String,
) -> Result<&'a T> {
    all.iter()
        .find(|system| name_of(system) == name)
        .with_context(|| {
            let known: Vec<_> = all.iter().map(name_of).cloned().collect();
            match known.as_slice() {
                [] => format!("the configuration has no {kind}s"),
                known => format!("no {kind} is named {name}; choose one of: {}", names(known)),
            }
        })
}

/// Warns if the sample message matches none of `topics`, or if the plugin in `map` would transform it first.
fn warn_about_route(topics: &[String], map: Option<&str>, sample: &Sample<'_>) {
    if topics.iter().all(|it| sample.matches(it) == Ok(false)) {
        eprintln!(
            "warning: the topic matches no filter in `topics` ({})",
            names(topics)
        );
    }
    if let Some(map) = map {
        eprintln!("warning: this test doesn't apply the plugin {map} in `map`");
    }
}

/// Adds the texts with placeholders in a setting, with their keys.
fn collect_templates(key: String, setting: &Value, templates: &mut Vec<(String, Template)>) {
    match setting {
        Value::String(text) => match Template::parse(text) {
            Ok(template) if template.is_constant() => {}
            Ok(template) => templates.push((key, template)),
            // Not an error: only the plugin knows whether an invalid template is a mistake, a placeholder of its own,
            // or a password with a brace.
            Err(error) => eprintln!("warning: {key} is not tested: {}", error.summary()),
        },
        Value::Array(elements) => {
            for (index, element) in elements.iter().enumerate() {
                collect_templates(format!("{key}[{index}]"), element, templates);
            }
        }
        Value::Object(members) => {
            for (name, member) in members {
                collect_templates(format!("{key}.{name}"), member, templates);
            }
        }
        _ => {}
    }
}
