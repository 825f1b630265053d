//! Plugin that filters messages with JSON payloads. It can drop messages, keep only certain fields, and redact values.
//!
//! Changed payloads are written as compact JSON with fields sorted by name. Numbers keep their original notation.
#![forbid(unsafe_code)]

use dunlin_sdk::{Client, Filter, Manifest, Message, Plugin, Verdict, topic};
use serde::Deserialize;
use serde_json::Value;

pub mod condition;
pub mod path;
pub mod redact;
pub mod verbatim;

use condition::Condition;
use path::JsonPath;
use redact::Redaction;
use verbatim::Verbatim;

/// Plugin with its configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FilterJson {
    rules: Vec<Rule>,
}

/// Rule for messages that match a topic filter.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    topics: Vec<String>,
    #[serde(default)]
    drop: Vec<Condition>,
    keep: Option<Vec<JsonPath>>,
    #[serde(default)]
    redact: Vec<Redaction>,
    #[serde(default)]
    not_json: NotJson,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum NotJson {
    Pass,
    #[default]
    Drop,
}

impl Plugin for FilterJson {
    fn describe() -> Manifest {
        Manifest::new("filter-json", env!("CARGO_PKG_VERSION"))
            .topics(["#"])
            .configures_topics()
            .checks_payloads()
            .schema(include_str!("../schema.json"))
    }

    fn configure(self) -> Result<Self, String> {
        for rule in &self.rules {
            if let Some(filter) = rule.topics.iter().find(|filter| !topic::is_filter(filter)) {
                return Err(format!("{filter:?} is not a topic filter"));
            }
            rule.drop.iter().try_for_each(Condition::check)?;
            rule.redact.iter().try_for_each(Redaction::check)?;
        }
        Ok(self)
    }
}

impl Filter for FilterJson {
    fn configured_topics(&self) -> Vec<String> {
        self.rules
            .iter()
            .flat_map(|rule| rule.topics.clone())
            .collect()
    }

    fn on_publish(&mut self, _: &Client, message: &Message) -> Verdict {
        if message.retain && message.payload.is_empty() {
            // An empty retained message clears the topic.
            return Verdict::Pass;
        }
        match self
            .rules
            .iter()
            .find(|rule| rule.applies_to(&message.topic))
        {
            Some(rule) => rule.apply(&message.payload),
            None => Verdict::Pass,
        }
    }
}

impl Rule {
    fn applies_to(&self, name: &str) -> bool {
        self.topics
            .iter()
            .any(|filter| topic::matches(filter, name))
    }

    fn apply(&self, payload: &[u8]) -> Verdict {
        let Ok(original) = serde_json::from_slice::<Value>(payload) else {
            return match self.not_json {
                NotJson::Pass => Verdict::Pass,
                NotJson::Drop => Verdict::Drop("not JSON".into()),
            };
        };
        if let Some(condition) = self.drop.iter().find(|it| condition::holds(it, &original)) {
            return Verdict::Drop(condition.to_string());
        }
        let mut changed = match &self.keep {
            Some(paths) => path::keep(&original, paths),
            None => original.clone(),
        };
        for redaction in &self.redact {
            redaction.apply(&mut changed);
        }
        if changed == original {
            Verdict::Pass
        } else {
            let rewritten = self.rewrite(payload);
            Verdict::payload(rewritten.unwrap_or_else(|| changed.to_string()))
        }
    }

    /// Applies the changes to the original text, so that numbers keep their notation.
    fn rewrite(&self, payload: &[u8]) -> Option<String> {
        let mut json = Verbatim::parse(std::str::from_utf8(payload).ok()?)?;
        if let Some(paths) = &self.keep {
            json.remove_all_except(paths);
        }
        for redaction in &self.redact {
            json.replace(redaction.path(), |value| redaction.replacement(value));
        }
        Some(json.to_string())
    }
}

dunlin_sdk::filter!(FilterJson);

#[cfg(test)]
mod tests;
