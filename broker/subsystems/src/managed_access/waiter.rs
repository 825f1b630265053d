//! Makes new clients wait until this node has applied the managed document of its cluster.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::settings_progress::SettingsProgress;
use crate::ports::ManagedAccessLog;

/// Maximum time to wait until a version of the metadata log is in effect on this node.
const APPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Maximum time to wait until a failover instance has got new settings from its parent, and has applied them.
const PARENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Lets any thread wait until this node has applied the users and rules of its metadata log.
pub struct AccessUpdateWaiter {
    pub(super) log: Option<Box<dyn ManagedAccessLog>>,
    pub(super) applied: watch::Receiver<u64>,
    pub(super) settings: SettingsProgress,
    pub(super) is_failover: bool,
}

impl AccessUpdateWaiter {
    /// Waits until this node has applied the latest users and rules. Returns `false` if they are still outdated after a
    /// short time, or if the managed settings are outdated.
    pub async fn wait_until_up_to_date(&self) -> bool {
        let logged = self.log.as_deref().map_or(0, ManagedAccessLog::version);
        let applied = *self.applied.borrow();
        let has_users = applied >= logged || wait_for_version(self.applied.clone(), logged).await;
        // A failover instance can wait for its settings, because its clients have logged in at another node. On a node,
        // the outdated plugins have already accepted the client.
        if has_users && self.is_failover {
            return timeout(PARENT_TIMEOUT, self.settings.wait_until_applied())
                .await
                .is_ok();
        }
        has_users && !self.settings.is_outdated()
    }
}

pub(super) async fn wait_for_version(mut applied: watch::Receiver<u64>, version: u64) -> bool {
    let reached = applied.wait_for(|applied| *applied >= version);
    matches!(timeout(APPLY_TIMEOUT, reached).await, Ok(Ok(_)))
}
