//! Evaluation of a rule.

use dunlin_sdk::{
    Qos,
    condition::Condition,
    template::{Escape, Input, Reason, RenderError, Template, Value},
    topic,
};
use serde::Deserialize;
use serde_json::Value as Json;

/// Maximum length of an array that is split. The broker accepts no more derived messages.
const MAX_ELEMENTS: usize = 10_000;

/// Valid rule.
pub struct Rule {
    pub filter: String,
    pub direction: Option<Direction>,
    pub split: Option<Template>,
    /// Conditions, each after its parsed placeholder.
    pub when: Vec<(Template, Condition<String>)>,
    pub topic: Template,
    pub payload: Template,
    /// Escaping of the values in `payload`.
    pub escape: Escape,
    pub qos: Option<Qos>,
    pub retain: Option<bool>,
}

/// Direction of a message through a remote system, as seen from this broker.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    Out,
    In,
}

/// Message that a rule has created.
pub struct Output {
    pub topic: String,
    pub payload: Vec<u8>,
}

impl Rule {
    /// Returns whether the rule is for a topic. `direction` is `None` if the plugin is a filter.
    pub fn selects(&self, name: &str, direction: Option<Direction>) -> bool {
        (self.direction.is_none() || self.direction == direction)
            && topic::matches(&self.filter, name)
    }

    /// Returns a result for the message, or for each of its elements, unless a condition is false.
    pub fn apply(&self, input: &Input<'_>) -> Vec<Result<Output, String>> {
        let result = |input: &Input<'_>| {
            self.output(input)
                .map_err(|error| error.to_string())
                .transpose()
        };
        let Some(split) = &self.split else {
            return Vec::from_iter(result(input));
        };
        match elements(split, input) {
            Ok(items) => {
                let items = items.iter().enumerate();
                items
                    .filter_map(|(index, item)| result(&input.for_item(index, item)))
                    .collect()
            }
            Err(error) => vec![Err(error)],
        }
    }

    /// Returns the message that clears the rule's retained result, for an original that clears its own topic. Returns
    /// `None` if the rule's topic depends on the payload.
    pub fn clear(&self, input: &Input<'_>) -> Option<Output> {
        Some(Output {
            topic: self.render_topic(input).ok()?,
            payload: Vec::new(),
        })
    }

    fn output(&self, input: &Input<'_>) -> Result<Option<Output>, RenderError> {
        for (place, condition) in &self.when {
            let found = match place.value_in(input) {
                Ok(value) => Some(comparable(&value, condition.value.as_ref())),
                Err(error) if error.reason == Reason::Missing => None,
                Err(error) => return Err(error),
            };
            if !condition.holds(found.as_ref().as_slice()) {
                return Ok(None);
            }
        }
        let (topic, mut payload) = (self.render_topic(input)?, Vec::new());
        self.payload.render(input, self.escape, &mut payload)?;
        Ok(Some(Output { topic, payload }))
    }

    fn render_topic(&self, input: &Input<'_>) -> Result<String, RenderError> {
        let mut topic = Vec::new();
        self.topic.render(input, Escape::Topic, &mut topic)?;
        String::from_utf8(topic).map_err(|_| Reason::NotUtf8.into())
    }
}

fn elements<'a>(split: &'a Template, input: &'a Input<'_>) -> Result<Vec<Value<'a>>, String> {
    let name = split.as_str();
    let array = split.json_in(input).map_err(|error| error.to_string())?;
    let elements = array
        .elements()
        .ok_or_else(|| format!("{name}: the value is not an array"))?;
    let items: Vec<_> = elements.take(MAX_ELEMENTS + 1).collect();
    if items.len() > MAX_ELEMENTS {
        return Err(format!(
            "{name}: the array has more than {MAX_ELEMENTS} elements"
        ));
    }
    Ok(items)
}

/// Converts a value for a comparison. Topic levels and plain payloads are always text, so text is read as JSON unless
/// the `expected` value is text, too.
fn comparable(value: &Value<'_>, expected: Option<&Json>) -> Json {
    let text = || String::from_utf8_lossy(value.as_bytes()).into();
    match (value, expected) {
        (Value::Text(_), Some(Json::String(_))) => text(),
        _ => serde_json::from_slice(value.as_bytes()).unwrap_or_else(|_| text()),
    }
}
