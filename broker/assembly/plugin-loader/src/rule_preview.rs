//! Tries a rule on one message, as a test case of the plugin `builtin:rules`. The plugin's sandbox limits time, memory
//! and output.

mod warnings;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dunlin_api::messages::Payload;
use dunlin_api::rules::{RulePreview, RuleResult, RuleTrial};
use dunlin_plugins::{
    Builtin, DiscardingBroker, Host, HostSettings, Plugin, PluginSettings, parse_cases, replay,
};
use dunlin_sdk::topic;
use serde_json::{Value, json};

/// Maximum number of messages in a preview.
const MAX_MESSAGES: usize = 20;
/// Time limit for the rule. A preview delays no client, and must also work on a busy machine.
const DEADLINE: Duration = Duration::from_secs(2);

/// Returns the messages that a rule creates. Blocks while the plugin compiles, unless the directory `code_cache` has its
/// code.
pub fn preview(trial: &RuleTrial, code_cache: Option<PathBuf>) -> RulePreview {
    evaluate(trial, code_cache).unwrap_or_else(|error| RulePreview {
        error: Some(error),
        ..RulePreview::default()
    })
}

fn evaluate(trial: &RuleTrial, code_cache: Option<PathBuf>) -> Result<RulePreview, String> {
    check_filter(trial)?;
    let cases = parse_cases(&test_case(trial).to_string());
    let cases = cases.map_err(|error| match error {
        dunlin_plugins::CaseError::Line(_, what) => format!("message: {what}"),
        other => other.to_string(),
    })?;
    let plugin = load(trial, code_cache)?;
    // As a filter, the plugin only logs that a message doesn't fit a template.
    let (result, warning) = warnings::first_during(|| replay(&plugin, &cases[0]));
    let answer = result.map_err(|error| error.to_string())?.actual;
    if let Some(failure) = answer["error"].as_str().or(answer["what"].as_str()) {
        return Err(failure.into());
    }
    let derived = answer["derived"].as_array().into_iter().flatten();
    let mapped = answer.as_array().into_iter().flatten();
    let mapped = mapped.filter_map(|entry| entry.get("add").or(entry["replace"].get("message")));
    let created = Vec::from_iter(derived.chain(mapped));
    Ok(RulePreview {
        total: created.len(),
        messages: created
            .into_iter()
            .take(MAX_MESSAGES)
            .map(describe)
            .collect(),
        error: warning,
    })
}

/// Checks that the rule selects the message, because the plugin's answer would be the same as for a false condition.
fn check_filter(trial: &RuleTrial) -> Result<(), String> {
    let filter = trial.rule.get("filter").and_then(Value::as_str);
    let filter = filter.filter(|filter| topic::is_filter(filter));
    let filter = filter.ok_or("filter: must be a topic filter")?;
    let name = trial.message.get("topic").and_then(Value::as_str);
    let name = name.ok_or("message: needs a `topic`")?;
    if !topic::matches(filter, name) {
        return Err(format!(
            "the filter {filter:?} doesn't match the topic {name:?}"
        ));
    }
    Ok(())
}

fn test_case(trial: &RuleTrial) -> Value {
    let mut client = json!({ "client_id": trial.client_id });
    if let Some(username) = &trial.username {
        client["username"] = username.as_str().into();
    }
    let batch = json!({ "bridge": "preview", "batch": [trial.message] });
    match trial.rule.get("direction") {
        None => {
            json!({ "publish": { "client": client, "message": trial.message }, "expect": "pass" })
        }
        Some(direction) if direction == "in" => json!({ "ingress": batch, "expect": [] }),
        Some(_) => json!({ "egress": batch, "expect": [] }),
    }
}

/// Loads the plugin in a host of its own, so that it can neither publish nor use up the instances of running plugins.
fn load(trial: &RuleTrial, code_cache: Option<PathBuf>) -> Result<Plugin, String> {
    let mut settings = PluginSettings::new("builtin:rules");
    settings.builtin = Builtin::find("rules");
    settings.config = json!({ "rules": [trial.rule] });
    settings.grants.broker = true;
    settings.is_mapper = trial.rule.contains_key("direction");
    settings.limits.deadline = Some(DEADLINE);
    settings.limits.instances = Some(1);
    let broker = Arc::new(DiscardingBroker);
    let host = Host::new(HostSettings { code_cache, broker }).map_err(|error| error.to_string())?;
    let loaded = host.load("preview", &settings);
    loaded.map_err(|error| error.message().to_owned())
}

/// Converts a message in the result of a test case.
fn describe(message: &Value) -> RuleResult {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let qos = message["qos"].as_u64().and_then(|qos| qos.try_into().ok());
    RuleResult {
        topic: text(&message["topic"]).unwrap_or_default(),
        qos: qos.unwrap_or_default(),
        retain: message["retain"] == true,
        content: Payload {
            payload: text(&message["payload"]),
            payload_base64: text(&message["payload"]["base64"]),
            sparkplug: None,
        },
    }
}
