//! Makes connecting clients wait while this cluster node doesn't have the ban list.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Reason why a node needs the bans of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingBans {
    /// The node has never stored a ban list, and its cluster may have none.
    NeverStored,
    /// The stored ban list is damaged or deleted.
    Lost,
}

/// Gate for connecting clients, which is open unless bans are missing.
#[derive(Debug, Default)]
pub struct BanGate {
    missing: Mutex<Option<MissingBans>>,
    opened: Notify,
}

impl BanGate {
    /// Message that tells clients and operators why this node refuses connections while its ban list is missing.
    pub const REASON: &str = "waiting for the bans of another node";

    /// Returns why the gate is closed, or `None` if it is open.
    pub fn missing(&self) -> Option<MissingBans> {
        *self.missing.lock()
    }

    pub fn close(&self, missing: MissingBans) {
        *self.missing.lock() = Some(missing);
    }

    pub fn open(&self) {
        *self.missing.lock() = None;
        self.opened.notify_waiters();
    }

    pub async fn wait_until_open(&self) {
        let opened = self.opened.notified();
        if self.missing().is_some() {
            opened.await;
        }
    }
}
