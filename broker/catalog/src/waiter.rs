//! Makes new clients wait until this node has applied the catalog of its cluster.

use std::sync::Arc;
use std::time::Duration;

use dunlin_entries::SharedLog;
use tokio::time::timeout;

use crate::observed::Observed;
use crate::settings_progress::SettingsProgress;

/// Maximum time to wait until a version of the metadata log is in effect on this node.
const APPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Maximum time to wait until a failover instance has got new settings from its parent, and has applied them.
const PARENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Lets any thread wait until this node has applied the users and rules of its metadata log.
pub struct CatalogWaiter {
    pub(crate) log: Option<Arc<dyn SharedLog>>,
    pub(crate) applied: Observed<u64>,
    pub(crate) settings: SettingsProgress,
    pub(crate) is_failover: bool,
}

impl CatalogWaiter {
    /// Waits until this node has applied the latest users and rules. Returns `false` if they are still outdated after a
    /// short time, or if the managed settings are outdated.
    pub async fn wait_until_up_to_date(&self) -> bool {
        let logged = self.log.as_deref().map_or(0, |log| log.latest().version);
        let applied = *self.applied.read();
        let has_users = applied >= logged || wait_for_version(&self.applied, logged).await;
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

pub(crate) async fn wait_for_version(applied: &Observed<u64>, version: u64) -> bool {
    let reached = applied.wait_for(|applied| *applied >= version);
    timeout(APPLY_TIMEOUT, reached).await.is_ok()
}
