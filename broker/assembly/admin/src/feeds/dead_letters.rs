//! `queues/{name}/dead-letters` and `bridges/{name}/dead-letters`: lists dead letters, sends them again or deletes them.

use dunlin_api::feeds::{
    DeadLetter, DeadLetterSelection, DeadLetters, Deleted, Retried, SKIP_LETTERS,
};
use dunlin_api::parameter::AFTER;
use dunlin_queues::{FeedId, ManageError, Selection};

use super::request::{self, feed_id_from_path};
use super::stored;
use crate::call::Call;
use crate::http::reply::{self, Answer, Reply};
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
    let id = owner_from_path(call)?;
    let read = async |from, limit| {
        let letters = call.admin.feeds.feeds.dead_letters(&id, from, limit).await;
        letters.map_err(|error| failure(&id, error))
    };
    let feeds = &call.admin.feeds.feeds;
    let mut from: u64 = call.number(AFTER.name).unwrap_or(0);
    if let Some(count) = call.number(SKIP_LETTERS.name) {
        let position = feeds.position_after_dead_letters(&id, count).await;
        from = from.max(position.map_err(|error| failure(&id, error))?);
    }
    let mut letters = read(from, call.limit()).await?;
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
        // A message that can't be retried is only of use with its whole payload.
        message: if letter.is_incoming {
            stored::with_full_payload(&call.caller, &letter.message)
        } else {
            stored::preview(&call.caller, &letter.message)
        },
        incoming: letter.is_incoming.then_some(true),
        partition: letter.partition,
        id: letter.id,
        explanation: Some(dunlin_queues::explain_failure(&letter.reason)),
        reason: letter.reason,
        worker: letter.consumer,
        deliveries: letter.deliveries,
        failed_at: letter.failed_ms,
    });
    let status = feeds.status(&id).await;
    let status = status.map_err(|error| failure(&id, error))?;
    Ok(DeadLetters {
        total: Some(status.dead_letters),
        dead_letters: letters.collect(),
        next: following.map(|letter| letter.position.to_string()),
    })
}

pub async fn retry(call: &Call, body: DeadLetterSelection) -> Answer<Retried> {
    let id = owner_from_path(call)?;
    let feeds = &call.admin.feeds.feeds;
    let retried = feeds.retry_dead_letters(&id, selection(body)?).await;
    let retried = retried.map_err(|error| failure(&id, error))?;
    Ok(Retried { retried })
}

pub async fn delete(call: &Call, body: DeadLetterSelection) -> Answer<Deleted> {
    let id = owner_from_path(call)?;
    let feeds = &call.admin.feeds.feeds;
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

/// Returns the queue, bridge, webhook or connector named in the URL path.
fn owner_from_path(call: &Call) -> Answer<FeedId> {
    if !call.contract.path.starts_with("bridges/") {
        return feed_id_from_path(call);
    }
    let name = call.text("name").unwrap_or_default();
    let id = FeedId::of_remote_system(name);
    // Without its invalid suffix, the name would select all partitions.
    if id.partition().is_none() && id.name() != name {
        return Err(reply::not_found(&format!(
            "no bridge, webhook, connector or partition is called {name}"
        )));
    }
    Ok(id)
}

/// Returns the response for a failed command.
fn failure(id: &FeedId, error: ManageError) -> Reply {
    if !id.is_remote_system() {
        return request::failure(id, error);
    }
    let name = id.name();
    match error {
        ManageError::NotFound => {
            reply::not_found(&format!("no bridge, webhook or connector is called {name}"))
        }
        ManageError::NoQueue => reply::conflict(&format!(
            "{name} has no queue for these dead letters: configure it again with the same partitions"
        )),
        ManageError::Full(retried) => reply::conflict(&format!(
            "the queue of {name} became full after {retried} dead letters were moved back into it: wait until it has \
             room or raise its limit or limits.disk, then repeat the command"
        )),
        _ => request::failure(id, error),
    }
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
