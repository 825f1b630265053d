//! Evaluation of a rule.

use dunlin_sdk::{
    Qos,
    condition::Condition,
    template::{Escape, Input, Reason, RenderError, Template, Value},
    topic,
};
use serde::Deserialize;
use serde_json::Value as Json;

/// Validated rule with parsed templates.
pub struct Rule {
    pub filter: String,
    pub direction: Option<Direction>,
    pub split: Option<Template>,
    /// Conditions of the rule, each with the placeholder that selects the value to test.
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

/// Result of testing a condition.
type Outcome = Result<bool, RenderError>;

impl Rule {
    /// Returns whether the rule is for a topic. `direction` is `None` if the plugin is a filter.
    pub fn applies_to_topic(&self, name: &str, direction: Option<Direction>) -> bool {
        (self.direction.is_none() || self.direction == direction)
            && topic::matches(&self.filter, name)
    }

    /// Returns a result for the message, or for each of its items, unless a condition is false.
    pub fn apply(&self, input: &Input<'_>) -> Vec<Result<Output, String>> {
        // Tests the conditions that don't use `{item}` once, before splitting. A message that they exclude then causes
        // no error if it can't be split.
        let mut outcomes = Vec::with_capacity(self.when.len());
        for (placeholder, condition) in &self.when {
            let outcome = (!placeholder.uses_item())
                .then(|| evaluate_condition(placeholder, condition, input));
            if outcome == Some(Ok(false)) {
                return Vec::new();
            }
            outcomes.push(outcome);
        }
        let result = |input: &Input<'_>| match self.accepts(input, &outcomes) {
            Ok(true) => Some(self.output(input).map_err(String::from)),
            Ok(false) => None,
            Err(error) => Some(Err(error.into())),
        };
        let Some(split) = &self.split else {
            return Vec::from_iter(result(input));
        };
        match split.items_in(input) {
            Ok(items) => {
                let mut results = Vec::with_capacity(items.len());
                for (index, item) in items.iter().enumerate() {
                    let input = input.for_item(index, &item.value);
                    results.extend(result(&input.with_key(item.key.as_deref())));
                }
                results
            }
            // The message lacks the array to split, so the conditions are tested with `{item}` missing. If one is
            // false, the rule doesn't apply to this message, and the missing array is no error.
            Err(_) if split.lacks_value(input) && self.accepts(input, &outcomes) == Ok(false) => {
                Vec::new()
            }
            Err(error) => vec![Err(error.into())],
        }
    }

    /// Returns the message that clears the rule's retained result, when an empty retained message clears the original
    /// topic. Returns `None` if the rule's topic depends on the payload.
    pub fn output_clearing_retained_message(&self, input: &Input<'_>) -> Option<Output> {
        Some(Output {
            topic: self.render_topic(input).ok()?,
            payload: Vec::new(),
        })
    }

    /// Returns whether all conditions are true. `known` has an entry for each, which is `None` if it is yet to be
    /// tested.
    fn accepts(&self, input: &Input<'_>, known: &[Option<Outcome>]) -> Outcome {
        for ((placeholder, condition), known) in self.when.iter().zip(known) {
            let outcome = known
                .clone()
                .unwrap_or_else(|| evaluate_condition(placeholder, condition, input));
            if !outcome? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn output(&self, input: &Input<'_>) -> Result<Output, RenderError> {
        let topic = self.render_topic(input)?;
        let mut payload = Vec::with_capacity(self.payload.as_str().len());
        self.payload.render(input, self.escape, &mut payload)?;
        Ok(Output { topic, payload })
    }

    fn render_topic(&self, input: &Input<'_>) -> Result<String, RenderError> {
        let mut topic = Vec::with_capacity(self.topic.as_str().len());
        self.topic.render(input, Escape::Topic, &mut topic)?;
        String::from_utf8(topic).map_err(|_| Reason::NotUtf8.into())
    }
}

fn evaluate_condition(
    placeholder: &Template,
    condition: &Condition<String>,
    input: &Input<'_>,
) -> Outcome {
    let expected = condition.value.as_ref();
    let found = match placeholder.value_in(input) {
        // Devices send either `null` or an empty text for "no value", and `!= ""` must exclude both.
        Ok(Value::Null) if condition.excludes_empty_text() => return Ok(false),
        Ok(Value::Null) => None,
        Ok(value) => Some(to_json_for_comparison(&value, expected)),
        Err(error) if error.reason == Reason::Missing => None,
        Err(error) if error.reason == Reason::NotJson && placeholder.lacks_value(input) => None,
        Err(error) => return Err(error),
    };
    Ok(condition.holds(found.as_ref().as_slice()))
}

/// Converts a value for a comparison. Topic levels and plain payloads are always text, so text is read as JSON unless
/// the `expected` value is text, too.
fn to_json_for_comparison(value: &Value<'_>, expected: Option<&Json>) -> Json {
    let text = || String::from_utf8_lossy(value.as_bytes()).into();
    match (value, expected) {
        // `present` and `absent` don't read the value, which may be large.
        (_, None) => Json::Null,
        (Value::Text(_), Some(Json::String(_))) => text(),
        (Value::Number(digits), Some(Json::String(_))) if is_long_integer(digits) => text(),
        _ => serde_json::from_slice(value.as_bytes()).unwrap_or_else(|_| text()),
    }
}

/// Returns whether a number, such as an ICCID, may not fit into 64 bits. Only a comparison with a text is exact then.
fn is_long_integer(digits: &str) -> bool {
    digits.len() > 19 && digits.bytes().all(|byte| byte.is_ascii_digit())
}
