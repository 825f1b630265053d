//! The planned shutdown of a simulated process, with the steps of the server's `shutdown.rs`.

use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_failover::SessionMove;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::broker::{Broker, Role};
use crate::bug::Bug;

/// The server's default for `drain_timeout`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Time within which another process must be ready to serve the sessions.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum time for all connections to release their sessions before these move to another process.
const DETACH_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time that clients get to close their connections after their sessions have moved.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const FINAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between disconnecting two clients.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REASON: &str = "the server is shutting down";

/// Disconnects all clients, moves the store to another process if possible, and stops the node.
pub async fn shut_down(broker: &Broker) {
    let Broker {
        node,
        router,
        machine,
        ..
    } = broker;
    let started = Instant::now();
    let mut deadline = started + DRAIN_TIMEOUT;
    broker.is_stopping.set(true);
    node.start_draining();
    let prepare = async {
        // Only a regular node waits for the failover instances on its machine to stop. In the simulator, a failover
        // instance sees the same list of instances, which includes itself, so it would wait for its own exit.
        if broker.role == Role::Node {
            broker.coordinator.stop(DRAIN_TIMEOUT).await;
        }
        let is_replicated = machine.environment.settings.replication.copies > 1;
        SessionMove::prepare(node, router, is_replicated, started + PREPARATION_TIMEOUT).await
    };
    let drained = timeout_at(deadline, drain_clean_sessions(broker));
    let (prepared, _) = tokio::join!(prepare, drained);
    let reason = if node.has_live_peers() {
        ReasonCode::UseAnotherServer
    } else {
        ReasonCode::ServerShuttingDown
    };
    if let Some(prepared) = prepared {
        move_store(broker, prepared, reason).await;
        deadline = deadline.max(Instant::now() + CLOSE_TIMEOUT);
    } else {
        router.shut_down(reason, REASON);
    }
    let _ = timeout_at(
        deadline,
        wait_until(|| broker.server.admissions.connections() == 0),
    )
    .await;
    node.finish_wills().await;
    if broker.has_bug(Bug::StopNotAnnounced) {
        return;
    }
    // Poll until the Raft metadata log has shut down. The real broker waits for that log's thread here, but the
    // simulator has no threads.
    node.start_shutdown();
    while node.view().await.is_some() {
        sleep(POLL_INTERVAL).await;
    }
    node.stop().await;
    let _ = timeout(
        FINAL_COMMIT_TIMEOUT,
        router.wait_for_commit(router.last_recorded_log_position()),
    )
    .await;
}

/// Disconnects clients with clean sessions one by one.
async fn drain_clean_sessions(Broker { node, router, .. }: &Broker) {
    if node.has_live_peers() {
        let mut sessions = router.list_sessions(usize::MAX);
        sessions.retain(|session| session.is_connected() && !session.is_persistent());
        // Sorted, so that simulations are reproducible.
        sessions.sort_unstable_by_key(|session| session.id);
        for session in sessions {
            session.disconnect(ReasonCode::UseAnotherServer, REASON);
            sleep(STEP_INTERVAL).await;
        }
        node.finish_wills().await;
    }
}

/// Detaches all clients from their sessions, and moves the store.
async fn move_store(broker: &Broker, prepared: SessionMove, reason: ReasonCode) {
    let Broker {
        node,
        router,
        machine,
        ..
    } = broker;
    let step = match prepared {
        SessionMove::Handover(_) => "handovers prepared",
        SessionMove::Failback => "failbacks prepared",
    };
    if let Some(store) = node.store_id() {
        machine.begin_step(step, store);
    }
    router.set_moving(broker.role == Role::Node);
    router.shut_down(reason, REASON);
    let sessions = router.list_sessions(usize::MAX);
    let detached = wait_until(|| {
        sessions.iter().all(|session| !session.is_connected()) && !router.has_unconfirmed_wills()
    });
    let _ = timeout(DETACH_TIMEOUT, detached).await;
    if let Some(record) = prepared.complete(node, router).await {
        machine.begin_step("handovers completed", record.store);
        machine.data.borrow_mut().failover = Some(record);
    }
    router.set_moving(false);
}

async fn wait_until(is_done: impl Fn() -> bool) {
    while !is_done() {
        sleep(POLL_INTERVAL).await;
    }
}
