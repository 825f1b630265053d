//! Rules as the operator writes them.

use dunlin_sdk::{
    Qos,
    condition::Condition,
    template::{Escape, Scope, Template},
    topic,
};
use serde::Deserialize;

use crate::rule::{Direction, Rule};

/// Rule with unparsed templates. `schema.json` describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RuleConfig {
    filter: String,
    direction: Option<Direction>,
    split: Option<String>,
    #[serde(default)]
    when: Vec<Condition<String>>,
    topic: String,
    payload: Option<String>,
    #[serde(default)]
    format: Format,
    qos: Option<u8>,
    retain: Option<bool>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Format {
    #[default]
    Json,
    Text,
}

impl RuleConfig {
    /// Checks the rule and parses its templates. An error starts with the key of the invalid value.
    pub fn parse(self) -> Result<Rule, String> {
        if !topic::is_filter(&self.filter) {
            return Err(format!("filter: {:?} is not a topic filter", self.filter));
        }
        if self.direction.is_none() {
            crate::events::check_reserved_topics(&self.filter, &self.topic)?;
        }
        let whole = Scope::default().with_filter(&self.filter);
        let (scope, unchanged) = match self.split {
            Some(_) => (whole.with_item(), "{item}"),
            None => (whole, "{payload}"),
        };
        let (payload, escape) = match (self.payload.as_deref(), self.format) {
            (Some(text), Format::Json) if !text.is_empty() => (text, Escape::Json),
            (text, _) => (text.unwrap_or(unchanged), Escape::None),
        };
        let split = self
            .split
            .as_ref()
            .map(|text| self.placeholder("split", text, whole));
        let places = self.when.iter().map(|condition| {
            condition
                .check()
                .map_err(|error| format!("when: {error}"))?;
            self.placeholder("when", &condition.at, scope)
        });
        let places: Vec<_> = places.collect::<Result<_, _>>()?;
        let split = split.transpose()?;
        let topic = self.template("topic", &self.topic, scope, Escape::Topic)?;
        let payload = self.template("payload", payload, scope, escape)?;
        let uses_timestamp = places
            .iter()
            .chain(&split)
            .chain([&topic, &payload])
            .any(Template::uses_timestamp);
        Ok(Rule {
            uses_timestamp,
            split,
            topic,
            payload,
            escape,
            qos: match self.qos {
                None => None,
                Some(0) => Some(Qos::AtMostOnce),
                Some(1) => Some(Qos::AtLeastOnce),
                Some(2) => Some(Qos::ExactlyOnce),
                Some(_) => return Err("qos: must be 0, 1 or 2".into()),
            },
            retain: self.retain,
            direction: self.direction,
            when: places.into_iter().zip(self.when).collect(),
            filter: self.filter,
        })
    }

    fn template(
        &self,
        key: &str,
        text: &str,
        scope: Scope<'_>,
        escape: Escape,
    ) -> Result<Template, String> {
        let invalid = |error| format!("{key}: {error}");
        let template = Template::parse_in(text, scope).map_err(invalid)?;
        if self.direction.is_some() {
            template.check_no_metadata().map_err(invalid)?;
        }
        match template.check(escape).map_err(invalid) {
            Err(error) if escape == Escape::Json => {
                Err(error + "for other payloads, set format = \"text\"")
            }
            checked => checked.map(|()| template),
        }
    }

    /// Parses a template that selects a value of the message.
    fn placeholder(&self, key: &str, text: &str, scope: Scope<'_>) -> Result<Template, String> {
        let template = self.template(key, text, scope, Escape::None)?;
        if template.is_constant() {
            return Err(format!(
                "{key}: {text:?} has no placeholder; write one such as \"{{payload.name}}\""
            ));
        }
        Ok(template)
    }
}
