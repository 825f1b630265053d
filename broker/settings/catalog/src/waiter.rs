//! Makes new clients wait until this node has applied the catalog of its cluster.

use std::sync::Arc;
use std::time::Duration;

use dunlin_entries::SharedLog;
use tokio::time::timeout;

use crate::observed::Observed;
use crate::settings_progress::SettingsProgress;

/// Maximum time to wait until a version of the metadata log is in effect on this node.
const APPLY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Maximum time for which a relayed client waits until this process has applied new settings.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);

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
    pub async fn wait_until_up_to_date(&self, is_relayed: bool) -> bool {
        let logged = self.log.as_deref().map_or(0, |log| log.latest().version);
        let applied = *self.applied.read();
        let has_users = applied >= logged || wait_for_version(&self.applied, logged).await;
        if !has_users {
            return false;
        }
        // Relayed clients, which all clients of a failover instance are, have logged in at another node, and can wait for
        // the settings. Other clients were accepted by the outdated plugins of this node.
        if self.is_failover {
            return self.wait_for_settings().await;
        }
        if is_relayed && self.settings.is_outdated() {
            self.wait_for_settings().await;
        }
        !self.settings.is_outdated()
    }

    async fn wait_for_settings(&self) -> bool {
        let applied = self.settings.wait_until_applied();
        timeout(SETTINGS_TIMEOUT, applied).await.is_ok()
    }
}

pub(crate) async fn wait_for_version(applied: &Observed<u64>, version: u64) -> bool {
    let reached = applied.wait_for(|applied| *applied >= version);
    timeout(APPLY_TIMEOUT, reached).await.is_ok()
}

#[cfg(test)]
mod tests {
    use dunlin_config::managed::ManagedSettings;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_relayed_client_waits_for_missed_settings() {
        let waiter = CatalogWaiter {
            log: None,
            applied: Observed::default(),
            settings: SettingsProgress::default(),
            is_failover: false,
        };
        let wanted: ManagedSettings = serde_json::json!({ "limits": { "connections": 1 } })
            .try_into()
            .expect("valid settings");
        waiter.settings.set_wanted(Some(wanted.clone()));
        assert!(!waiter.wait_until_up_to_date(true).await);

        let apply = async {
            sleep(Duration::from_secs(2)).await;
            waiter.settings.set_running(wanted);
        };
        let (direct, relayed, ()) = tokio::join!(
            waiter.wait_until_up_to_date(false),
            waiter.wait_until_up_to_date(true),
            apply
        );
        assert_eq!((direct, relayed), (false, true));
    }
}
