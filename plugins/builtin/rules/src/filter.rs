//! Rules for published messages, whose results are published in addition.

use std::{collections::BTreeMap, time::Duration};

use dunlin_sdk::{
    Client, Message, broker, clock, log, metrics,
    template::{Fields, Input},
};

use crate::rule::{Output, Rule};

/// Minimum time between two log lines of an instance about the same rule.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Time of the last log line for each rule that has failed.
#[derive(Default)]
pub struct LastFailureLogTimeByRule(BTreeMap<usize, Duration>);

/// Publishes the results of all rules for a message. A failure affects neither the message nor other results.
pub fn publish_rule_results(
    rules: &[Rule],
    client: &Client,
    message: &Message,
    failures: &mut LastFailureLogTimeByRule,
) {
    let mut selected = rules
        .iter()
        .enumerate()
        .filter(|(_, rule)| rule.applies_to_topic(&message.topic, None))
        .peekable();
    if selected.peek().is_none() {
        return;
    }
    let needs_time =
        |rule: &Rule| rule.uses_timestamp && rule.applies_to_topic(&message.topic, None);
    let time = rules.iter().any(needs_time).then(clock::wall);
    let fields = Fields {
        topic: &message.topic,
        payload: &message.payload,
        qos: message.qos,
        retain: message.retain,
        timestamp_ms: time.and_then(|time| time.as_millis().try_into().ok()),
        content_type: message.content_type.as_deref(),
        user_properties: Some(&message.user_properties),
        ..Fields::default()
    };
    let input = Input::from(fields).with_retained_birth(0).with_metadata(
        None,
        Some(&client.client_id),
        client.username.as_deref(),
    );
    let mut derived = 0;
    for (index, rule) in selected {
        let qos = rule.qos.unwrap_or(message.qos);
        let retain = rule.retain.unwrap_or(false);
        let mut publish = |result: Result<Output, String>| {
            let sent = result.and_then(|it| broker::publish(&it.topic, it.payload, qos, retain));
            match sent {
                Ok(()) => derived += 1,
                Err(error) => failures.report(index, &message.topic, &error),
            }
        };
        let clears_topic = message.retain && message.payload.is_empty();
        if !clears_topic {
            rule.apply(&input, &mut publish);
        } else if retain && let Some(output) = rule.output_clearing_retained_message(&input) {
            publish(Ok(output));
        }
    }
    if derived > 0 {
        metrics::add("derived", derived);
    }
}

impl LastFailureLogTimeByRule {
    fn report(&mut self, index: usize, topic: &str, error: &str) {
        metrics::add("failed", 1);
        // The number of names is limited, and those of many failing rules must leave room for this one.
        metrics::add("derived", 0);
        metrics::add(&format!("failed_rule_{index}"), 1);
        let now = clock::monotonic();
        if self
            .0
            .get(&index)
            .is_none_or(|last| *last + LOG_INTERVAL <= now)
        {
            self.0.insert(index, now);
            log::warn(format!(
                "rules[{index}] cannot derive a message from {topic}, skipping it: {error}"
            ));
        }
    }
}
