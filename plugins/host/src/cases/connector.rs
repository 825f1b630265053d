//! Test cases for connectors.

use std::collections::VecDeque;

use dunlin_plugin_services::{Request, Response};
use dunlin_sdk::cases::{compare, read::Delivery, server::RecordedServer, write};
use serde_json::{Value, json};
use wasmtime::Store;

use crate::{
    ConnectorBatch, ConnectorDirection, ConnectorMessage, ConnectorPlugin, MappedMessage,
    MessageMetadata, Outcome, PollLimits, Polled,
    bindings::exports::dunlin::plugin::connector::Guest,
    cases::bridge_batch::message_json,
    instance::{network::Network, recorded_network::RecordedNetwork, state::InstanceState},
    plugin::{
        connector_convert::{GuestAnswer, call_deliver, call_poll, clean_reason},
        plugin_core::{DryRun, GuestError},
    },
};

/// Connector function that a test case calls after `check` and `open`.
#[derive(Clone, Debug)]
pub(crate) enum ConnectorCall {
    /// Call of `deliver`, with its arguments and its messages converted to the broker's type.
    Deliver(Delivery, Vec<MappedMessage>),
    /// Call of `poll`, followed by `commit` if it returns messages.
    Poll(PollLimits),
}

impl ConnectorCall {
    /// Calls an instance until the first error, and adds the outcomes or messages to `actual`.
    fn run(
        &self,
        store: &mut Store<InstanceState>,
        guest: &Guest,
        network: RecordedNetwork,
        actual: &mut Value,
    ) -> GuestAnswer<()> {
        let direction = match self {
            Self::Deliver(..) => ConnectorDirection::Send,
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
            Self::Deliver(delivery, messages) => {
                let answer = deliver(store, guest, delivery, messages)?;
                Ok(answer.map(|outcomes| actual["outcomes"] = outcomes))
            }
            Self::Poll(limits) => poll(store, guest, *limits, actual),
        }
    }
}

fn deliver(
    store: &mut Store<InstanceState>,
    guest: &Guest,
    delivery: &Delivery,
    messages: &[MappedMessage],
) -> GuestAnswer<Value> {
    let messages = messages.iter().zip(&delivery.messages);
    let messages = messages.map(|(message, queued)| ConnectorMessage {
        message: message.as_message(),
        timestamp_ms: queued.timestamp_ms,
        metadata: MessageMetadata {
            message_id: queued.message_id.as_deref(),
            client_id: queued.client_id.as_deref(),
            username: queued.username.as_deref(),
        },
    });
    let batch = ConnectorBatch {
        id: 1,
        attempt: delivery.attempt,
        messages: &messages.collect::<Vec<_>>(),
        settled: &delivery.settled,
    };
    let outcome_json = |(index, outcome)| match outcome {
        _ if delivery.settled.binary_search(&index).is_ok() => json!("settled"),
        Outcome::Done => json!("done"),
        Outcome::Retry(reason) => json!({"retry": reason}),
        Outcome::Rejected(reason) => json!({"rejected": reason}),
    };
    let answer = call_deliver(store, guest, &batch)?;
    Ok(answer.map(|outcomes| (0..).zip(outcomes).map(outcome_json).collect()))
}

fn poll(
    store: &mut Store<InstanceState>,
    guest: &Guest,
    limits: PollLimits,
    actual: &mut Value,
) -> GuestAnswer<()> {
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
            json!({"topic": topic, "payload": write::bytes(payload), "invalid": reason})
        }
    };
    actual["messages"] = messages.iter().map(polled_json).collect();
    if messages.is_empty() {
        return Ok(Ok(()));
    }
    guest.call_commit(store).map_err(GuestError::from)
}

pub(super) fn replay(
    plugin: &ConnectorPlugin,
    http: Vec<Response>,
    call: &ConnectorCall,
    servers: &VecDeque<RecordedServer>,
) -> DryRun<Value> {
    let network = RecordedNetwork::new(servers.clone(), http);
    plugin.core.dry_run(Vec::new(), |store, guest| {
        store.set_hostcall_fuel(plugin.max_answer_bytes());
        let mut actual = json!({});
        if let Err(error) = call.run(store, guest, network, &mut actual)? {
            actual["error"] = clean_reason(error).into();
        }
        if let Some(Network::Recorded(network)) = &store.data().network {
            let servers = network.connected.iter();
            actual["sent"] = servers.map(|(_, sent)| write::bytes(sent)).collect();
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
        "body": write::bytes(&request.body),
    })
}

/// Compares a connector's answer with the expected one, in which `"retry"`, `"rejected"` and
/// `"error": true` stand for any reason. An error only matches if it is expected.
pub(super) fn is_expected(expected: &Value, actual: &Value) -> bool {
    (actual.get("error").is_none() || expected.get("error").is_some())
        && compare::matches(expected, &compare::generalize(actual.clone(), expected))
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
