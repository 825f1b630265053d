//! Test cases for connectors.

use std::time::Duration;

use dunlin_plugin_services::{Request, Response};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use wasmtime::Store;

use crate::{
    ConnectorBatch, ConnectorDirection, ConnectorMessage, ConnectorPlugin, MessageMetadata,
    Outcome, PollLimits, Polled,
    bindings::exports::dunlin::plugin::connector::Guest,
    cases::{
        bridge_batch::{JsonMessage, message_json},
        output::{bytes_json, matches},
        values::JsonBytes,
    },
    instance::{
        network::Network,
        recorded_network::{RecordedNetwork, ScriptedServer},
        state::InstanceState,
    },
    plugin::{
        connector_convert::{GuestAnswer, call_deliver, call_poll, clean_reason},
        plugin_core::{DryRun, GuestError},
    },
};

/// Time of messages without `timestamp_ms`: 2026-01-01T00:00:00Z.
const DEFAULT_TIMESTAMP_MS: u64 = 1_767_225_600_000;

/// Call that a test case makes after `check` and `open`.
#[derive(Clone, Debug)]
pub(crate) enum ConnectorCall {
    Deliver(Deliver),
    /// `poll`, followed by `commit` if it returns messages.
    Poll(Poll),
}

/// Batch of messages for a connector.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Deliver {
    batch: Vec<TimedMessage>,
    #[serde(default)]
    settled: Vec<u32>,
    #[serde(default)]
    attempt: u32,
}

/// Message with the fields for bridges, `timestamp_ms` and metadata.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "Map<String, Value>")]
struct TimedMessage {
    message: JsonMessage,
    timestamp_ms: u64,
    /// `None` if the field is omitted, which stands for the position of the message from 1.
    message_id: Option<Option<String>>,
    client_id: Option<String>,
    username: Option<String>,
}

/// Arguments of `poll`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Poll {
    max_messages: Option<usize>,
    max_bytes: Option<usize>,
    #[serde(default)]
    wait_ms: u64,
}

/// Server for one TCP connection.
#[derive(Clone, Debug, Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a list of replies, or an object with `greeting`, `replies` and `close`"
)]
pub(crate) enum RecordedServer {
    Replies(Vec<JsonBytes>),
    Script {
        #[serde(default)]
        greeting: JsonBytes,
        #[serde(default)]
        replies: Vec<JsonBytes>,
        #[serde(default)]
        close: bool,
    },
}

impl TryFrom<Map<String, Value>> for TimedMessage {
    type Error = serde_json::Error;

    fn try_from(mut fields: Map<String, Value>) -> Result<Self, Self::Error> {
        let timestamp_ms = fields.remove("timestamp_ms");
        let mut text = |name: &str| {
            let value = fields.remove(name);
            value
                .map(serde_json::from_value::<Option<String>>)
                .transpose()
        };
        Ok(TimedMessage {
            message_id: text("message_id")?,
            client_id: text("client_id")?.flatten(),
            username: text("username")?.flatten(),
            timestamp_ms: timestamp_ms.map_or(Ok(DEFAULT_TIMESTAMP_MS), serde_json::from_value)?,
            message: serde_json::from_value(Value::Object(fields))?,
        })
    }
}

impl ConnectorCall {
    /// Checks that the broker could make this call.
    pub(super) fn check(&self) -> Result<(), String> {
        let Self::Deliver(Deliver { batch, settled, .. }) = self else {
            return Ok(());
        };
        if batch.is_empty() {
            return Err("a batch must have at least one message".into());
        }
        let is_in_range = settled.iter().all(|index| (*index as usize) < batch.len());
        if !is_in_range || !settled.is_sorted_by(|earlier, later| earlier < later) {
            return Err("`settled` must contain ascending indexes of the batch".into());
        }
        Ok(())
    }

    /// Calls an instance until the first error, and adds the outcomes or messages to `actual`.
    fn run(
        &self,
        store: &mut Store<InstanceState>,
        guest: &Guest,
        network: RecordedNetwork,
        actual: &mut Value,
    ) -> GuestAnswer<()> {
        let direction = match self {
            Self::Deliver(_) => ConnectorDirection::Send,
            Self::Poll(_) => ConnectorDirection::Receive,
        };
        let checked = guest.call_check(&mut *store, direction.to_contract())?;
        store.data_mut().network = Some(Network::Recorded(network));
        if checked.is_err() {
            return Ok(checked);
        }
        if let Err(error) = guest.call_open(&mut *store, "test", direction.to_contract())? {
            return Ok(Err(error));
        }
        match self {
            Self::Deliver(call) => Ok(call
                .run(store, guest)?
                .map(|outcomes| actual["outcomes"] = outcomes)),
            Self::Poll(call) => call.run(store, guest, actual),
        }
    }
}

impl Deliver {
    fn run(&self, store: &mut Store<InstanceState>, guest: &Guest) -> GuestAnswer<Value> {
        let id = |(timed, position): (&TimedMessage, usize)| {
            let given = timed.message_id.clone();
            given.unwrap_or_else(|| Some(format!("{position:032x}")))
        };
        let ids: Vec<_> = self.batch.iter().zip(1..).map(id).collect();
        let messages = self
            .batch
            .iter()
            .zip(&ids)
            .map(|(timed, id)| ConnectorMessage {
                message: timed.message.0.as_message(),
                timestamp_ms: timed.timestamp_ms,
                metadata: MessageMetadata {
                    message_id: id.as_deref(),
                    client_id: timed.client_id.as_deref(),
                    username: timed.username.as_deref(),
                },
            });
        let batch = ConnectorBatch {
            id: 1,
            attempt: self.attempt,
            messages: &messages.collect::<Vec<_>>(),
            settled: &self.settled,
        };
        let outcome_json = |(index, outcome)| match outcome {
            _ if self.settled.binary_search(&index).is_ok() => json!("settled"),
            Outcome::Done => json!("done"),
            Outcome::Retry(reason) => json!({"retry": reason}),
            Outcome::Rejected(reason) => json!({"rejected": reason}),
        };
        let answer = call_deliver(store, guest, &batch)?;
        Ok(answer.map(|outcomes| (0..).zip(outcomes).map(outcome_json).collect()))
    }
}

impl Poll {
    fn run(
        &self,
        store: &mut Store<InstanceState>,
        guest: &Guest,
        actual: &mut Value,
    ) -> GuestAnswer<()> {
        let limits = PollLimits {
            max_messages: self.max_messages.unwrap_or(1_000),
            max_bytes: self.max_bytes.unwrap_or(1 << 20),
            wait: Duration::from_millis(self.wait_ms),
        };
        let messages = match call_poll(store, guest, limits)? {
            Ok(messages) => messages,
            Err(error) => return Ok(Err(error)),
        };
        let polled_json = |polled: &Polled| match polled {
            Polled::Message(message) => message_json(message),
            Polled::Invalid {
                topic,
                payload,
                reason,
            } => {
                json!({"topic": topic, "payload": bytes_json(payload), "invalid": reason})
            }
        };
        actual["messages"] = messages.iter().map(polled_json).collect();
        if messages.is_empty() {
            return Ok(Ok(()));
        }
        guest.call_commit(store).map_err(GuestError::from)
    }
}

impl RecordedServer {
    fn start(&self) -> ScriptedServer {
        let (greeting, replies, closes) = match self {
            Self::Replies(replies) => (Vec::new(), replies, false),
            Self::Script {
                greeting,
                replies,
                close,
            } => (greeting.0.clone(), replies, *close),
        };
        ScriptedServer {
            readable: greeting.into(),
            replies: replies.iter().map(|reply| reply.0.clone()).collect(),
            closes,
            received: Vec::new(),
        }
    }
}

pub(super) fn replay(
    plugin: &ConnectorPlugin,
    http: Vec<Response>,
    call: &ConnectorCall,
    servers: &[RecordedServer],
) -> DryRun<Value> {
    let network = RecordedNetwork::new(servers.iter().map(RecordedServer::start).collect(), http);
    plugin.core.dry_run(Vec::new(), |store, guest| {
        store.set_hostcall_fuel(plugin.max_answer_bytes());
        let mut actual = json!({});
        if let Err(error) = call.run(store, guest, network, &mut actual)? {
            actual["error"] = clean_reason(error).into();
        }
        if let Some(Network::Recorded(network)) = &store.data().network {
            let servers = network.connected.iter();
            actual["sent"] = servers.map(|server| bytes_json(&server.received)).collect();
            actual["requests"] = network.requests.iter().map(request_json).collect();
        }
        Ok(actual)
    })
}

fn request_json(request: &Request) -> Value {
    json!({
        "method": request.method,
        "url": request.url,
        "headers": request.headers,
        "body": bytes_json(&request.body),
    })
}

/// Compares a connector's answer with the expected one, in which `"retry"`, `"rejected"` and
/// `"error": true` stand for any reason. An error only matches if it is expected.
pub(super) fn is_expected(expected: &Value, actual: &Value) -> bool {
    let mut actual = actual.clone();
    if let Some(error) = actual.get_mut("error") {
        match expected.get("error") {
            None => return false,
            Some(Value::Bool(true)) => *error = true.into(),
            Some(_) => {}
        }
    }
    let outcomes = actual.get_mut("outcomes").and_then(Value::as_array_mut);
    for (index, outcome) in outcomes.into_iter().flatten().enumerate() {
        if let Some(kind) = expected["outcomes"][index].as_str()
            && outcome.get(kind).is_some()
        {
            *outcome = kind.into();
        }
    }
    matches(expected, &actual)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_optional_but_errors_must_be_expected() {
        let retried = json!({"outcomes": [{"retry": "busy"}]});
        assert!(is_expected(&json!({"outcomes": ["retry"]}), &retried));
        assert!(!is_expected(&json!({"outcomes": ["rejected"]}), &retried));
        assert!(!is_expected(
            &json!({"outcomes": [{"retry": "full"}]}),
            &retried
        ));
        assert!(!is_expected(&json!({"error": true}), &retried));
        let failed = json!({"error": "refused", "sent": []});
        assert!(is_expected(&json!({"error": true}), &failed));
        assert!(is_expected(&json!({"error": "refused"}), &failed));
        assert!(!is_expected(&json!({"sent": []}), &failed));
    }
}
