//! Expires sessions and retained messages.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{Dispatch, OnlineScan, Presence, Router};
use tokio::task::yield_now;

/// Interval at which session expiry and delayed wills are processed while the process is busy.
const SESSION_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which a part of the retained messages is checked, and the expired ones are removed.
const RETAINED_INTERVAL: Duration = Duration::from_secs(1);

/// Expires sessions and publishes delayed wills of offline clients. Never returns.
pub async fn process_due_sessions(router: Arc<Router>, dispatch: Rc<RefCell<Dispatch>>) {
    loop {
        // Expiring sessions and publishing wills both write to the store, so wait while the store is busy.
        while router.is_store_busy() {
            router.wait_for_commit(router.next_commit()).await;
        }
        let more = process_due(&router, &mut dispatch.borrow_mut());
        if more {
            yield_now().await
        } else {
            router.wait_for_timers(SESSION_INTERVAL).await
        }
    }
}

fn process_due(router: &Router, dispatch: &mut Dispatch) -> bool {
    let more = router.run_due_timers(router.now(), dispatch);
    dispatch.flush_without_activity();
    more
}

/// Reports the clients as offline that were connected when a single broker crashed. A cluster has its own task for this.
pub async fn report_clients_offline_after_crash(
    router: Arc<Router>,
    dispatch: Rc<RefCell<Dispatch>>,
) {
    if router.cluster().is_some() {
        return;
    }
    // A store that was restored from the backup of a cluster can have such events.
    Presence(&router).publish_late_disconnects(&dispatch).await;
    let mut scan = OnlineScan::default();
    while let Some(clients) = scan.next_page(&router) {
        clients.iter().for_each(|it| {
            dispatch
                .borrow_mut()
                .report_offline_if_connection_node_failed(it, false)
        });
        dispatch.borrow_mut().flush();
        router
            .wait_for_commit(router.last_recorded_log_position())
            .await;
        yield_now().await;
    }
}

/// Removes expired retained messages, some at a time. Never returns.
pub async fn expire_retained(router: Arc<Router>) {
    let mut from = None;
    loop {
        from = router.sweep_retained(router.now(), from);
        router.ticks().next(RETAINED_INTERVAL).await;
    }
}
