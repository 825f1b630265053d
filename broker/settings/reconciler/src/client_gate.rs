//! Refuses clients while a node is starting, and delays them until it has applied missed changes of users and rules.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use dunlin_catalog::CatalogWaiter;
use dunlin_connection::{LocateError, Relays, SessionLocation, SessionLocator, SessionRequest};

/// [`SessionLocator`] that refuses clients until the node has started, and then passes them to the wrapped locator.
pub struct ClientGate {
    locator: Arc<dyn SessionLocator>,
    /// Makes a connecting client wait until this node has applied the latest users and access rules. Unset until the
    /// node has finished starting, and all clients are refused until then, because the listeners may be open before the
    /// bridges have subscribed.
    access_update_waiter: OnceLock<CatalogWaiter>,
}

impl ClientGate {
    /// Creates a closed gate in front of `locator`.
    pub fn new(locator: Arc<dyn SessionLocator>) -> Arc<Self> {
        Arc::new(ClientGate {
            locator,
            access_update_waiter: OnceLock::new(),
        })
    }

    /// Admits clients from now on.
    pub fn open(&self, access_update_waiter: CatalogWaiter) {
        self.access_update_waiter
            .get_or_init(|| access_update_waiter);
    }
}

impl SessionLocator for ClientGate {
    fn relays(&self) -> &Arc<Relays> {
        self.locator.relays()
    }

    fn locate<'a>(
        &'a self,
        request: SessionRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<SessionLocation, LocateError>> + 'a>> {
        Box::pin(async move {
            let access_update_waiter = self
                .access_update_waiter
                .get()
                .ok_or(LocateError::Starting)?;
            // Locate the session before waiting for current users and rules: `locate` may wait until a node that was
            // cut off is ready again, and only then does the node learn of missed changes. Connections check their user
            // again after this call.
            let is_relayed = request.is_relayed;
            let location = self.locator.locate(request).await?;
            if access_update_waiter.wait_until_up_to_date(is_relayed).await {
                Ok(location)
            } else {
                Err(LocateError::OutdatedAccess)
            }
        })
    }

    fn timeout_error(&self) -> LocateError {
        self.locator.timeout_error()
    }
}
