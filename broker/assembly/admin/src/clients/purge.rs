//! `client/purge` and `bridges/{name}/purge`: empty a queue.

use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::clients::Purged;
use dunlin_config::remote_systems::local_client_id;
use dunlin_router::NODE_CLIENT_ID_PREFIX;
use hyper::StatusCode;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::details::refuse_queue_or_stream_client_id;
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::peers::replies::{NodeReplies, NodeReply};
use crate::{bridge_state, tenant_scope};

/// Maximum time that a purge request waits for the disk. Below the 30 s for which a forwarding node waits.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Adds up the results of the nodes with partitions of a remote system. Fails unless all partitions were purged.
pub fn add_up(mut replies: NodeReplies) -> Answer<Purged> {
    let has_failed =
        |reply: &NodeReply| !reply.status.is_success() && reply.status != StatusCode::NOT_FOUND;
    if replies.replies.iter().any(has_failed) {
        replies.replies.retain(has_failed);
    }
    let parts = replies
        .replies
        .iter()
        .filter_map(NodeReply::parse::<Purged>);
    let sum = parts.reduce(|mut sum, part| {
        sum.purged += part.purged;
        let others = part.other_partitions.unwrap_or_default();
        sum.other_partitions
            .get_or_insert_default()
            .retain(|index| others.contains(index));
        sum
    });
    let mut sum = sum.ok_or_else(|| replies.first_success())?;
    let missed = sum.other_partitions.take().unwrap_or_default().len();
    if missed > 0 {
        let what = format!(
            "deleted {} messages, but {missed} partitions were not purged, because they are moving or their nodes did not \
             reply: try again, on all nodes",
            sum.purged
        );
        return Err(reply::error(ErrorCode::Unavailable, &what));
    }
    Ok(sum)
}

pub async fn purge_client_queue(call: &Call) -> Answer<Purged> {
    tenant_scope::check_name(&call.caller, call.text("id").unwrap_or_default())?;
    // Refuse the client IDs of the internal sessions that buffer messages on their way to another node. Purging one
    // would delete the messages of many clients.
    let id = call
        .text("id")
        .filter(|id| !id.starts_with(NODE_CLIENT_ID_PREFIX));
    purge(call, id.unwrap_or_default()).await
}

pub async fn purge_bridge_queue(call: &Call) -> Answer<Purged> {
    let name = call.text("name").unwrap_or_default();
    let partitions = bridge_state::stats_by_name(&call.admin, name);
    if partitions.is_empty() {
        let what = format!("no running bridge, webhook or connector is called {name}");
        return Err(reply::not_found(&what));
    }
    let local = || {
        partitions
            .iter()
            .filter_map(|stats| stats.partition.as_ref())
    };
    let count = local()
        .next()
        .map_or(0, |partition| partition.partitioning().count());
    let is_elsewhere = |index: &u16| local().all(|partition| partition.index() != *index);
    let others = Vec::from_iter((0..count).filter(is_elsewhere));
    let mut purged = 0;
    for stats in partitions {
        purged += purge(call, &local_client_id(&stats.session_name()))
            .await?
            .purged;
    }
    Ok(Purged {
        purged,
        other_partitions: (!others.is_empty()).then_some(others),
    })
}

async fn purge(call: &Call, client_id: &str) -> Answer<Purged> {
    refuse_queue_or_stream_client_id(client_id)?;
    let session = call.admin.router.session(client_id);
    let session = session.ok_or_else(|| reply::not_found("no session has this client ID"))?;
    let dispatch = call.admin.dispatch.clone();
    // The task continues if the request is cancelled.
    let purging = spawn_local(async move {
        let messages = dunlin_router::purge(&session, &dispatch).await?;
        tracing::warn!(
            client_id = &*session.client_id,
            messages,
            "queue purged by an operator"
        );
        Some(messages as u64)
    });
    match timeout(TIMEOUT, purging).await {
        Ok(Ok(Some(purged))) => Ok(Purged {
            purged,
            other_partitions: None,
        }),
        Ok(_) => Err(reply::conflict(
            "the session is moving to another node: try again",
        )),
        Err(_) => {
            let what = "timeout while writing to data_dir: the queue is still being purged";
            Err(reply::error(ErrorCode::Unavailable, what))
        }
    }
}
