//! The queue or stream that a request names, and the responses for failed commands.

use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_queues::{FeedId, FeedKind, ManageError};
use tokio::time::{Instant, sleep};

use super::ownership;
use crate::call::Call;
use crate::http::reply::{self, Answer, Reply};

/// Maximum time to retry a status request, which may still be routed to the node of a queue or stream that has just
/// ended.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Returns whether the URL path names a queue or a stream.
pub fn kind_from_path(call: &Call) -> FeedKind {
    if call.contract.path.starts_with("streams/") {
        FeedKind::Stream
    } else {
        FeedKind::Queue
    }
}

/// Returns the ID of the queue or stream named in the URL path, without checking that it exists. An invalid name
/// results in an error response. For a tenant's caller, so does any name but those of the tenant's queues and streams.
pub fn feed_id_from_path(call: &Call) -> Answer<FeedId> {
    let kind = kind_from_path(call);
    let name = call.text("name").unwrap_or_default();
    ownership::check_name(&call.caller, name)?;
    let id = FeedId::new(kind, name).map_err(|error| reply::not_found(&error.to_string()))?;
    if !ownership::is_visible(call, &id) {
        return Err(failure(&id, ManageError::NotFound));
    }
    Ok(id)
}

/// Returns the response for a failed command.
pub fn failure(id: &FeedId, error: ManageError) -> Reply {
    let code = match error {
        ManageError::NotFound => {
            let (kind, name) = (id.kind().as_str(), id.name());
            return reply::not_found(&format!("no {kind} is called {name}"));
        }
        ManageError::Declared | ManageError::NoQueue | ManageError::Full(_) => ErrorCode::Conflict,
        ManageError::Unavailable | ManageError::Disk => ErrorCode::Unavailable,
    };
    reply::error(code, &format!("{id}: {error}"))
}

/// Refuses to change a queue or stream that the configuration declares.
pub fn refuse_configured(call: &Call, id: &FeedId, fix: &str) -> Answer<()> {
    if !call.admin.feeds.is_configured(id) {
        return Ok(());
    }
    let kind = id.kind().as_str();
    Err(reply::conflict(&format!(
        "{id} is declared in `[[{kind}s]]` of the configuration: {fix} on all nodes, and reload them"
    )))
}

/// Returns the number of stored messages and dead letters, or `None` if their node is unavailable.
pub async fn stored_messages(call: &Call, id: &FeedId) -> Option<u64> {
    let deadline = Instant::now() + SETTLE_TIME;
    loop {
        match call.admin.feeds.feeds.status(id).await {
            Ok(status) => return Some(status.messages + status.dead_letters),
            Err(ManageError::NotFound) => return Some(0),
            Err(_) if Instant::now() >= deadline => return None,
            Err(_) => sleep(SETTLE_TIME / 20).await,
        }
    }
}
