//! `bridges`: state of bridges and webhooks.

use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::bridges::{self as api, Bridge, Bridges, Skipped, Traffic};
use dunlin_bridge::{BlockingMessage, SkipOutcome, TrafficSnapshot};
use dunlin_bridge_runner::RestartError;
use dunlin_time::ClockReading;
use tokio::time::timeout;

use super::bridge_partitions::merge_partitions;
use crate::bridge_state::{self, BridgeState};
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::peers::replies::{NodeReplies, NodeReply};
use crate::queue_state::finite_limit;
use crate::route::NoContent;

/// Maximum time that `POST bridges/{name}/skip` waits while the bridge looks for the message that its remote system
/// keeps rejecting. Below the 30 s for which a node waits when it forwards an API request.
const BLOCKING_MESSAGE_SEARCH_TIMEOUT: Duration = Duration::from_secs(25);

pub async fn skip_blocking_message(call: &Call) -> Answer<Skipped> {
    let name = call.text("name").unwrap_or_default();
    let partitions = bridge_state::stats_by_name(&call.admin, name).into_iter();
    let blocked =
        partitions.min_by_key(|stats| (stats.status.blocking.is_none(), stats.status.connected));
    let request = blocked.and_then(|stats| {
        let outcome = call
            .admin
            .bridges
            .borrow()
            .request_skip_of_blocking_message(&stats.session_name())?;
        Some((stats, outcome))
    });
    let Some((stats, outcome)) = request else {
        let what = format!("no running bridge, webhook or connector is called {name}");
        return Err(reply::not_found(&what));
    };
    let kind = stats.kind;
    let refuse = |why: String| Err(reply::conflict(&format!("nothing was skipped: {why}")));
    let skipped = match timeout(BLOCKING_MESSAGE_SEARCH_TIMEOUT, outcome).await {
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
    Ok(Skipped {
        name: name.into(),
        searching: skipped.is_none(),
        skipped: skipped.map(message),
        dead_letter_topic: stats.dead_letter_topic,
        kept: Some(call.admin.router.supports_feeds()),
    })
}

fn message(message: BlockingMessage) -> api::BlockingMessage {
    api::BlockingMessage {
        topic: message.topic,
        id: message.id,
        accepted_at: message.timestamp,
        messages: message.messages,
        reason: message.reason,
    }
}

pub async fn reconnect(call: &Call) -> Answer<NoContent> {
    let name = call.text("name").unwrap_or_default();
    let Err(error) = call.admin.bridges.borrow_mut().restart(name) else {
        return Ok(NoContent);
    };
    let code = match error {
        RestartError::Unknown(_) => ErrorCode::NotFound,
        RestartError::Settings(_) => ErrorCode::InvalidSettings,
        RestartError::Thread(_) => ErrorCode::Unavailable,
    };
    Err(reply::error(code, &error.to_string()))
}

/// Combines the results of restarting a remote system or plugin. A success on one node doesn't hide a failure on another.
pub fn merge_restarts(answers: NodeReplies) -> Answer<NoContent> {
    let is_success = |reply: &NodeReply| reply.status.is_success();
    let has_failed = |reply: &&NodeReply| {
        !is_success(reply) && !matches!(reply.code(), ErrorCode::NotFound | ErrorCode::Starting)
    };
    if let Some(failed) = answers.replies.iter().find(has_failed) {
        let error = failed.error().unwrap_or_else(|| "refused".into());
        let what = format!("failed on {}: {error}", failed.node);
        return Err(reply::error(failed.code(), &what));
    }
    if answers.replies.iter().any(is_success) {
        return Ok(NoContent);
    }
    Err(answers.first_success())
}

pub async fn list(call: &Call) -> Answer<Bridges> {
    let states = bridge_state::all(&call.admin).into_iter();
    let clock = call.admin.router.read_clock();
    let bridges = merge_partitions(states.map(|state| describe(&call.admin.name, state, clock)));
    let missing = Vec::new();
    Ok(Bridges { bridges, missing })
}

pub fn merge(answers: NodeReplies) -> Answer<Bridges> {
    let (bridges, missing) = answers.join(|part: Bridges| part.bridges)?;
    let bridges = merge_partitions(bridges);
    Ok(Bridges { bridges, missing })
}

fn describe(node: &str, state: BridgeState, clock: ClockReading) -> Bridge {
    let status = &state.stats.status;
    let (sent, received) = (&status.outgoing, &status.incoming);
    let last_success = sent.last_delivered.max(received.last_delivered);
    let (skipped, by_bytes) = (status.last_skipped.as_ref(), state.is_limited_by_bytes());
    let partition = state
        .stats
        .partition
        .as_ref()
        .map(|partition| api::BridgePartition {
            index: partition.index(),
            node: node.into(),
            state: state.condition().into(),
            queued_messages: state.queued as u64,
        });
    Bridge {
        node: node.into(),
        partitions: partition.map(|partition| vec![partition]),
        state: Some(state.condition().into()),
        queued_messages: Some(state.queued as u64),
        dead_letters: Some(state.stats.dead_letters),
        queue_limit: Some(state.queue_limit as u64),
        queued_bytes: Some(state.bytes as u64 + status.taken_bytes),
        queue_limit_bytes: Some(finite_limit(state.bytes_limit)),
        queue_limited_by: Some(if by_bytes { "bytes" } else { "messages" }.into()),
        queue_full: Some(state.is_queue_full),
        queue_dropped: Some(state.queue_dropped),
        when_full: Some(state.when_full.as_str().into()),
        queue_age_seconds: Some(state.forecast.age),
        queue_full_in_seconds: Some(state.forecast.full_in),
        queue_drained_in_seconds: Some(state.forecast.drained_in),
        dropped: Some(state.dropped()),
        last_success_at: Some(last_success.map(|at| clock.date_ms(at))),
        remote_client_id: Some(status.client_id.clone()),
        connected: status.connected,
        last_error: state.error_text(),
        blocking_message: Some(status.blocking.clone().map(message)),
        last_skipped_topic: skipped.map(|it| it.topic.clone()),
        last_skipped_reason: skipped.map(|it| it.reason.clone()),
        fallbacks: status.fallbacks.iter().map(ToString::to_string).collect(),
        reconnects: status.reconnects,
        in_flight: status.in_flight,
        out: traffic_for_api(sent),
        r#in: traffic_for_api(received),
        name: state.stats.name,
        kind: Some(state.stats.kind.into()),
        address: state.stats.address,
        topics: state.stats.topics,
        dead_letter_topic: state.stats.dead_letter_topic,
    }
}

fn traffic_for_api(traffic: &TrafficSnapshot) -> Traffic {
    Traffic {
        messages: traffic.messages,
        bytes: traffic.bytes,
        dropped: traffic.dropped,
        skipped: traffic.skipped,
        dead_letters: traffic.dead_letters,
        filtered: traffic.filtered,
    }
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_restart_fails_if_it_fails_on_any_node() {
        for (statuses, expected) in [
            ([404, 204], None),
            ([204, 422], Some(422)),
            ([404, 404], Some(404)),
        ] {
            let replies = statuses.map(|status| NodeReply {
                node: "a".into(),
                status: StatusCode::from_u16(status).expect("a status"),
                value: Value::Null,
            });
            let merged = merge_restarts(NodeReplies {
                replies: replies.into(),
                missing: Vec::new(),
                limit: 1,
            });
            assert_eq!(merged.err().map(|reply| reply.status().as_u16()), expected);
        }
    }
}
