//! Finds out whether a returning node could serve clients, before it takes its sessions back.
//!
//! A node that takes them and then fails to start has the only current copy, so no other node could serve them.

use std::error::Error;
use std::time::Duration;

use dunlin_catalog::{Catalog, Kind, SharedLog};
use dunlin_config::managed::ManagedSettings;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Interval at which the node checks whether it has caught up with the metadata log.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time after which a failed check is repeated, because a missing file may have arrived.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which a stream with a replica waits for the check of the settings. Its sender then opens another one.
const REPLICA_WAIT: Duration = Duration::from_secs(10);

/// Whether this node could start with the newest managed settings of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    Checking,
    Ready,
    Failed(String),
}

/// The checks that [`keep_checking`] runs on a node.
pub trait ReadinessChecks {
    /// Error in the node's own configuration.
    type Error;

    /// Returns whether the node has caught up with the metadata log.
    async fn is_log_current(&self) -> bool;

    /// Reads the catalog in the data directory. It may lack the users.
    async fn read_stored_catalog(&self) -> Result<Catalog, Box<dyn Error>>;

    /// Fetches and loads the files of the configuration with these settings.
    async fn check_settings(&self, settings: &ManagedSettings) -> Result<(), Box<dyn Error>>;

    /// Loads the files of the configuration without managed settings.
    async fn check_own_configuration(&self) -> Result<(), Self::Error>;
}

impl Readiness {
    /// Reason why a node leaves its sessions with their failover instance.
    pub const CANNOT_START: &str = "cannot start with the managed settings";

    /// Returns the reason that the node reports. The failover instance only hands the sessions back to a node without one.
    pub fn unready_reason(&self, is_store_loaded: bool) -> Option<&'static str> {
        match self {
            Readiness::Failed(_) => Some(Self::CANNOT_START),
            Readiness::Ready if is_store_loaded => None,
            Readiness::Ready | Readiness::Checking => Some("copying its sessions back"),
        }
    }

    /// Returns whether the node may receive a replica. If it cannot start, it would take the place of a follower that can
    /// take over.
    pub async fn allows_replica(mut readiness: watch::Receiver<Readiness>) -> bool {
        let checked = readiness.wait_for(|state| *state != Readiness::Checking);
        let checked = timeout(REPLICA_WAIT, checked).await;
        matches!(checked, Ok(Ok(state)) if *state == Readiness::Ready)
    }
}

/// Keeps `readiness` up to date. Only returns if the node's own configuration is invalid, which no change of the managed
/// settings can correct.
pub async fn keep_checking<C: ReadinessChecks>(
    checks: C,
    log: &dyn SharedLog,
    readiness: &watch::Sender<Readiness>,
) -> C::Error {
    // The settings in this node's copy of the log may be outdated.
    while !checks.is_log_current().await {
        sleep(POLL_INTERVAL).await;
    }
    loop {
        let logged = Catalog::from(log.latest());
        let checked = check(&checks, logged.clone()).await;
        let changed = wait_for_other_settings(log, logged);
        let Err(error) = checked else {
            readiness.send_replace(Readiness::Ready);
            changed.await;
            readiness.send_replace(Readiness::Checking);
            continue;
        };
        let failed = Readiness::Failed(error.to_string());
        if *readiness.borrow() != failed {
            if let Err(own_error) = checks.check_own_configuration().await {
                return own_error;
            }
            tracing::error!(
                error = error.to_string(),
                "cannot start with the managed settings, so this node leaves its sessions on other nodes and retries; \
                 roll the settings back, or correct the configuration of this node and restart it"
            );
            readiness.send_replace(failed);
        }
        // The check is repeated in both cases.
        let _ = timeout(RETRY_INTERVAL, changed).await;
    }
}

/// Checks the managed settings with which the node would start now.
async fn check(checks: &impl ReadinessChecks, mut catalog: Catalog) -> Result<(), Box<dyn Error>> {
    if catalog.version == 0 {
        // The cluster has none, so this node's file applies.
        catalog = checks.read_stored_catalog().await?;
    }
    let newest = catalog
        .newest_settings()
        .ok_or("this release cannot parse them")?;
    checks.check_settings(&newest.settings).await
}

/// Waits until the settings differ from those of `known`. Changes of users and bans must not hold up the failback.
async fn wait_for_other_settings(log: &dyn SharedLog, mut known: Catalog) {
    while log.wait_for_other_version(known.version).await {
        let latest = Catalog::from(log.latest());
        if known.version == 0 || latest.kinds_changed_since(&known).contains(Kind::Settings) {
            return;
        }
        known = latest;
    }
    // The node has stopped, which ends the copier.
    std::future::pending().await
}
