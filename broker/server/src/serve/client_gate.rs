//! Refuses clients while a node is starting.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dunlin_connection::{SessionLocation, SessionLocator, SessionRequest};

/// Searches for sessions only after the node has started.
pub struct ClientGate {
    locator: Arc<dyn SessionLocator>,
    /// Whether the start of the node is complete. A node that waits for its cluster already has open listeners, but
    /// must not serve clients before its bridges have subscribed.
    is_open: AtomicBool,
}

impl ClientGate {
    /// Creates a closed gate in front of `locator`.
    pub fn new(locator: Arc<dyn SessionLocator>) -> Arc<Self> {
        Arc::new(ClientGate {
            locator,
            is_open: AtomicBool::new(false),
        })
    }

    /// Admits clients from now on.
    pub fn open(&self) {
        self.is_open.store(true, Ordering::Release);
    }
}

impl SessionLocator for ClientGate {
    fn locate<'a>(
        &'a self,
        request: SessionRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<SessionLocation, String>> + 'a>> {
        if self.is_open.load(Ordering::Acquire) {
            self.locator.locate(request)
        } else {
            Box::pin(async { Err("waiting for the cluster".into()) })
        }
    }
}
