//! `bridges`: state of bridges and webhooks.

use std::time::Duration;

use dunlin_bridge::{BlockingMessage, SkipOutcome, TrafficSnapshot};
use hyper::StatusCode;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::bridge_state::{self, BridgeState};
use crate::call::Call;
use crate::http::parameter::NODE;
use crate::http::reply::{self, Reply};
use crate::peers::replies::NodeReplies;
use crate::route::Route;

/// Time for which a request waits until the blocking message is found. Other nodes wait 30 s for the response.
const SKIP_TIMEOUT: Duration = Duration::from_secs(25);

pub const ROUTES: &[Route] = &[
    Route::get(
        "bridges",
        "Bridges, webhooks and connectors with their state and queue",
        |call| Box::pin(async move { list(&call.admin.name, &bridge_state::all(&call.admin)) }),
    )
    .with_parameters(&[NODE])
    .on_all_nodes(|answers| answers.merge_lists("bridges", None)),
    Route::post(
        "bridges/{name}/reconnect",
        "Restart a bridge, webhook or connector",
        |call| Box::pin(reconnect(call)),
    )
    .with_parameters(&[NODE])
    .on_all_nodes(NodeReplies::first_success),
    Route::post(
        "bridges/{name}/skip",
        "Skip the message that blocks a bridge, webhook or connector",
        |call| Box::pin(skip(call)),
    )
    .with_parameters(&[NODE])
    .on_all_nodes(NodeReplies::first_success),
];

async fn skip(call: Call) -> Reply {
    let name = call.text("name").unwrap_or_default();
    let request = {
        let bridges = call.admin.bridges.borrow();
        bridges.stats_of(name).zip(bridges.request_skip(name))
    };
    let Some((stats, outcome)) = request else {
        return reply::not_found(&format!(
            "no running bridge, webhook or connector is called {name}"
        ));
    };
    let kind = stats.kind;
    let refuse =
        |why: String| reply::error(StatusCode::CONFLICT, &format!("nothing was skipped: {why}"));
    let skipped = match timeout(SKIP_TIMEOUT, outcome).await {
        Ok(Ok(SkipOutcome::Skipped(message))) => Some(message),
        Ok(Ok(SkipOutcome::Unreachable(error))) => {
            return refuse(format!(
                "{kind} {name} fails even without a message: {error}"
            ));
        }
        Ok(Ok(SkipOutcome::NotBlocked) | Err(_)) => {
            return refuse(format!("no message blocks {kind} {name}"));
        }
        Err(_) => None,
    };
    reply::json(&json!({
        "name": name,
        "searching": skipped.is_none(),
        "skipped": skipped.as_ref().map(message),
        "dead_letter_topic": stats.dead_letter_topic,
    }))
}

fn message(message: &BlockingMessage) -> Value {
    json!({
        "topic": message.topic,
        "id": message.id,
        "accepted_at": message.timestamp,
        "messages": message.messages,
        "reason": message.reason,
    })
}

async fn reconnect(call: Call) -> Reply {
    let name = call.text("name").unwrap_or_default();
    if !call.admin.bridges.borrow_mut().mark_for_restart(name) {
        return reply::not_found(&format!("no bridge is called {name}"));
    }
    match call.admin.config.reload().await {
        Ok(_) => reply::no_content(),
        Err(refusal) => refusal,
    }
}

fn list(node: &str, bridges: &[BridgeState]) -> Reply {
    let bridges = bridges.iter().map(|state| {
        let bridge = &state.stats;
        let (sent, received) = (&bridge.status.outgoing, &bridge.status.incoming);
        let last_success = sent.last_delivered.max(received.last_delivered);
        let skipped = bridge.status.last_skipped.as_ref();
        json!({
            "name": bridge.name,
            "kind": bridge.kind,
            "node": node,
            "state": state.condition(),
            "queued_messages": state.queued,
            "queue_limit": state.queue_limit,
            "queued_bytes": state.bytes,
            "queue_limit_bytes": (state.bytes_limit < usize::MAX).then_some(state.bytes_limit),
            "queue_limited_by": if state.is_limited_by_bytes() { "bytes" } else { "messages" },
            "queue_full": state.is_queue_full,
            "queue_dropped": state.queue_dropped,
            "dropped": state.dropped(),
            "last_success_at": last_success.map(|at| at.0),
            "address": bridge.address,
            "topics": bridge.topics,
            "connected": bridge.status.connected,
            "last_error": state.error_text(),
            "blocking_message": bridge.status.blocking.as_ref().map(message),
            "last_skipped_topic": skipped.map(|it| &it.topic),
            "last_skipped_reason": skipped.map(|it| &it.reason),
            "dead_letter_topic": bridge.dead_letter_topic,
            "fallbacks": bridge.status.fallbacks,
            "reconnects": bridge.status.reconnects,
            "in_flight": bridge.status.in_flight,
            "out": direction(sent),
            "in": direction(received),
        })
    });
    reply::json(&json!({ "bridges": bridges.collect::<Vec<_>>(), "missing": [] }))
}

fn direction(traffic: &TrafficSnapshot) -> Value {
    json!({
        "messages": traffic.messages,
        "bytes": traffic.bytes,
        "dropped": traffic.dropped,
        "skipped": traffic.skipped,
        "dead_letters": traffic.dead_letters,
        "filtered": traffic.filtered,
    })
}
