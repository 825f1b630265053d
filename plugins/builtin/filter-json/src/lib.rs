//! Plugin that filters messages with JSON payloads. It can drop messages, keep only certain fields, and redact values.
//!
//! Changed payloads are written as compact JSON with fields sorted by name. Numbers keep their original notation.
#![forbid(unsafe_code)]

use dunlin_sdk::{Client, Filter, Manifest, Message, Plugin, Verdict, document::Document, topic};
use serde::Deserialize;

pub mod condition;
pub mod draft;
pub mod path;
pub mod redact;

use condition::Condition;
use draft::Draft;
use path::JsonPath;
use redact::Redaction;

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
        let Some(document) = Document::parse(payload) else {
            return match self.not_json {
                NotJson::Pass => Verdict::Pass,
                NotJson::Drop => Verdict::Drop("not JSON".into()),
            };
        };
        let original = document.root();
        if let Some(condition) = self.drop.iter().find(|it| condition::holds(it, original)) {
            return Verdict::Drop(condition.to_string());
        }
        let mut draft = match &self.keep {
            Some(paths) => Draft::keep(original, paths),
            None => Draft::from(original),
        };
        for redaction in &self.redact {
            redaction.apply(&mut draft);
        }
        if draft.equals_original() {
            return Verdict::Pass;
        }
        let mut changed = Vec::with_capacity(payload.len());
        draft.write(&mut changed);
        Verdict::payload(changed)
    }
}

dunlin_sdk::filter!(FilterJson);

#[cfg(test)]
mod tests;
