//! Passes over the sessions of clients and bridges. The sessions of other nodes, queues and streams are left out.

use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{NODE_CLIENT_ID_PREFIX, Router, Session, is_feed_client_id};
use tokio::time::sleep;

/// Interval at which a failover instance looks for stored sessions that expire soon.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Calls `visit` for each session of a client or bridge, in no particular order. Yields to other tasks in between.
/// First loads the remaining stored sessions, which a failover instance otherwise avoids.
pub async fn for_each(router: &Router, visit: impl FnMut(Arc<Session>)) {
    router.load_all_sessions().await;
    for_each_loaded(router, visit).await;
}

/// Like [`for_each`], but leaves out the sessions that aren't [loaded](Router::list_sessions) yet.
pub async fn for_each_loaded(router: &Router, mut visit: impl FnMut(Arc<Session>)) {
    let visit_client = |session: Arc<Session>| {
        let client_id = &session.client_id;
        if !client_id.starts_with(NODE_CLIENT_ID_PREFIX) && !is_feed_client_id(client_id) {
            visit(session);
        }
    };
    router.for_each_loaded_session(visit_client).await;
}

/// Loads each stored session in time for its expiry. A failover instance runs this instead of loading all sessions,
/// because it usually gives its store back before most of them are needed.
pub async fn load_before_expiry(router: Arc<Router>) {
    while !router.are_all_sessions_loaded() {
        // Looking two intervals ahead leaves time for the pass itself.
        let deadline = router.now().wall + 2 * EXPIRY_CHECK_INTERVAL;
        router.load_sessions_expiring_before(deadline).await;
        sleep(EXPIRY_CHECK_INTERVAL).await;
    }
}
