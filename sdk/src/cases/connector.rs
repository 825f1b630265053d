//! Execution of a test case for a connector.

use serde_json::{Value, json};

use super::{
    read::{self, Delivery, Queued},
    recorded::Network,
    write,
};
use crate::{
    Connector, bridge,
    connector::{Batch, Direction, Message, Metadata, Outcome, PollLimits},
    mock,
};

/// Runs a test case and returns the plugin's answer.
///
/// # Errors
/// If the test case or the answer is invalid, or the plugin returns an unexpected error.
pub(super) fn run(plugin: &mut impl Connector, case: &Value) -> Result<Value, String> {
    read::fields(
        case,
        "test case",
        &["name", "deliver", "poll", "tcp", "http", "expect"],
    )?;
    let network = Network::install(case)?;
    let mut answer = match (&case["deliver"], &case["poll"]) {
        (input @ Value::Object(_), Value::Null) => deliver(plugin, &batch(read::delivery(input)?))?,
        (Value::Null, input @ Value::Object(_)) => poll(plugin, read::limits(input)?)?,
        _ => {
            return Err("a test case needs exactly one of the objects `deliver` and `poll`".into());
        }
    };
    network.report(&mut answer);
    if !answer["error"].is_null() && case["expect"]["error"].is_null() {
        return Err(format!("unexpected error: {answer}"));
    }
    Ok(answer)
}

fn open(plugin: &mut impl Connector, direction: Direction) -> Result<(), String> {
    plugin.check(direction)?;
    plugin.open("test", direction)
}

fn deliver(plugin: &mut impl Connector, batch: &Batch) -> Result<Value, String> {
    let outcomes = match open(plugin, Direction::Send).and_then(|()| plugin.deliver(batch)) {
        Ok(outcomes) => outcomes,
        Err(error) => return Ok(json!({"error": error})),
    };
    let (expected, found) = (batch.messages.len(), outcomes.len());
    if found != expected {
        return Err(format!("expected {expected} outcomes, got {found}"));
    }
    let outcomes = (0..).zip(outcomes).map(|(index, outcome)| match outcome {
        _ if batch.settled.contains(&index) => json!("settled"),
        Outcome::Done => json!("done"),
        Outcome::Retry(reason) => json!({"retry": reason}),
        Outcome::Rejected(reason) => json!({"rejected": reason}),
    });
    Ok(json!({"outcomes": outcomes.collect::<Value>()}))
}

fn poll(plugin: &mut impl Connector, limits: PollLimits) -> Result<Value, String> {
    let messages = match open(plugin, Direction::Receive).and_then(|()| plugin.poll(limits)) {
        Ok(messages) => messages,
        Err(error) => return Ok(json!({"error": error})),
    };
    let (limit, found) = (limits.max_messages, messages.len());
    if found > limit {
        return Err(format!("expected at most {limit} messages, got {found}"));
    }
    let mut answer = json!({"messages": messages.into_iter().map(message_json).collect::<Value>()});
    if found > 0
        && let Err(error) = plugin.commit()
    {
        answer["error"] = error.into();
    }
    Ok(answer)
}

/// Creates a batch, and passes its metadata to the mock.
fn batch(delivery: Delivery) -> Batch {
    mock::metadata(
        delivery
            .messages
            .iter()
            .enumerate()
            .flat_map(|(index, queued)| {
                let values = [
                    (Metadata::MessageId, &queued.message_id),
                    (Metadata::ClientId, &queued.client_id),
                    (Metadata::Username, &queued.username),
                ];
                values
                    .into_iter()
                    .filter_map(move |(field, value)| Some((index, field, value.as_deref()?)))
            }),
    );
    Batch {
        id: 1,
        attempt: delivery.attempt,
        messages: delivery.messages.into_iter().map(message).collect(),
        settled: delivery.settled,
    }
}

fn message(queued: Queued) -> Message {
    let message = queued.message;
    Message {
        topic: message.topic,
        payload: message.payload,
        qos: message.qos,
        retain: message.retain,
        timestamp_ms: queued.timestamp_ms,
        expires_in: message.expires_in,
        text: message.text,
        content_type: message.content_type,
        response_topic: message.response_topic,
        correlation_data: message.correlation_data,
        user_properties: message.user_properties,
    }
}

fn message_json(message: Message) -> Value {
    write::message_json(&bridge::Message {
        topic: message.topic,
        payload: message.payload,
        qos: message.qos,
        retain: message.retain,
        expires_in: message.expires_in,
        text: message.text,
        content_type: message.content_type,
        response_topic: message.response_topic,
        correlation_data: message.correlation_data,
        user_properties: message.user_properties,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Manifest, Plugin, cases::compare::generalize, tcp::Connection};

    /// Rejects the first message with the server's greeting and reply.
    #[derive(serde::Deserialize)]
    struct Echo {}

    impl Plugin for Echo {
        fn describe() -> Manifest {
            Manifest::new("echo", "1.0.0")
        }
    }

    impl Connector for Echo {
        fn deliver(&mut self, _: &Batch) -> Result<Vec<Outcome>, String> {
            let mut connection = Connection::connect("db", 1, Duration::ZERO)?;
            let greeting = connection.read(9)?;
            connection.write_all(b"x")?;
            let read = [greeting, connection.read(9)?, connection.read(9)?].join(&b'|');
            Ok(vec![Outcome::Rejected(read.escape_ascii().to_string())])
        }
    }

    #[test]
    fn replies_follow_writes() {
        let tcp = json!([{"greeting": "a", "replies": ["b"], "close": true}]);
        let case = json!({"deliver": {"batch": [{"topic": "t"}]}, "tcp": tcp});
        let answer = run(&mut Echo {}, &case).unwrap();
        assert_eq!(
            answer,
            json!({"outcomes": [{"rejected": "a|b|"}], "sent": ["x"], "requests": []})
        );
        let general = |kind| generalize(answer.clone(), &json!({"outcomes": [kind]}));
        assert_eq!(general("rejected")["outcomes"][0], "rejected");
        assert_eq!(general("retry"), answer);

        let two = json!({"deliver": {"batch": [{"topic": "t"}, {"topic": "t"}]}, "tcp": tcp});
        assert_eq!(
            run(&mut Echo {}, &two).unwrap_err(),
            "expected 2 outcomes, got 1"
        );
    }

    #[test]
    fn invalid_cases_and_unexpected_errors_fail() {
        for (case, expected) in [
            (json!({}), "exactly one"),
            (json!({"deliver": {"batch": []}}), "at least one"),
            (
                json!({"deliver": {"batch": [{"topic": "t"}], "settled": [1]}}),
                "ascending",
            ),
            (
                json!({"deliver": {"batch": [{"topic": "t"}]}}),
                "no recorded connection for db:1",
            ),
            (json!({"poll": {}}), "cannot receive"),
        ] {
            let error = run(&mut Echo {}, &case).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
