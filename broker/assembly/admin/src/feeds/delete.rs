//! Purges and deletes queues and streams.

use dunlin_api::clients::Purged;
use dunlin_api::feeds::Deleted;
use dunlin_catalog::edit::Edit;
use dunlin_managed::catalog::deletions;
use dunlin_queues::ManageError;

use super::request::{failure, feed_id_from_path, refuse_configured, stored_messages};
use crate::access::change;
use crate::call::Call;
use crate::http::reply::Answer;

pub async fn delete(call: &Call) -> Answer<Deleted> {
    let admin = &call.admin;
    let id = feed_id_from_path(call)?;
    refuse_configured(call, &id, "remove it there")?;
    let catalog = admin.catalog.current();
    let is_managed = catalog.has_feed(&id);
    let is_recorded = is_managed || catalog.pending_deletion(&id).is_some();
    let mut stored = None;
    if is_managed {
        stored = stored_messages(call, &id).await;
        change::commit(call, &Edit::DeleteFeed(id.clone()), |_| Ok(())).await?;
    }
    let (deleted, pending) = match deletions::finish(&admin.catalog, &admin.feeds, &id).await {
        // Each node finishes recorded deletions, so others may have deleted some partitions already.
        Ok(deleted) => (deleted.max(stored.unwrap_or(0)), None),
        // Not an error: an empty queue or stream disappears with its definition, and another node may already have
        // finished a recorded deletion.
        Err(ManageError::NotFound) if is_recorded => (stored.unwrap_or(0), None),
        Err(ManageError::Unavailable) if is_recorded => (0, Some(true)),
        Err(error) => return Err(failure(&id, error)),
    };
    let kind = id.kind().as_str();
    tracing::warn!(
        name = id.name(),
        messages = deleted,
        pending,
        "{kind} deleted by an operator"
    );
    Ok(Deleted { deleted, pending })
}

pub async fn purge(call: &Call) -> Answer<Purged> {
    let id = feed_id_from_path(call)?;
    let purged = call.admin.feeds.feeds.purge(&id).await;
    let purged = purged.map_err(|error| failure(&id, error))?;
    tracing::warn!(
        name = id.name(),
        messages = purged,
        "queue purged by an operator"
    );
    Ok(Purged {
        purged,
        other_partitions: None,
    })
}
