//! Rules for the messages of a remote system, whose results replace the original.

use dunlin_sdk::{
    Mapped,
    bridge::Message,
    clock,
    template::{Fields, Input},
};

use crate::rule::{Direction, Output, Rule};

/// Maps a batch. Messages that no rule selects pass unchanged.
///
/// # Errors
/// If a message doesn't fit a template. The broker then finds this message, and makes it a dead letter.
pub fn map(rules: &[Rule], direction: Direction, batch: &[Message]) -> Result<Vec<Mapped>, String> {
    let timestamp_ms = clock::wall().as_millis().try_into().ok();
    let mut mapped = Vec::with_capacity(batch.len());
    for (origin, message) in (0..).zip(batch) {
        let rules = rules.iter().enumerate();
        let mut selected = rules
            .filter(|(_, rule)| rule.applies_to_topic(&message.topic, Some(direction)))
            .peekable();
        if selected.peek().is_none() {
            mapped.push(Mapped::Pass(origin));
            continue;
        }
        let input = input(message, timestamp_ms).with_retained_birth(origin as usize);
        let mut unreplaced = Some(origin);
        for (index, rule) in selected {
            let results = if message.retain && message.payload.is_empty() {
                Vec::from_iter(
                    rule.output_clearing_retained_message(&input)
                        .filter(|_| rule.retain != Some(false))
                        .map(Ok),
                )
            } else {
                let mut results = Vec::new();
                rule.apply(&input, &mut |result| results.push(result));
                results
            };
            for result in results {
                let output = result.map_err(|error| format!("rules[{index}]: {error}"))?;
                let new = message_from_output(output, rule, message);
                mapped.push(match unreplaced.take() {
                    Some(origin) => Mapped::Replace(origin, new),
                    None => Mapped::Add(new),
                });
            }
        }
    }
    Ok(mapped)
}

fn input(message: &Message, timestamp_ms: Option<u64>) -> Input<'_> {
    let fields = Fields {
        topic: &message.topic,
        payload: &message.payload,
        qos: message.qos,
        retain: message.retain,
        timestamp_ms,
        content_type: message.content_type.as_deref(),
        response_topic: message.response_topic.as_deref(),
        correlation_data: message.correlation_data.as_deref(),
        user_properties: Some(&message.user_properties),
    };
    Input::from(fields).with_metadata(None, None, None)
}

/// Creates a message from a rule's output and the properties of the original message, including those with which
/// bridges detect loops.
fn message_from_output(
    Output { topic, payload }: Output,
    rule: &Rule,
    original: &Message,
) -> Message {
    let is_same_payload = payload == original.payload;
    Message {
        topic,
        payload,
        qos: rule.qos.unwrap_or(original.qos),
        retain: rule.retain.unwrap_or(original.retain),
        expires_in: original.expires_in,
        text: original.text && is_same_payload,
        content_type: original.content_type.clone().filter(|_| is_same_payload),
        response_topic: original.response_topic.clone(),
        correlation_data: original.correlation_data.clone(),
        user_properties: original.user_properties.clone(),
    }
}
