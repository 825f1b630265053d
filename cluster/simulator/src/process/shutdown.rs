//! The steps of a planned shutdown in a simulated process. [`stop_node`] decides their order.

use std::future::pending;
use std::time::Duration;

use dunlin_failover::SessionMove;
use dunlin_reconciler::stop::{StopOptions, StopSteps, stop_node};
use tokio::time::{sleep, timeout};

use super::broker::{Broker, Role, Stage};
use crate::bug::Bug;

/// The server's default for `drain_timeout`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which the last commit is given up, as a closed log does if its replicas don't confirm a batch.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Disconnects all clients, moves the store to another process if possible, and stops the node.
pub async fn shut_down(broker: &Broker) {
    let options = StopOptions {
        router: &broker.router,
        dispatch: &broker.dispatch,
        catalog: &broker.catalog,
        drain_timeout: DRAIN_TIMEOUT,
        is_failover: broker.role != Role::Node,
    };
    stop_node(&mut Steps { broker }, options, pending()).await;
}

struct Steps<'a> {
    broker: &'a Broker,
}

impl StopSteps for Steps<'_> {
    type Move = SessionMove;

    fn connections(&self) -> u32 {
        self.broker.server.admissions.connections()
    }

    fn has_live_peers(&self) -> bool {
        self.broker.node.has_live_peers()
    }

    fn stop_accepting(&self) {
        self.broker.enter(Stage::Stopping);
        self.broker.node.start_draining();
    }

    /// No run has bridges.
    fn are_bridges_stopped(&self) -> bool {
        true
    }

    async fn finish_wills(&self) {
        self.broker.node.finish_wills().await;
    }

    async fn prepare_move(&self, drain_timeout: Duration) -> Option<SessionMove> {
        let broker = self.broker;
        let is_replicated = broker.machine.environment.settings.replication.copies > 1;
        broker
            .coordinator
            .prepare_stop(&broker.router, is_replicated, drain_timeout)
            .await
    }

    async fn move_sessions(&self, prepared: SessionMove) {
        let Broker { node, machine, .. } = self.broker;
        let step = match prepared {
            SessionMove::Handover(_) => "handovers prepared",
            SessionMove::Failback => "failbacks prepared",
        };
        if let Some(store) = node.store_id() {
            machine.begin_step(step, store);
        }
        if let Some(record) = prepared.complete(node, &self.broker.router).await {
            machine.begin_step("handovers completed", record.store);
            machine.data.borrow_mut().failover = Some(record);
        }
    }

    async fn leave_cluster(&self) {
        let node = &self.broker.node;
        node.finish_wills().await;
        if self.broker.has_bug(Bug::StopNotAnnounced) {
            return;
        }
        // `Node::stop` waits for the thread of the metadata log, but the simulator has no threads.
        node.start_shutdown();
        while node.view().await.is_some() {
            sleep(POLL_INTERVAL).await;
        }
        node.stop().await;
    }

    async fn close(&mut self) {
        let broker = self.broker;
        let features = broker.machine.environment.settings.features;
        // The other runs never save the time.
        if features.has_bad_hardware
            && let Some(store) = &broker.store
        {
            store.record_clock(broker.clocks.get().read());
        }
    }

    async fn wait_until_closed(&self) {
        let router = &self.broker.router;
        let committed = router.wait_for_commit(router.last_recorded_log_position());
        let _ = timeout(REPLICA_TIMEOUT, committed).await;
    }

    fn unwritten_bytes(&self) -> u64 {
        let store = self.broker.store.as_ref();
        store.map_or(0, |store| store.uncommitted_bytes())
    }
}
