//! Runs a remote system whenever its session is on this node.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dunlin_bridge::{RemoteSystem, SystemSettings, SystemStatus};
use dunlin_os::machine::hostname;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::client_ids::ClientIds;
use crate::placement::BridgePlacement;
use crate::prepared::SystemSpec;
use crate::replaceable::ReplaceableMapper;
use crate::session::SystemSession;

/// Interval at which a remote system checks whether this node may run it, while it waits for another node of the
/// cluster.
const CLAIM_INTERVAL: Duration = Duration::from_secs(1);

/// State that the thread of a remote system shares with the broker.
pub(super) struct Runner {
    pub mapper: Arc<ReplaceableMapper>,
    name: String,
    settings: Arc<dyn SystemSettings>,
    client_ids: ClientIds,
    may_have_partitions: bool,
    /// `None` while another node runs the system.
    status: Mutex<Option<Arc<SystemStatus>>>,
    has_wrong_partition: AtomicBool,
}

impl Runner {
    pub fn new(spec: &SystemSpec, mapper: Arc<ReplaceableMapper>, client_ids: ClientIds) -> Self {
        Runner {
            mapper,
            name: spec.name.clone(),
            settings: spec.settings.clone(),
            client_ids,
            may_have_partitions: spec.may_have_partitions,
            status: Mutex::default(),
            has_wrong_partition: AtomicBool::new(false),
        }
    }

    /// Returns the status of the system, or `None` if another node runs it.
    pub fn status(&self) -> Option<Arc<SystemStatus>> {
        self.status.lock().clone()
    }

    /// Returns whether [`Runner::run`] has ended because the system has other partitions in the cluster.
    pub fn has_wrong_partition(&self) -> bool {
        self.has_wrong_partition.load(Ordering::Relaxed)
    }

    /// Runs the system while this node may, until `stopped` completes.
    ///
    /// # Errors
    /// The remote system gave up, or its files have become invalid.
    pub async fn run(
        &self,
        mut system: RemoteSystem,
        session: Arc<SystemSession>,
        placement: &dyn BridgePlacement,
        mut stopped: oneshot::Receiver<()>,
    ) -> Result<(), String> {
        let client_id = session.client_id();
        loop {
            let is_claimed = tokio::select! {
                is_claimed = self.claim(placement, &session) => is_claimed,
                _ = &mut stopped => false,
            };
            if !is_claimed {
                return Ok(());
            }
            self.show_status_of(&mut system);
            let pending_id = tokio::select! {
                pending_id = self.choose_remote_client_id(placement, &session) => pending_id,
                _ = &mut stopped => return Ok(()),
            };
            let (stop, must_stop) = oneshot::channel::<()>();
            let mut run = pin!(system.run(session.clone(), async { drop(must_stop.await) }));
            let is_wanted = tokio::select! {
                ended = &mut run => return ended.map_err(|gave_up| gave_up.to_string()),
                _ = &mut stopped => false,
                () = self.wait_for_other_partitioning(&session), if self.may_have_partitions => false,
                () = placement.wait_until_bridge_must_move(client_id) => true,
                never = self.client_ids.store_later(&self.name, pending_id) => match never {},
            };
            drop(stop);
            run.await.map_err(|gave_up| gave_up.to_string())?;
            if !is_wanted {
                return Ok(());
            }
            *self.status.lock() = None;
            placement.unpin_bridge_session(client_id);
            tokio::select! {
                () = placement.wait_until_move_has_ended(client_id) => {}
                _ = &mut stopped => return Ok(()),
            }
            system = self
                .settings
                .prepare(self.mapper.clone())
                .map_err(|error| error.to_string())?;
        }
    }

    /// Replaces the status by that of `system`, which continues the counters of the previous run on this node.
    fn show_status_of(&self, system: &mut RemoteSystem) {
        let mut status = self.status.lock();
        if let Some(earlier) = status.as_deref() {
            system.keep_counts_of(earlier);
        }
        *status = Some(system.status());
    }

    /// Gives a bridge without `remote_clientid` its client ID. Returns the ID if this process has to store it later.
    async fn choose_remote_client_id(
        &self,
        placement: &dyn BridgePlacement,
        session: &SystemSession,
    ) -> Option<String> {
        let mut first_id = self.settings.first_remote_client_id(&hostname())?;
        let failed_host = placement.host_name_of_failed_node().await;
        if let Some(host_name) = &failed_host {
            first_id = self.settings.first_remote_client_id(host_name)?;
        }
        let choice = self.client_ids.choose(&self.name, &first_id).await;
        session.set_remote_client_id(choice.id.clone());
        // An update ends when its last node returns. That node knows its host name, which a failover instance only infers.
        (choice.is_pending && failed_host.is_none()).then_some(choice.id)
    }

    /// Waits until the sessions of another partitioning take precedence. A node with another configuration can have created
    /// them at the same time as this one, and both sets would deliver each message.
    async fn wait_for_other_partitioning(&self, session: &SystemSession) {
        while !session.has_other_partitioning() {
            sleep(CLAIM_INTERVAL).await;
        }
        self.has_wrong_partition.store(true, Ordering::Relaxed);
    }

    /// Waits until this node may run the system. Usually, a wait means that another node runs it or still has its queued
    /// messages, and the broker's startup then continues. Returns `false` if the system has other partitions.
    async fn claim(&self, placement: &dyn BridgePlacement, session: &SystemSession) -> bool {
        let client_id = session.client_id();
        let mut is_on_standby = false;
        loop {
            let is_ready = placement.wait_until_sessions_are_known().await;
            if is_ready && self.may_have_partitions && session.has_other_partitioning() {
                self.has_wrong_partition.store(true, Ordering::Relaxed);
                return false;
            }
            if is_ready && placement.claim_bridge(client_id).await {
                return true;
            }
            if !is_on_standby {
                is_on_standby = true;
                *self.status.lock() = None;
                tracing::info!(
                    client_id,
                    "bridge is on standby on this node, which checks every second whether it may take over; this is normal if \
                     another node runs the bridge or still stores its queued messages"
                );
                session.stop_delaying_startup();
            }
            sleep(CLAIM_INTERVAL).await;
        }
    }
}
