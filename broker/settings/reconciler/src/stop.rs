//! The order in which a process stops on purpose.
//!
//! Clients are served for as long as possible. Their wills are published and their sessions have moved before the node
//! leaves its cluster, and the store closes last.

use std::cell::RefCell;
use std::future::pending;
use std::time::Duration;

use dunlin_catalog::CatalogStore;
use dunlin_codec::ReasonCode;
use dunlin_router::{Dispatch, Router};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::drain::disconnect_gradually;

/// Reason string of the DISCONNECT packets that clients receive at shutdown.
pub const SHUTDOWN_REASON: &str = "the server is shutting down";

/// Maximum time for all connections to release their sessions before these move to another process.
const DETACH_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time that clients get to close their connections after their sessions have moved.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for moving the latest changes of the catalog into `access.json`.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time that the last write to disk gets at shutdown.
const FINAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The steps of a stop. [`stop_node`] decides their order, and limits their time.
pub trait StopSteps {
    /// Prepared move of the persistent sessions to another process.
    type Move;

    /// Returns the number of open connections.
    fn connections(&self) -> u32;

    /// Returns whether clients can connect to another node.
    fn has_live_peers(&self) -> bool;

    /// Closes the listeners, lets clients move to other nodes, and tells bridges and background work to stop.
    fn stop_accepting(&self);

    fn are_bridges_stopped(&self) -> bool;

    /// Waits a few seconds at most until the wills of closed connections are published.
    async fn finish_wills(&self);

    /// Gets another process ready for the sessions, within `drain_timeout`. Returns `None` if they stay here.
    async fn prepare_move(&self, drain_timeout: Duration) -> Option<Self::Move>;

    /// Moves the sessions, to which no client is attached any more.
    async fn move_sessions(&self, prepared: Self::Move);

    /// Marks the node as down, and closes its links. The node remains a member.
    async fn leave_cluster(&self);

    /// Closes the connections that the end of the process would leave open, and tells the store to write the time and
    /// all pending changes.
    async fn close(&mut self);

    /// Waits until the closed store writes nothing more.
    async fn wait_until_closed(&self);

    /// Returns the size of the changes that are not on disk yet.
    fn unwritten_bytes(&self) -> u64;
}

/// The parts and settings of the process that stops.
pub struct StopOptions<'a> {
    pub router: &'a Router,
    pub dispatch: &'a RefCell<Dispatch>,
    pub catalog: &'a CatalogStore,
    pub drain_timeout: Duration,
    /// Whether this process is a failover instance.
    pub is_failover: bool,
}

/// Disconnects all clients within `drain_timeout`, and writes pending changes. A node of a cluster moves its persistent
/// sessions to another process first, if it can. `second_signal` ends the wait for clients.
pub async fn stop_node(
    steps: &mut impl StopSteps,
    options: StopOptions<'_>,
    second_signal: impl Future<Output = ()>,
) {
    let drain_timeout = options.drain_timeout;
    let deadline = Instant::now() + drain_timeout;
    let before = steps.connections();
    tracing::info!(connections = before, ?drain_timeout, "stopping");
    steps.stop_accepting();
    let second_signal = async {
        // A failover instance can get one signal from the service manager, and another one from its node.
        if options.is_failover {
            pending::<()>().await;
        }
        second_signal.await;
    };
    let deadline = tokio::select! {
        biased;
        () = disconnect_clients(&*steps, &options, deadline) => deadline,
        () = second_signal => {
            tracing::warn!("received another signal while stopping, stopping without waiting for clients");
            Instant::now()
        }
    };
    steps.leave_cluster().await;
    // The log has all changes, also if this takes too long.
    let _ = timeout(CATALOG_TIMEOUT, options.catalog.close()).await;
    options.dispatch.borrow().counters().incidents().summarize();
    let remaining = steps.connections();
    tracing::info!(
        closed_connections = before - remaining.min(before),
        open_connections = remaining,
        "stopped"
    );
    steps.close().await;
    let deadline = deadline.max(Instant::now() + FINAL_COMMIT_TIMEOUT);
    let written = timeout_at(deadline, steps.wait_until_closed()).await;
    if written.is_err() {
        tracing::warn!(
            bytes = steps.unwritten_bytes(),
            "stopping although data_dir does not respond: changes that were not acknowledged to clients yet may be lost"
        );
    }
}

/// Polls until a part of a stopping process is done.
pub async fn wait_until(mut is_done: impl FnMut() -> bool) {
    while !is_done() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Disconnects all clients, and moves the persistent sessions if another process can take them.
async fn disconnect_clients(
    steps: &impl StopSteps,
    options: &StopOptions<'_>,
    mut deadline: Instant,
) {
    let router = options.router;
    let drained = timeout_at(deadline, drain_clean_sessions(steps, options, deadline));
    let (prepared, _) = tokio::join!(steps.prepare_move(options.drain_timeout), drained);
    let reason = if steps.has_live_peers() {
        ReasonCode::UseAnotherServer
    } else {
        ReasonCode::ServerShuttingDown
    };
    if let Some(prepared) = prepared {
        // `set_moving(true)` keeps the sockets of clients open until their sessions have moved. A failover instance
        // passes `false` to disconnect its clients first, because it reaches them through links to other nodes, and
        // the move closes those links.
        router.set_moving(!options.is_failover);
        router.shut_down(reason, SHUTDOWN_REASON);
        // If a connection misses this timeout, its session moves as after a crash, with all acknowledged changes.
        let _ = timeout(DETACH_TIMEOUT, wait_until_detached(router)).await;
        steps.move_sessions(prepared).await;
        router.set_moving(false);
        deadline = deadline.max(Instant::now() + CLOSE_TIMEOUT);
    } else {
        router.shut_down(reason, SHUTDOWN_REASON);
    }
    let _ = timeout_at(deadline, wait_until(|| steps.connections() == 0)).await;
}

/// Waits for the bridges, and sends clients with clean sessions to other nodes gradually. Clients with persistent
/// sessions stay, because no other node can serve them yet.
async fn drain_clean_sessions(
    steps: &impl StopSteps,
    options: &StopOptions<'_>,
    deadline: Instant,
) {
    // The bridges stop first, because they need the broker to complete messages in flight. They get half of the time,
    // and clients the other half.
    let half = options.drain_timeout / 2;
    let _ = timeout(half, wait_until(|| steps.are_bridges_stopped())).await;
    if steps.has_live_peers() {
        let mut sessions = options.router.connected_sessions();
        sessions.retain(|session| !session.is_persistent());
        // Sorted, so that simulations are reproducible.
        sessions.sort_by_cached_key(|session| session.id);
        disconnect_gradually(&sessions, SHUTDOWN_REASON, half, || true).await;
        // Finish the wills of the disconnected clients before the queues for other nodes close and this node is marked
        // as down.
        steps.finish_wills().await;
        // Without a handover, what is left in those queues would wait for this node's return, and newer messages of its
        // clients would arrive first.
        let left = deadline.saturating_duration_since(Instant::now() + CLOSE_TIMEOUT);
        if let Some(cluster) = options.router.cluster() {
            let _ = timeout(half.min(left), cluster.flush()).await;
        }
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

#[cfg(test)]
mod tests;
