//! Plugin that changes or drops messages on a bridge.
//!
//! Each direction has its own rules. The first rule with a matching topic filter applies. See [`template`] for changing
//! topics, and [`envelope`] for wrapping payloads in JSON.
#![forbid(unsafe_code)]

use std::collections::BTreeMap;

use dunlin_sdk::{
    Bridge, Fate, Manifest, Plugin, Qos, bridge::Message, metrics, template::Template, topic,
};
use serde::Deserialize;

pub mod envelope;
pub mod template;

/// Plugin with its configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BridgeMap {
    #[serde(default)]
    egress: Vec<Rule>,
    #[serde(default)]
    ingress: Vec<Rule>,
}

/// Rule for messages that match a topic filter.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    filter: String,
    topic: Option<String>,
    #[serde(default)]
    drop: bool,
    #[serde(default)]
    envelope: bool,
    qos: Option<u8>,
    retain: Option<bool>,
    #[serde(default)]
    user_properties: BTreeMap<String, String>,
    /// Template for the new topic, parsed from the setting `topic`.
    #[serde(skip)]
    template: Option<Template>,
}

impl Plugin for BridgeMap {
    fn describe() -> Manifest {
        Manifest::new("bridge-map", env!("CARGO_PKG_VERSION"))
            .schema(include_str!("../schema.json"))
    }

    fn configure(mut self) -> Result<Self, String> {
        for rule in self.egress.iter_mut().chain(&mut self.ingress) {
            rule.validate()
                .map_err(|error| format!("filter {:?}: {error}", rule.filter))?;
        }
        Ok(self)
    }
}

impl Bridge for BridgeMap {
    fn egress(&mut self, bridge: &str, message: Message) -> Fate {
        apply_rules(&self.egress, bridge, message)
    }

    fn ingress(&mut self, bridge: &str, message: Message) -> Fate {
        apply_rules(&self.ingress, bridge, message)
    }
}

fn apply_rules(rules: &[Rule], bridge: &str, message: Message) -> Fate {
    let mut rules = rules.iter();
    match rules.find(|rule| topic::matches(&rule.filter, &message.topic)) {
        Some(rule) => rule.apply(bridge, message),
        None => Fate::Pass,
    }
}

impl Rule {
    fn validate(&mut self) -> Result<(), String> {
        if !topic::is_filter(&self.filter) {
            return Err("not a topic filter".into());
        }
        if self.drop && self.changes_messages() {
            return Err("drop cannot be combined with other changes".into());
        }
        if self.qos.is_some_and(|qos| qos > 2) {
            return Err("qos must be 0, 1 or 2".into());
        }
        let mut texts = self.user_properties.iter();
        if texts.any(|(name, value)| name.contains('\0') || value.contains('\0')) {
            return Err("a user property must not contain U+0000".into());
        }
        let template = self.topic.as_deref();
        let template = template.map(|text| template::parse(text, &self.filter));
        self.template = template.transpose()?;
        Ok(())
    }

    /// Returns whether the rule changes messages.
    fn changes_messages(&self) -> bool {
        self.topic.is_some()
            || self.envelope
            || self.qos.is_some()
            || self.retain.is_some()
            || !self.user_properties.is_empty()
    }

    fn apply(&self, bridge: &str, mut message: Message) -> Fate {
        if self.drop {
            return Fate::Drop;
        }
        if !self.changes_messages() {
            return Fate::Pass;
        }
        // Placeholders refer to the original message, and the envelope contains the original topic.
        let template = self.template.as_ref();
        let topic = template.map(|template| template::render(template, &message));
        if topic == Some(None) {
            metrics::add("topics_impossible", 1);
            return Fate::Drop;
        }
        // An empty retained message clears the topic, so its payload must stay empty.
        if self.envelope && !(message.retain && message.payload.is_empty()) {
            envelope::wrap(bridge, &mut message);
        }
        if let Some(topic) = topic.flatten() {
            message.topic = topic;
        }
        message.qos = match self.qos {
            None => message.qos,
            Some(0) => Qos::AtMostOnce,
            Some(1) => Qos::AtLeastOnce,
            Some(_) => Qos::ExactlyOnce,
        };
        message.retain = self.retain.unwrap_or(message.retain);
        let properties = self.user_properties.iter();
        let properties = properties.map(|(name, value)| (name.clone(), value.clone()));
        message.user_properties.extend(properties);
        Fate::Replace(message)
    }
}

dunlin_sdk::bridge!(BridgeMap);

#[cfg(test)]
mod tests;
