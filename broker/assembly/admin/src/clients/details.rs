//! `clients/{id}` and `client`: describes or disconnects a client.

use std::sync::Arc;
use std::time::Duration;

use dunlin_api::clients::{
    ClientDetails, ClientSession, Disconnect, NodeClientDetails, SubscriptionDetails, Will,
};
use dunlin_codec::ReasonCode;
use dunlin_router::{Router, Session, is_feed_client_id};
use dunlin_text::timestamps::unix_millis;
use tokio::time::timeout;

use super::summary::summary;
use crate::call::Call;
use crate::forecast::QueueForecast;
use crate::http::reply::{self, Answer};
use crate::peers::replies::{NodeReplies, NodeReply};
use crate::queue_state::{ClientQueueState, finite_limit};
use crate::route::NoContent;
use crate::tenant_scope;

/// Time limit for a connection to return details about its client, and for other nodes to confirm that they received
/// the client's will message.
pub(super) const DETAILS_TIMEOUT: Duration = Duration::from_secs(1);
/// Cause in the DISCONNECT of a client that an operator disconnects.
pub(super) const DISCONNECTED_BY_OPERATOR: &str = "disconnected by the operator";
/// Maximum number of past disconnects listed for a client.
const MAX_DISCONNECTS: usize = 10;

pub fn merge_details(answers: NodeReplies) -> Answer<ClientDetails> {
    let found = answers.replies.iter().filter_map(NodeReply::parse);
    let found = found.map(|details: NodeClientDetails| ClientDetails::from(details));
    // Several nodes can have a session for the same bridge. The connected one belongs to the node that runs it.
    let Some(mut best) = found.min_by_key(|details| !details.session.client.connected) else {
        return Err(answers.first_success());
    };
    if !best.session.client.connected {
        best.missing = answers.unanswered();
    }
    Ok(best)
}

/// Refuses the client IDs under which declared queues and streams keep their messages.
pub fn refuse_queue_or_stream_client_id(client_id: &str) -> Answer<()> {
    if is_feed_client_id(client_id) {
        return Err(reply::not_found(
            "this ID is reserved for a queue or stream: use `dunlin queues` or `dunlin streams`",
        ));
    }
    Ok(())
}

fn find(call: &Call) -> Answer<Arc<Session>> {
    let id = call.text("id").unwrap_or_default();
    tenant_scope::check_name(&call.caller, id)?;
    refuse_queue_or_stream_client_id(id)?;
    let session = call.admin.router.session(id);
    session.ok_or_else(|| reply::not_found("no session has this client ID"))
}

pub async fn details_of(call: &Call) -> Answer<NodeClientDetails> {
    let (session, router) = (find(call)?, &call.admin.router);
    let details = timeout(DETAILS_TIMEOUT, session.details()).await;
    let details = details.as_ref().ok().and_then(Option::as_ref);
    let will = details.and_then(|details| details.will.as_ref());
    let expiry = details.map(|details| details.session_expiry);
    let disconnects = router.disconnects(&session.client_id, MAX_DISCONNECTS);
    let disconnects = disconnects.into_iter().map(|record| Disconnect {
        cause: record.cause.into(),
        at: router.read_clock().date_ms(record.at),
    });
    let queue = ClientQueueState::read(router, &session);
    let forecast = QueueForecast::read(&call.admin, &session);
    Ok(NodeClientDetails {
        subscriptions: subscriptions(router, &session),
        session: ClientSession {
            client: summary(&call.admin, &session, router.now().monotonic),
            keep_alive_seconds: details.map(|details| details.keep_alive),
            session_expiry_seconds: expiry.filter(|seconds| *seconds < u32::MAX),
            inflight: details.map(|details| details.inflight),
            inflight_limit: details.map(|details| details.inflight_limit),
            // If only `limits.disk` limits the queue, as by default, report `u32::MAX`: scripts expect a number.
            queue_limit: finite_limit(queue.limits.messages).or(queue
                .limits
                .lifted
                .messages
                .then_some(u32::MAX.into())),
            queue_limit_bytes: Some(finite_limit(queue.limits.total_bytes())),
            queue_full: Some(queue.is_overloaded()),
            queue_dropped: Some(queue.dropped()),
            queue_dropped_at: Some(queue.drops.map(|drops| unix_millis(drops.at))),
            when_full: Some(queue.limits.when_full.as_str().into()),
            queue_age_seconds: Some(forecast.age),
            queue_full_in_seconds: Some(forecast.full_in),
            queue_drained_in_seconds: Some(forecast.drained_in),
            will: will.map(|(topic, delay)| Will {
                topic: topic.to_string(),
                delay_seconds: delay.as_secs(),
            }),
            disconnects: disconnects.collect(),
        },
    })
}

fn subscriptions(router: &Router, session: &Session) -> Vec<SubscriptionDetails> {
    let mut subscriptions = router.subscriptions_of(session);
    subscriptions.sort_unstable();
    let entries = subscriptions.iter().filter_map(|subscription| {
        let flags = router.subscription_flags(session, subscription)?;
        Some(SubscriptionDetails {
            filter: subscription.as_subscription().filter.as_str().into(),
            shared: subscription.as_subscription().share.map(Into::into),
            qos: flags.qos() as u8,
            no_local: flags.no_local(),
            retain_as_published: flags.retain_as_published(),
        })
    });
    entries.collect()
}

pub async fn disconnect(call: &Call) -> Answer<NoContent> {
    let (session, admin) = (find(call)?, &call.admin);
    let was_connected =
        session.disconnect(ReasonCode::AdministrativeAction, DISCONNECTED_BY_OPERATOR);
    if call.flag("session") == Some(true) {
        let evicted = admin.router.evict(&session.client_id, &admin.dispatch);
        let receipt = evicted
            .await
            .map_err(|why| reply::conflict(&why.to_string()))?;
        if let Some(receipt) = receipt {
            // Waits until other nodes have received the client's will message. Nodes that are unreachable for longer
            // receive it later.
            let _ = timeout(DETAILS_TIMEOUT, receipt.wait()).await;
        }
    } else if !was_connected {
        return Err(reply::conflict("the client is not connected"));
    }
    Ok(NoContent)
}
