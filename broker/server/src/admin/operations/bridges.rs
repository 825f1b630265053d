//! `bridges`: state of bridges and webhooks.

use dunlin_bridge::TrafficSnapshot;
use serde_json::{Value, json};

use crate::admin::call::Call;
use crate::admin::http::parameter::NODE;
use crate::admin::http::reply::{self, Reply};
use crate::admin::peers::replies::NodeReplies;
use crate::admin::route::Route;
use crate::bridges::BridgeStats;

pub const ROUTES: &[Route] = &[
    Route::get("bridges", "Bridges and their state", |call| {
        Box::pin(async move { list(&call.admin.name, &call.admin.bridges.borrow().stats()) })
    })
    .with_parameters(&[NODE])
    .on_all_nodes(|answers| answers.merge_lists("bridges", None)),
    Route::post("bridges/{name}/reconnect", "Reconnect a bridge", |call| {
        Box::pin(reconnect(call))
    })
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

fn list(node: &str, bridges: &[BridgeStats]) -> Reply {
    let bridges = bridges.iter().map(|bridge| {
        let skipped = bridge.status.last_skipped.as_ref();
        json!({
            "name": bridge.name,
            "node": node,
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
            "out": direction(&bridge.status.outgoing),
            "in": direction(&bridge.status.incoming),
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
