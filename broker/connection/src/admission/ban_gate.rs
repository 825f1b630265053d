//! Makes connecting clients wait while this cluster node doesn't have the ban list.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Reason why this node has no ban list of its own, and must get the list from another node before it accepts clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingBanListReason {
    /// This node has never stored a ban list. That need not mean data loss, because its cluster may never have had
    /// bans.
    NeverStored,
    /// The stored ban list is damaged or deleted.
    Lost,
}

/// Keeps clients from connecting while this node has no ban list and waits to get it from another node.
#[derive(Debug, Default)]
pub struct BanGate {
    missing: Mutex<Option<MissingBanListReason>>,
    opened: Notify,
}

impl BanGate {
    /// Message that tells clients and operators why this node refuses connections while its ban list is missing.
    pub const REASON: &str = "waiting for the bans of another node";

    /// Returns why this node has no ban list, which keeps clients from connecting, or `None` if it has the list.
    pub fn missing(&self) -> Option<MissingBanListReason> {
        *self.missing.lock()
    }

    pub fn close(&self, missing: MissingBanListReason) {
        *self.missing.lock() = Some(missing);
    }

    pub fn open_for_clients(&self) {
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
