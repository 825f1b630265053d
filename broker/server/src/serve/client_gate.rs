//! Refuses clients while a node is starting, and keeps their sockets open while its sessions move to another process.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dunlin_connection::{SessionLocation, SessionLocator, SessionRequest};
use tokio::sync::watch;

/// Adds the start and the end of a node's life to the search for sessions.
pub struct ClientGate {
    locator: Arc<dyn SessionLocator>,
    /// Whether the start of the node is complete. A node that waits for its cluster already has open listeners, but
    /// must not serve clients before its bridges have subscribed.
    is_open: AtomicBool,
    is_moving: watch::Sender<bool>,
}

impl ClientGate {
    /// Creates a closed gate in front of `locator`.
    pub fn new(locator: Arc<dyn SessionLocator>) -> Arc<Self> {
        Arc::new(ClientGate {
            locator,
            is_open: AtomicBool::new(false),
            is_moving: watch::Sender::new(false),
        })
    }

    /// Admits clients from now on.
    pub fn open(&self) {
        self.is_open.store(true, Ordering::Release);
    }

    /// Sets whether the sessions of this node are moving. Meanwhile, clients don't notice the end of their connection.
    pub fn set_moving(&self, is_moving: bool) {
        self.is_moving.send_replace(is_moving);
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
