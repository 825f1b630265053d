//! Output of `dunlin store dump`: one JSON object per line, readable and suitable for `jq`.
//!
//! - `session`: client, subscriptions and queue. Queue entries refer to messages by number. `user` and `listener` are
//!   missing if the client's identity isn't stored.
//! - `retained`: topic and number of its message.
//! - `message`: each message once, regardless of the number of references.
//!
//! The key `kind` contains these names. Keys ending in `_ms` contain milliseconds since 1970, or
//! `null` if there is no such time.

use std::io::{self, Write};
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_journal::{
    ClientIdentity, DeliveryState, QueueEntry, SessionRecord, StoreState, SubscriptionState,
};
use dunlin_session::{Message, MessageId, Will};
use dunlin_store::StoreContents;
use dunlin_time::ClockReading;
use serde_json::{Value, json};

/// Writes the contents of a store. Payloads are optional, because they may be long or secret.
pub fn write(out: &mut impl Write, contents: &StoreContents, payloads: bool) -> io::Result<()> {
    let state = &contents.state;
    let clock = state.clock().unwrap_or_default();
    for record in state.sessions.values() {
        writeln!(out, "{}", session_to_json(state, record, clock, payloads))?;
    }
    let retained = state.retained.iter();
    let mut retained: Vec<_> = retained
        .map(|(id, message)| (message.topic(), id))
        .collect();
    retained.sort_unstable();
    for (topic, id) in retained {
        let retained = json!({ "kind": "retained", "topic": topic, "message": id.get() });
        writeln!(out, "{retained}")?;
    }
    for (id, stored) in &state.messages {
        if let Some(one) = &stored.message {
            writeln!(out, "{}", message(*id, one, clock, payloads))?;
        }
    }
    Ok(())
}

fn session_to_json(
    state: &StoreState,
    session: &SessionRecord,
    clock: ClockReading,
    payloads: bool,
) -> Value {
    let expiry = Some(session.expiry).filter(|seconds| *seconds != u32::MAX);
    let subscriptions = session.subscriptions.iter();
    let queue = session.queue.iter();
    let identity = session.identity.as_deref().and_then(ClientIdentity::decode);
    let mut value = json!({
        "kind": "session",
        "client_id": &*session.client_id,
        "expiry_seconds": expiry,
        "left_ms": session.disconnected_at().map(|at| clock.date_ms(at)),
        "will": session.will.as_deref().map(|one| will(one, payloads)),
        "subscriptions": subscriptions.map(subscription).collect::<Vec<_>>(),
        "received": session.received.iter().map(|id| id.get()).collect::<Vec<_>>(),
        "queue_length": session.queued_messages(),
        "queue": queue.map(|one| entry(state, one)).collect::<Vec<_>>(),
    });
    if let Some(backlog) = &session.backlog {
        value["backlog_length"] = backlog.len().into();
    }
    if let Some(identity) = identity {
        value["user"] = identity.user.into();
        value["listener"] = identity.listener.into();
    }
    value
}

fn will(will: &Will, payloads: bool) -> Value {
    json!({
        "topic": will.topic,
        "qos": will.qos as u8,
        "retain": will.retain,
        "delay_seconds": will.delay.as_secs(),
        "expiry_seconds": will.expiry,
        "payload_bytes": will.payload.len(),
        "payload": payload(&will.payload, payloads),
    })
}

fn subscription((filter, state): &(Arc<str>, SubscriptionState)) -> Value {
    json!({
        "filter": &**filter,
        "qos": state.flags.qos() as u8,
        "no_local": state.flags.no_local(),
        "retain_as_published": state.flags.retain_as_published(),
        "identifier": state.identifier,
    })
}

fn entry(state: &StoreState, entry: &QueueEntry) -> Value {
    let (flow, packet_id) = match entry.state {
        DeliveryState::Deferred | DeliveryState::Pending => ("waiting", None),
        DeliveryState::Sent(id) => ("sent", Some(id.get())),
        DeliveryState::PubrecReceived(id) => ("received", Some(id.get())),
    };
    let message = entry.message.and_then(|id| state.message(id));
    json!({
        "message": entry.message.map(MessageId::get),
        "topic": message.map(Message::topic),
        "qos": entry.qos as u8,
        "state": flow,
        "packet_id": packet_id,
    })
}

fn message(id: MessageId, message: &Message, clock: ClockReading, payloads: bool) -> Value {
    json!({
        "kind": "message",
        "number": id.get(),
        "topic": message.topic(),
        "qos": message.qos() as u8,
        "retain": message.retain(),
        "expires_ms": message.expires().map(|at| clock.date_ms(at)),
        "payload_bytes": message.payload().len(),
        "payload": payload(message.payload(), payloads),
    })
}

fn payload(bytes: &[u8], is_included: bool) -> Option<String> {
    is_included.then(|| BASE64_STANDARD.encode(bytes))
}
