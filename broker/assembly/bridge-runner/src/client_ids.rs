//! Keeps the default client IDs of bridges in the catalog, so that remote brokers recognize a bridge on any host.
//!
//! A bridge whose ID cannot be stored runs anyway. Otherwise it would miss local messages during the update of a cluster,
//! and couldn't empty the queue that has filled a disk.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use dunlin_catalog::{Catalog, CatalogStore, CommitError};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::sleep;

/// Maximum number of requests that wait, and of IDs in one change of the catalog.
const MAX_REQUESTS: usize = 256;
/// Interval at which a running bridge tries again to store its ID.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Handle through which the threads of bridges get their client IDs.
#[derive(Clone)]
pub struct ClientIds(mpsc::Sender<Request>);

/// Client ID that a bridge has to use.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    pub id: String,
    /// Whether the ID is not stored yet, but can be later.
    pub is_pending: bool,
}

struct Request {
    bridge: String,
    /// ID for a bridge that has no stored one.
    first_id: String,
    reply: oneshot::Sender<Choice>,
}

impl ClientIds {
    /// Starts the task that stores the IDs. Call it before `catalog` follows a cluster, so that a joining broker brings
    /// the IDs that the cluster lacks.
    pub fn start(catalog: Rc<CatalogStore>) -> Self {
        let (sender, requests) = mpsc::channel(MAX_REQUESTS);
        let own_ids = catalog.current().bridge_ids();
        spawn_local(serve(catalog, own_ids, requests));
        ClientIds(sender)
    }

    /// Returns the stored ID of a bridge, or else tries to store `first_id`. Never returns if the broker has stopped.
    pub(crate) async fn choose(&self, bridge: &str, first_id: &str) -> Choice {
        let (reply, choice) = oneshot::channel();
        let request = Request {
            bridge: bridge.into(),
            first_id: first_id.into(),
            reply,
        };
        // A failure drops `reply`, which the next step notices.
        let _ = self.0.send(request).await;
        match choice.await {
            Ok(choice) => choice,
            Err(_) => pending().await,
        }
    }

    /// Stores the pending ID of a running bridge as soon as possible, and then waits forever.
    pub(crate) async fn store_later(&self, bridge: &str, mut id: Option<String>) -> Infallible {
        while let Some(pending_id) = id {
            sleep(RETRY_INTERVAL).await;
            let choice = self.choose(bridge, &pending_id).await;
            id = choice.is_pending.then_some(pending_id);
        }
        pending().await
    }
}

async fn serve(
    catalog: Rc<CatalogStore>,
    own_ids: BTreeMap<String, String>,
    mut requests: mpsc::Receiver<Request>,
) {
    let mut batch = Vec::new();
    let mut has_failed = false;
    while requests.recv_many(&mut batch, MAX_REQUESTS).await > 0 {
        for request in &mut batch {
            if let Some(id) = own_ids.get(&request.bridge) {
                request.first_id.clone_from(id);
            }
        }
        let can_store = catalog.is_writable() && catalog.supports_version_7();
        if can_store {
            let outcome = store_missing(&catalog, &batch).await;
            if let Err(error) = &outcome
                && !has_failed
            {
                tracing::warn!(
                    %error,
                    "cannot store the client ID of a bridge, retrying; until then, the bridge gets another ID on another host"
                );
            }
            has_failed = outcome.is_err();
        }
        let current = catalog.current();
        for request in batch.drain(..) {
            let stored = current.bridge_id(&request.bridge);
            let is_stored = can_store && stored.is_some();
            // Sending fails if the bridge has stopped.
            let _ = request.reply.send(Choice {
                id: stored.unwrap_or(request.first_id),
                is_pending: catalog.is_writable() && !is_stored,
            });
        }
    }
}

async fn store_missing(catalog: &CatalogStore, batch: &[Request]) -> Result<(), CommitError> {
    let prepare = |base: &Catalog| {
        let mut next: Option<Catalog> = None;
        for request in batch {
            if base.bridge_id(&request.bridge).is_none() {
                let next = next.get_or_insert_with(|| base.next());
                next.set_bridge_id(&request.bridge, &request.first_id);
            }
        }
        next.ok_or(())
    };
    // Bridges that have an ID must not wait for other changes of the catalog.
    if prepare(&catalog.current()).is_err() {
        return Ok(());
    }
    match catalog.change(None, prepare).await {
        Ok((_, outcome)) => outcome,
        Err(()) => Ok(()),
    }
}

#[cfg(test)]
mod tests;
