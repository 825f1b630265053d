//! Rules for published messages, whose results are published in addition.

use std::{collections::BTreeMap, time::Duration};

use dunlin_sdk::{
    Client, Message, broker, clock, log, metrics,
    template::{Fields, Input},
};

use crate::rule::Rule;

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
    let rules = rules.iter().enumerate();
    let mut selected = rules
        .filter(|(_, rule)| rule.applies_to_topic(&message.topic, None))
        .peekable();
    if selected.peek().is_none() {
        return;
    }
    let fields = Fields {
        topic: &message.topic,
        payload: &message.payload,
        qos: message.qos,
        retain: message.retain,
        timestamp_ms: clock::wall().as_millis().try_into().ok(),
        content_type: message.content_type.as_deref(),
        user_properties: Some(&message.user_properties),
        ..Fields::default()
    };
    let input = Input::from(fields).with_retained_birth(0).with_metadata(
        None,
        Some(&client.client_id),
        client.username.as_deref(),
    );
    for (index, rule) in selected {
        let (qos, retain) = (
            rule.qos.unwrap_or(message.qos),
            rule.retain.unwrap_or(false),
        );
        let results = if message.retain && message.payload.is_empty() {
            Vec::from_iter(
                rule.output_clearing_retained_message(&input)
                    .filter(|_| retain)
                    .map(Ok),
            )
        } else {
            rule.apply(&input)
        };
        let mut derived = 0;
        for result in results {
            match result.and_then(|it| broker::publish(&it.topic, it.payload, qos, retain)) {
                Ok(()) => derived += 1,
                Err(error) => failures.report(index, &message.topic, &error),
            }
        }
        if derived > 0 {
            metrics::add("derived", derived);
        }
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
