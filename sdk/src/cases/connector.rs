//! Execution of a test case for a connector.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    read,
    recorded::{Network, list},
    write,
};
use crate::{
    Connector, bridge,
    connector::{Batch, Direction, Message, Metadata, Outcome, PollLimits},
    mock,
};

/// Time of messages without `timestamp_ms`: 2026-01-01T00:00:00Z.
const DEFAULT_TIMESTAMP_MS: u64 = 1_767_225_600_000;

/// Fields of a message that aren't part of [`Message`].
const METADATA: [(&str, Metadata); 3] = [
    ("message_id", Metadata::MessageId),
    ("client_id", Metadata::ClientId),
    ("username", Metadata::Username),
];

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
        (input @ Value::Object(_), Value::Null) => {
            let batch = batch(input)?;
            mock::metadata(metadata(&input["batch"])?);
            deliver(plugin, &batch)?
        }
        (Value::Null, input @ Value::Object(_)) => poll(plugin, limits(input)?)?,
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

/// Removes the texts of errors and outcomes for which any text is expected.
pub(super) fn generalize(mut answer: Value, expected: &Value) -> Value {
    if expected["error"] == true && answer["error"].is_string() {
        answer["error"] = true.into();
    }
    let outcomes = answer.get_mut("outcomes").and_then(Value::as_array_mut);
    for (index, outcome) in outcomes.into_iter().flatten().enumerate() {
        if let Some(kind) = expected["outcomes"][index].as_str()
            && outcome.get(kind).is_some()
        {
            *outcome = kind.into();
        }
    }
    answer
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

fn batch(json: &Value) -> Result<Batch, String> {
    read::fields(json, "deliver", &["batch", "settled", "attempt"])?;
    let messages = Vec::from(list(&json["batch"], "batch", message)?);
    if messages.is_empty() {
        return Err("a batch must have at least one message".into());
    }
    let settled: Vec<u32> = optional(json, "settled", Vec::new())?;
    let in_range = settled
        .iter()
        .all(|&index| (index as usize) < messages.len());
    if !in_range || !settled.is_sorted_by(|a, b| a < b) {
        return Err("`settled` must contain ascending indexes of the batch".into());
    }
    Ok(Batch {
        id: 1,
        attempt: optional(json, "attempt", 0)?,
        messages,
        settled,
    })
}

/// Reads the metadata of a batch. The default ID of a message is its position, from 1.
fn metadata(batch: &Value) -> Result<Vec<(usize, Metadata, String)>, String> {
    let mut values = Vec::new();
    for (index, message) in batch.as_array().into_iter().flatten().enumerate() {
        for (name, field) in METADATA {
            let value = if field == Metadata::MessageId && message.get(name).is_none() {
                Some(format!("{:032x}", index + 1))
            } else {
                optional(message, name, None)?
            };
            values.extend(value.map(|value| (index, field, value)));
        }
    }
    Ok(values)
}

fn limits(json: &Value) -> Result<PollLimits, String> {
    read::fields(json, "poll", &["max_messages", "max_bytes", "wait_ms"])?;
    let default = PollLimits::default();
    Ok(PollLimits {
        max_messages: optional(json, "max_messages", default.max_messages)?,
        max_bytes: optional(json, "max_bytes", default.max_bytes)?,
        wait: Duration::from_millis(optional(json, "wait_ms", 0)?),
    })
}

fn optional<T: DeserializeOwned>(json: &Value, name: &str, default: T) -> Result<T, String> {
    match &json[name] {
        Value::Null => Ok(default),
        value => T::deserialize(value).map_err(|error| format!("`{name}`: {error}")),
    }
}

fn message(json: &Value) -> Result<Message, String> {
    let mut common = json.clone();
    if let Some(fields) = common.as_object_mut() {
        fields.remove("timestamp_ms");
        for (name, _) in METADATA {
            fields.remove(name);
        }
    }
    let message = read::bridge_message(&common)?;
    Ok(Message {
        topic: message.topic,
        payload: message.payload,
        qos: message.qos,
        retain: message.retain,
        timestamp_ms: optional(json, "timestamp_ms", DEFAULT_TIMESTAMP_MS)?,
        expires_in: message.expires_in,
        text: message.text,
        content_type: message.content_type,
        response_topic: message.response_topic,
        correlation_data: message.correlation_data,
        user_properties: message.user_properties,
    })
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
    use super::*;
    use crate::{Manifest, Plugin, tcp::Connection};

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
