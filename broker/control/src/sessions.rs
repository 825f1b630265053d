//! Iteration over the sessions of clients and bridges. The sessions of other nodes, queues and streams are left out.

use std::sync::Arc;

use dunlin_router::{NODE_CLIENT_ID_PREFIX, Router, Session, is_feed_client_id};

/// Calls `visit` for each session of a client or bridge, in no particular order. Yields to other tasks in between.
/// Shortly after a start, first loads the remaining stored sessions.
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
