//! The steps of a broker's shutdown. [`stop_node`] decides their order.

use std::time::Duration;

use dunlin_admin::{Admin, close_audit_trail};
use dunlin_cluster_runtime::SessionMove;
use dunlin_process::signals::Signals;
use dunlin_reconciler::stop::{SHUTDOWN_REASON, StopOptions, StopSteps, stop_node, wait_until};
use tokio::time::{Instant, timeout_at};

use crate::broker::Broker;

/// Maximum time for the workers to send the packets that close the remaining QUIC connections.
const QUIC_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops the broker. A second signal ends the process without waiting for clients.
pub async fn shut_down(mut broker: Broker, signals: &mut Signals) {
    let admin = broker.admin.clone();
    let options = StopOptions {
        router: &admin.router,
        dispatch: &admin.dispatch,
        catalog: &admin.catalog,
        drain_timeout: broker.loaded.config.drain_timeout,
        is_failover: broker.loaded.is_failover,
    };
    stop_node(&mut broker, options, signals.wait_for_stop()).await;
}

impl StopSteps for Broker {
    type Move = SessionMove;

    fn connections(&self) -> u32 {
        // Requests that wait for replies get their responses before the process ends.
        self.admin.admissions.connections() + self.admin.waiting_requests.count()
    }

    fn has_live_peers(&self) -> bool {
        self.admin.cluster.has_live_peers()
    }

    fn stop_accepting(&self) {
        let admin = &self.admin;
        self.supervisor.notify_stopping();
        admin.is_stopping.set(true);
        admin.scrubber.stop();
        admin.cluster.start_draining();
        admin.listeners.borrow_mut().close_all();
        admin.bridges.borrow_mut().stop();
    }

    fn are_bridges_stopped(&self) -> bool {
        self.admin.bridges.borrow().are_stopped()
    }

    async fn finish_wills(&self) {
        self.admin.cluster.finish_wills().await;
    }

    async fn prepare_move(&self, drain_timeout: Duration) -> Option<SessionMove> {
        self.failover.as_ref()?.prepare_stop(drain_timeout).await
    }

    async fn move_sessions(&self, prepared: SessionMove) {
        let failover = self.failover.as_ref().expect("it has prepared the move");
        failover.move_sessions(prepared).await;
    }

    async fn leave_cluster(&self) {
        close_audit_trail(&self.admin).await;
        self.admin.cluster.stop().await;
    }

    async fn close(&mut self) {
        close_quic_connections(&self.admin).await;
        self.admin.storage.save_clock(self.clock.read());
        self.store_threads.close();
    }

    async fn wait_until_closed(&self) {
        wait_until(|| self.store_threads.are_finished() && self.admin.scrubber.has_stopped()).await;
    }

    fn unwritten_bytes(&self) -> u64 {
        self.store_threads.unwritten_bytes()
    }
}

/// Closes the remaining QUIC connections. The kernel only does that for TCP connections when the process ends.
async fn close_quic_connections(admin: &Admin) {
    let ports = admin.listeners.borrow().quic_ports().into_iter();
    let closing: Vec<_> = ports.map(|port| port.close(SHUTDOWN_REASON)).collect();
    let deadline = Instant::now() + QUIC_CLOSE_TIMEOUT;
    for closed in closing {
        let _ = timeout_at(deadline, closed).await;
    }
}
