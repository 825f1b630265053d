//! `bridges`: state of bridges and webhooks.

use dunlin_bridge::TrafficSnapshot;
use serde_json::{Value, json};

use crate::admin::bridge_state::{self, BridgeState};
use crate::admin::call::Call;
use crate::admin::http::parameter::NODE;
use crate::admin::http::reply::{self, Reply};
use crate::admin::peers::replies::NodeReplies;
use crate::admin::route::Route;

pub const ROUTES: &[Route] = &[
    Route::get(
        "bridges",
        "Bridges, webhooks and connectors with their state and queue",
        |call| {
            Box::pin(async move { list(&call.admin.name, &bridge_state::all(&call.admin).await) })
        },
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
];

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
            "queue_full": state.is_queue_full,
            "queue_dropped": state.queue_dropped,
            "dropped": state.dropped(),
            "last_success_at": last_success.map(|at| at.0),
            "address": bridge.address,
            "topics": bridge.topics,
            "connected": bridge.status.connected,
            "last_error": bridge.status.last_error,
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
