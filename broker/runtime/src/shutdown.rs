//! Shutdown of the broker.

use std::future::pending;
use std::time::Duration;

use dunlin_admin::{Admin, close_audit_trail};
use dunlin_codec::ReasonCode;
use dunlin_process::signals::Signals;
use dunlin_reconciler::drain;
use dunlin_router::Router;
use tokio::time::{Instant, timeout, timeout_at};

use crate::broker::Broker;

/// Reason string of the DISCONNECT packets that clients receive at shutdown.
const SHUTDOWN_REASON: &str = "the server is shutting down";

/// Minimum time that the last write to disk gets at shutdown.
const FINAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for moving the latest changes of the catalog into `access.json`.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time for all connections to release their sessions before these move to another process.
const DETACH_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time that clients get to close their connections after their sessions have moved.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for the workers to send the packets that close the remaining QUIC connections.
const QUIC_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops the broker: disconnects all clients within `drain_timeout` and writes pending changes. A node of a cluster
/// moves its persistent sessions to another process first, if it can. A second signal ends the process without waiting
/// for clients.
pub async fn shut_down(mut broker: Broker, signals: &mut Signals) {
    let admin = broker.admin.clone();
    let config = &broker.loaded.config;
    let drain_timeout = config.drain_timeout;
    let mut deadline = Instant::now() + drain_timeout;
    let before = admin.admissions.connections();
    tracing::info!(connections = before, ?drain_timeout, "stopping");
    broker.supervisor.notify_stopping();
    admin.is_stopping.set(true);
    admin.scrubber.stop();
    admin.cluster.start_draining();
    admin.listeners.borrow_mut().close_all();
    admin.bridges.borrow_mut().stop();
    let stopped = async {
        let prepare = async { broker.failover.as_ref()?.prepare_stop(config).await };
        let drained = timeout_at(deadline, drain_clean_sessions(&admin, drain_timeout));
        let (prepared, _) = tokio::join!(prepare, drained);
        let reason = if admin.cluster.has_live_peers() {
            ReasonCode::UseAnotherServer
        } else {
            ReasonCode::ServerShuttingDown
        };
        let mut deadline = deadline;
        if let (Some(prepared), Some(failover)) = (prepared, &broker.failover) {
            // `set_moving(true)` keeps the sockets of clients open until their sessions have moved. A failover instance
            // passes `false` to disconnect its clients first, because it reaches them through links to other nodes, and
            // the move closes those links.
            admin.router.set_moving(!broker.loaded.is_failover);
            admin.router.shut_down(reason, SHUTDOWN_REASON);
            // If a connection misses this timeout, its session moves as after a crash, with all acknowledged changes.
            let _ = timeout(DETACH_TIMEOUT, wait_until_detached(&admin.router)).await;
            failover.move_sessions(prepared).await;
            admin.router.set_moving(false);
            deadline = deadline.max(Instant::now() + CLOSE_TIMEOUT);
        } else {
            admin.router.shut_down(reason, SHUTDOWN_REASON);
        }
        let _ = timeout_at(deadline, wait_until(|| admin.admissions.connections() == 0)).await;
    };
    let second_signal = async {
        // A failover instance can get one signal from the service manager, and another one from its node.
        if broker.loaded.is_failover {
            pending::<()>().await;
        }
        signals.wait_for_stop().await;
    };
    tokio::select! {
        () = stopped => {}
        () = second_signal => {
            tracing::warn!("received another signal while stopping, stopping without waiting for clients");
            deadline = Instant::now();
        }
    }
    close_audit_trail(&admin).await;
    admin.cluster.stop().await;
    // The log has all changes, also if this takes too long.
    let _ = timeout(CATALOG_TIMEOUT, admin.catalog.close()).await;
    admin.dispatch.borrow().counters().incidents().summarize();
    let remaining = admin.admissions.connections();
    tracing::info!(
        closed_connections = before - remaining.min(before),
        open_connections = remaining,
        "stopped"
    );
    close_quic_connections(&admin).await;
    admin.storage.save_clock(broker.clock.read());
    broker.store_threads.close();
    let deadline = deadline.max(Instant::now() + FINAL_COMMIT_TIMEOUT);
    let is_closed = || broker.store_threads.are_finished() && admin.scrubber.has_stopped();
    let written = timeout_at(deadline, wait_until(is_closed)).await;
    if written.is_err() {
        tracing::warn!(
            bytes = broker.store_threads.unwritten_bytes(),
            "stopping although data_dir does not respond: changes that were not acknowledged to clients yet may be lost"
        );
    }
}

/// Stops the bridges, and sends clients with clean sessions to other nodes gradually. Clients with persistent sessions
/// stay, because no other node can serve them yet.
async fn drain_clean_sessions(admin: &Admin, drain_timeout: Duration) {
    // Stop the bridges first, because they need the broker to complete messages in flight. They get half of the time,
    // and clients the other half.
    let stopped = wait_until(|| admin.bridges.borrow().are_stopped());
    let _ = timeout(drain_timeout / 2, stopped).await;
    if admin.cluster.has_live_peers() {
        let mut sessions = admin.router.connected_sessions();
        sessions.retain(|session| !session.is_persistent());
        drain::disconnect_gradually(&sessions, SHUTDOWN_REASON, drain_timeout / 2, || true).await;
        // Finish the wills of the disconnected clients before the queues for other nodes close and this node is marked
        // as down.
        admin.cluster.finish_wills().await;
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

/// Waits until no connection is attached to a session, and all published wills are confirmed and removed from the
/// store.
async fn wait_until_detached(router: &Router) {
    let mut sessions = router.connected_sessions();
    wait_until(|| {
        sessions.retain(|session| session.is_connected());
        sessions.is_empty() && !router.has_unconfirmed_wills()
    })
    .await;
}

async fn wait_until(mut done: impl FnMut() -> bool) {
    while !done() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
