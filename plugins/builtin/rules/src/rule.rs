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
    /// Whether any template contains `{timestamp}`.
    pub uses_timestamp: bool,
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

/// Room for the values of a template. Growing a buffer takes longer than rendering into it.
const VALUE_BYTES: usize = 128;

/// Result of testing a condition.
type Outcome = Result<bool, RenderError>;

impl Rule {
    /// Returns whether the rule is for a topic. `direction` is `None` if the plugin is a filter.
    pub fn applies_to_topic(&self, name: &str, direction: Option<Direction>) -> bool {
        (self.direction.is_none() || self.direction == direction)
            && topic::matches(&self.filter, name)
    }

    /// Passes a result for the message, or for each of its items, to `emit`, unless a condition is false.
    pub fn apply(&self, input: &Input<'_>, emit: &mut dyn FnMut(Result<Output, String>)) {
        // Tests the conditions that don't use `{item}` once, before splitting. A message that they exclude then causes
        // no error if it can't be split.
        let mut first_error = None;
        for (at, (placeholder, condition)) in self.when.iter().enumerate() {
            if placeholder.uses_item() {
                continue;
            }
            match evaluate_condition(placeholder, condition, input) {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => _ = first_error.get_or_insert((at, error)),
            }
        }
        let accepts = |input: &Input<'_>| self.accepts(input, first_error.as_ref());
        let mut emit_result = |input: &Input<'_>| match accepts(input) {
            Ok(true) => emit(self.output(input).map_err(String::from)),
            Ok(false) => {}
            Err(error) => emit(Err(error.into())),
        };
        let Some(split) = &self.split else {
            return emit_result(input);
        };
        match split.items_in(input) {
            Ok(items) => {
                for (index, item) in items.iter().enumerate() {
                    let input = input.for_item(index, &item.value);
                    emit_result(&input.with_key(item.key.as_deref()));
                }
            }
            // The message lacks the array to split, so the conditions are tested with `{item}` missing. If one is
            // false, the rule doesn't apply to this message, and the missing array is no error.
            Err(_) if split.lacks_value(input) && accepts(input) == Ok(false) => {}
            Err(error) => emit(Err(error.into())),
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

    /// Returns whether all conditions with `{item}` are true. `first_error` is the first of the other conditions that
    /// has failed, with its position. It is the result unless an earlier condition decides.
    fn accepts(&self, input: &Input<'_>, first_error: Option<&(usize, RenderError)>) -> Outcome {
        let end = first_error.map_or(self.when.len(), |(at, _)| *at);
        for (placeholder, condition) in &self.when[..end] {
            if placeholder.uses_item() && !evaluate_condition(placeholder, condition, input)? {
                return Ok(false);
            }
        }
        first_error.map_or(Ok(true), |(_, error)| Err(error.clone()))
    }

    fn output(&self, input: &Input<'_>) -> Result<Output, RenderError> {
        let topic = self.render_topic(input)?;
        let mut payload = Vec::with_capacity(self.payload.as_str().len() + VALUE_BYTES);
        self.payload.render(input, self.escape, &mut payload)?;
        Ok(Output { topic, payload })
    }

    fn render_topic(&self, input: &Input<'_>) -> Result<String, RenderError> {
        let mut topic = Vec::with_capacity(self.topic.as_str().len() + VALUE_BYTES);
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
