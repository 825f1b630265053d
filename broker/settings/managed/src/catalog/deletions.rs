//! Deletes the messages of queues and streams that operators have deleted.
//!
//! A missing definition alone deletes no messages, because it may be a mistake. So a change that removes a definition on
//! purpose also adds a note of the deletion to the catalog. The note stays until the messages are gone. Meanwhile,
//! operators cannot declare the same name again.

use std::rc::Rc;
use std::time::Duration;

use dunlin_catalog::{Catalog, CatalogStore};
use dunlin_queues::{FeedId, ManageError};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::feeds::Declarations;

/// Pause before each background attempt to finish deleting a queue or stream. The operator's request usually finishes
/// the deletion during this pause.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time of one attempt, in case the node with the messages fails during it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Deletes the messages of a queue or stream that has no definition, and removes the note of its pending deletion. Returns
/// the number of deleted messages.
///
/// # Errors
/// There are no messages, their node is unavailable, or a configuration declares the name.
pub async fn finish(
    store: &CatalogStore,
    declarations: &Declarations,
    id: &FeedId,
) -> Result<u64, ManageError> {
    let deletion = store.current().pending_deletion(id);
    let outcome = if declarations.is_configured(id) {
        Err(ManageError::Declared)
    } else {
        let attempt = timeout(ATTEMPT_TIMEOUT, declarations.feeds.delete(id)).await;
        attempt.unwrap_or(Err(ManageError::Unavailable))
    };
    let is_gone = matches!(outcome, Ok(_) | Err(ManageError::NotFound));
    // Also cancel the pending deletion if the configuration file now declares a queue or stream of this name.
    // Otherwise, the deletion would be retried once that definition is removed, and would delete the new messages.
    if let Some(version) = deletion
        && (is_gone || declarations.is_configured(id))
    {
        remove_pending_deletion(store, id, version).await;
    }
    outcome
}

/// Finishes the deletions whose requests have failed or were interrupted. Each node runs this until it stops.
pub async fn retry_pending_deletions(store: Rc<CatalogStore>, declarations: Rc<Declarations>) {
    while store.is_writable() {
        let catalog = store.current();
        if catalog.pending_deletions().is_empty() {
            store.wait_for(catalog.version + 1).await;
            continue;
        }
        sleep(RETRY_INTERVAL).await;
        let mut attempts = JoinSet::new();
        for id in store.current().pending_deletions().into_keys() {
            attempts.spawn_local(try_finish(store.clone(), declarations.clone(), id));
        }
        attempts.join_all().await;
    }
}

async fn try_finish(store: Rc<CatalogStore>, declarations: Rc<Declarations>, id: FeedId) {
    if let Ok(messages) = finish(&store, &declarations, &id).await {
        let kind = id.kind().as_str();
        tracing::warn!(
            name = id.name(),
            messages,
            "removed the remaining messages of a deleted {kind}"
        );
    }
}

async fn remove_pending_deletion(store: &CatalogStore, id: &FeedId, version: u64) {
    let prepare = |base: &Catalog| {
        // Another node may have been faster, and the name may even have been declared and deleted again.
        if base.pending_deletion(id) != Some(version) {
            return Err(());
        }
        let mut next = base.next();
        next.finish_deletion(id);
        Ok(next)
    };
    if let Ok((_, Err(error))) = store.change(None, prepare).await {
        tracing::warn!(
            name = id.name(),
            %error,
            "cannot remove the record of a finished deletion of a queue or stream, retrying; until then, its name \
             cannot be declared again through the API"
        );
    }
}
