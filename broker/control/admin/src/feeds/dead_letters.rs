//! `queues/{name}/dead-letters`: lists dead letters, sends them again or deletes them.

use dunlin_api::feeds::{DeadLetter, DeadLetterSelection, DeadLetters, Deleted, Retried};
use dunlin_queues::{FeedKind, Selection};

use super::request::{failure, feed_id_from_path, page_start};
use super::stored;
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::request_body::BodyLimits;
use crate::tenant_scope;

/// Maximum number of IDs in a request.
const MAX_IDS: usize = 1000;
/// Limits of a selection. Some IDs too many still get the error that names their limit.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    bytes: MAX_IDS * 256,
    values: 2 * MAX_IDS,
    ..BodyLimits::SMALL
};

pub async fn list(call: &Call) -> Answer<DeadLetters> {
    let id = feed_id_from_path(call, FeedKind::Queue)?;
    let read = async |from, limit| {
        let letters = call.admin.feeds.feeds.dead_letters(&id, from, limit).await;
        letters.map_err(|error| failure(&id, error))
    };
    let mut letters = read(page_start(call).unwrap_or(0), call.limit()).await?;
    // Read one more dead letter to find out whether another page follows. A short page isn't necessarily the last one,
    // because large messages shorten it.
    let following = match letters.last() {
        Some(last) => read(last.position + 1, 1).await?.pop(),
        None => None,
    };
    // The operator may have given the queue other topics in the past.
    letters.retain(|letter| tenant_scope::owns(&call.caller, letter.message.topic()));
    for letter in &mut letters {
        if !tenant_scope::owns(&call.caller, &letter.consumer) {
            letter.consumer.clear();
        }
    }
    let letters = letters.into_iter().map(|letter| DeadLetter {
        message: stored::preview(&call.caller, &letter.message),
        id: letter.id,
        explanation: Some(dunlin_queues::explain_failure(&letter.reason)),
        reason: letter.reason,
        worker: letter.consumer,
        deliveries: letter.deliveries,
        failed_at: letter.failed_ms,
    });
    Ok(DeadLetters {
        dead_letters: letters.collect(),
        next: following.map(|letter| letter.position.to_string()),
    })
}

pub async fn retry(call: &Call, body: DeadLetterSelection) -> Answer<Retried> {
    let (id, feeds) = (
        feed_id_from_path(call, FeedKind::Queue)?,
        &call.admin.feeds.feeds,
    );
    let retried = feeds.retry_dead_letters(&id, selection(body)?).await;
    let retried = retried.map_err(|error| failure(&id, error))?;
    Ok(Retried { retried })
}

pub async fn delete(call: &Call, body: DeadLetterSelection) -> Answer<Deleted> {
    let (id, feeds) = (
        feed_id_from_path(call, FeedKind::Queue)?,
        &call.admin.feeds.feeds,
    );
    let deleted = feeds.delete_dead_letters(&id, selection(body)?).await;
    let deleted = deleted.map_err(|error| failure(&id, error))?;
    tracing::warn!(
        name = id.name(),
        messages = deleted,
        "dead letters deleted by an operator"
    );
    Ok(Deleted {
        deleted,
        pending: None,
    })
}

fn selection(body: DeadLetterSelection) -> Answer<Selection> {
    match (body.all, body.ids.len()) {
        (true, 0) => Ok(Selection::All),
        (false, 1..=MAX_IDS) => Ok(Selection::Ids(body.ids)),
        _ => Err(reply::bad_request(&format!(
            "set either `all` to true, or `ids` to at most {MAX_IDS} IDs"
        ))),
    }
}
