//! Iteration over the sessions of clients and bridges. The sessions of other nodes, queues and streams are left out.

use std::sync::Arc;

use dunlin_router::{NODE_CLIENT_ID_PREFIX, Router, Session, is_feed_client_id};
use tokio::task::yield_now;

/// Number of sessions after which the iteration yields to other tasks.
const SESSIONS_PER_STEP: usize = 500;

/// Calls `visit` for each session of a client or bridge, in no particular order. Yields to other tasks in between:
/// 50,000 sessions take 10 ms.
pub async fn for_each(router: &Router, mut visit: impl FnMut(Arc<Session>)) {
    let shards = (0..).map_while(|shard| router.sessions_in_shard(shard));
    for (visited, session) in (1..).zip(shards.flatten()) {
        let client_id = &session.client_id;
        if !client_id.starts_with(NODE_CLIENT_ID_PREFIX) && !is_feed_client_id(client_id) {
            visit(session);
        }
        if visited % SESSIONS_PER_STEP == 0 {
            yield_now().await;
        }
    }
}
