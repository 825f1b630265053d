//! `clients/{id}` and `client`: describes or disconnects a client.

use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_router::{Router, Session};
use dunlin_text::timestamps::unix_millis;
use hyper::StatusCode;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::public_format;
use super::summary::summary;
use crate::call::Call;
use crate::http::parameter::{NODE, Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::peers::replies::NodeReplies;
use crate::queue_state::ClientQueueState;
use crate::route::Route;

/// Time limit for a connection to return details about its client, and for other nodes to confirm that they received
/// the client's will message.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of past disconnects listed for a client.
const MAX_DISCONNECTS: usize = 10;

/// Client ID in the query string. Browsers remove the IDs `.` and `..` from a path, even if they are percent-encoded.
const ID: Parameter = Parameter::new("id", ParameterType::Text, "Client ID").required();
const SESSION: Parameter = Parameter::new(
    "session",
    ParameterType::Flag,
    "Also delete the session, even if the client is offline",
);

pub const ROUTES: &[Route] = &[
    Route::get("clients/{id}", "One client and its session", |call| {
        Box::pin(details_of(call))
    })
    .with_parameters(&[NODE])
    .on_all_nodes(merge_details),
    Route::delete("clients/{id}", "Disconnect a client (0x98)", |call| {
        Box::pin(disconnect(call))
    })
    .with_parameters(&[SESSION, NODE])
    .on_all_nodes(NodeReplies::first_success),
    Route::get("client", "One client, with its ID as a parameter", |call| {
        Box::pin(details_of(call))
    })
    .with_parameters(&[ID, NODE])
    .on_all_nodes(merge_details),
    Route::delete(
        "client",
        "Disconnect a client, with its ID as a parameter",
        |call| Box::pin(disconnect(call)),
    )
    .with_parameters(&[ID, SESSION, NODE])
    .on_all_nodes(NodeReplies::first_success),
];

fn merge_details(mut answers: NodeReplies) -> Reply {
    let replies = &mut answers.replies;
    replies.iter_mut().for_each(public_format::complete_one);
    // Several nodes can have a session for the same bridge. The connected one belongs to the node that runs it.
    replies.sort_by_key(|reply| reply.value["connected"] != true);
    answers.first_success()
}

fn find(call: &Call) -> Result<Arc<Session>, Reply> {
    let session = call.text("id").and_then(|id| call.admin.router.session(id));
    session.ok_or_else(|| reply::not_found("no session has this client ID"))
}

async fn details_of(call: Call) -> Reply {
    let session = match find(&call) {
        Ok(session) => session,
        Err(refusal) => return refusal,
    };
    let router = &call.admin.router;
    let details = timeout(DETAILS_TIMEOUT, session.details())
        .await
        .ok()
        .flatten();
    let details = details.as_ref();
    let will = details.and_then(|details| details.will.as_ref());
    let disconnects = router.disconnects(&session.client_id, MAX_DISCONNECTS);
    let disconnects = disconnects
        .iter()
        .map(|record| json!({ "cause": record.cause, "at": record.at.0 }));
    let queue = ClientQueueState::read(router, &session);
    let more = json!({
        "keep_alive_seconds": details.map(|details| details.keep_alive),
        "session_expiry_seconds": details
            .map(|details| details.session_expiry)
            .filter(|seconds| *seconds < u32::MAX),
        "inflight": details.map(|details| details.inflight),
        "inflight_limit": details.map(|details| details.inflight_limit),
        "queue_limit": finite(queue.limits.messages),
        "queue_limit_bytes": finite(queue.limits.bytes),
        "queue_full": queue.is_overloaded(),
        "queue_dropped": queue.dropped(),
        "queue_dropped_at": queue.drops.as_ref().map(|drops| unix_millis(drops.at)),
        "received": details.map(|details| details.received),
        "sent": details.map(|details| details.sent),
        "subscriptions": subscriptions(router, &session),
        "will": will.map(|(topic, delay)| json!({
            "topic": topic,
            "delay_seconds": delay.as_secs(),
        })),
        "disconnects": disconnects.collect::<Vec<_>>(),
    });
    let mut client = summary(&call.admin, &session, router.now().monotonic);
    if let (Some(client), Value::Object(more)) = (client.as_object_mut(), more) {
        client.extend(more);
    }
    reply::json(&client)
}

/// Converts a limit for the API: `usize::MAX`, which means unlimited, becomes `None`.
fn finite(limit: usize) -> Option<usize> {
    (limit < usize::MAX).then_some(limit)
}

fn subscriptions(router: &Router, session: &Session) -> Value {
    let mut subscriptions = router.subscriptions_of(session);
    subscriptions.sort_unstable();
    let entries = subscriptions.iter().filter_map(|subscription| {
        let flags = router.subscription_flags(session, subscription)?;
        Some(json!({
            "filter": subscription.as_subscription().filter.as_str(),
            "shared": subscription.as_subscription().share,
            "qos": flags.qos() as u8,
            "no_local": flags.no_local(),
            "retain_as_published": flags.retain_as_published(),
        }))
    });
    entries.collect()
}

async fn disconnect(call: Call) -> Reply {
    let session = match find(&call) {
        Ok(session) => session,
        Err(refusal) => return refusal,
    };
    let what = "disconnected by the operator";
    let was_connected = session.disconnect(ReasonCode::AdministrativeAction, what);
    if call.flag("session") == Some(true) {
        let admin = &call.admin;
        let evicted = admin.router.evict(&session.client_id, &admin.dispatch);
        let receipt = match evicted.await {
            Ok(receipt) => receipt,
            Err(why) => return reply::error(StatusCode::CONFLICT, &why.to_string()),
        };
        if let Some(receipt) = receipt {
            // Waits until other nodes have received the client's will message. Nodes that are unreachable for longer
            // receive it later.
            let _ = timeout(DETAILS_TIMEOUT, receipt.wait()).await;
        }
        return reply::no_content();
    }
    if was_connected {
        reply::no_content()
    } else {
        reply::error(StatusCode::CONFLICT, "the client is not connected")
    }
}
