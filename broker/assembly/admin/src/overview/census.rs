//! Counts queued messages and finds notable sessions, so that no request has to visit a large number of sessions.
//!
//! Counting at each change of a queue would slow down every message. Instead, a request visits all sessions if there
//! are few. Otherwise it gets the figures of a background task, which visits the sessions at a fixed rate.

use std::cell::Ref;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{
    BRIDGE_CLIENT_ID_PREFIX, BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX, Listing, NODE_CLIENT_ID_PREFIX,
    Partition, QueueUsage, Router, Session, is_feed_client_id,
};
use dunlin_topic::tenant;
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::clients::busiest;
use crate::context::Admin;
use crate::context::census::{Census, ShardCensus, TenantQueues};
use crate::queue_state::ClientQueueState;

/// Maximum number of sessions that an API request scans itself. With more sessions, a background task scans them.
const MAX_VISITED_PER_REQUEST: usize = 10_000;
/// Pause of the background task for each session that it has visited: 50,000 sessions take a second.
const PAUSE_PER_SESSION: Duration = Duration::from_micros(20);
/// Number of sessions after which the background task pauses.
const SESSIONS_PER_STEP: usize = 2000;
/// Interval at which the idle background task checks whether it has to start scanning, because there are now more
/// sessions than an API request may scan itself ([`MAX_VISITED_PER_REQUEST`]).
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the statistics of all sessions. With more than [`MAX_VISITED_PER_REQUEST`] sessions, they come from the
/// background scan and may be outdated.
pub fn current(admin: &Admin) -> Ref<'_, Census> {
    let (router, census) = (&admin.router, &admin.live_stats.census);
    let first = if has_few_sessions(router) {
        0
    } else {
        census.borrow().shards.len()
    };
    for shard in first..Listing::SHARD_COUNT {
        scan_shard_and_count_sessions(admin, shard);
    }
    census.borrow()
}

/// Keeps the session statistics up to date while there are too many sessions to scan per request. Never returns.
pub async fn run(admin: &Admin) {
    // Scan all shards once without the usual pauses. Until every shard has statistics, an API request has to scan the
    // missing shards itself, which is slow with many sessions.
    for shard in 0..Listing::SHARD_COUNT {
        scan_shard_and_count_sessions(admin, shard);
        yield_now().await;
    }
    let mut visited = 0;
    for shard in (0..Listing::SHARD_COUNT).cycle() {
        while has_few_sessions(&admin.router) {
            admin.router.ticks().next(IDLE_INTERVAL).await;
        }
        visited += scan_shard_and_count_sessions(admin, shard);
        if visited >= SESSIONS_PER_STEP {
            sleep(PAUSE_PER_SESSION * std::mem::take(&mut visited) as u32).await;
        }
    }
}

/// Returns whether a session with this number of queued messages has a connected client for which any message waits.
pub fn is_receiving_client(session: &Session, queued: usize) -> bool {
    (queued > 0 || session.has_pending_output())
        && !session.client_id.starts_with(BRIDGE_CLIENT_ID_PREFIX)
        && session.is_connected()
}

fn has_few_sessions(router: &Router) -> bool {
    router.total_sessions() <= MAX_VISITED_PER_REQUEST
}

/// Updates the statistics of one shard of the session list. Returns the number of its sessions.
fn scan_shard_and_count_sessions(admin: &Admin, shard: usize) -> usize {
    let router = &admin.router;
    let sessions = router.sessions_in_shard(shard).unwrap_or_default();
    let (count, mut found, mut others) = (sessions.len(), ShardCensus::default(), Vec::new());
    let now = router.now().monotonic;
    let mut with_messages = Vec::new();
    for session in sessions {
        let QueueUsage { total, backlog } = session.usage();
        let messages = total.messages;
        (admin.live_stats.trends.borrow_mut()).sample_queue(session.id, now, total);
        if backlog.bytes > found.largest.as_ref().map_or(0, |(bytes, _)| *bytes) {
            found.largest = Some((backlog.bytes, session.client_id.clone()));
        }
        let largest_bytes = found
            .largest_in_memory
            .as_ref()
            .map_or(0, |(bytes, _)| *bytes);
        if total.bytes > largest_bytes && session.is_persistent() && !session.is_stored() {
            found.largest_in_memory = Some((total.bytes, session.client_id.clone()));
        }
        // Skip the internal sessions of declared queues and streams, which are reported separately.
        if is_feed_client_id(&session.client_id) {
            let owner = Partition::strip_from(&session.client_id);
            let system = owner.strip_prefix(BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX);
            let system = system.filter(|_| messages > 0).map(String::from);
            found.systems_with_dead_letters.extend(system);
            continue;
        }
        if session.client_id.starts_with(BRIDGE_CLIENT_ID_PREFIX) && !session.is_connected() {
            found.offline_systems.push(session.client_id.clone());
        }
        if messages > 0 {
            found.queued.bytes += session.bytes_in_memory() as u64 + session.backlog_bytes();
            with_messages.push(session.clone());
        }
        if let Some(name) =
            tenant::of(&session.client_id).filter(|_| messages > 0 && session.is_persistent())
        {
            let bytes = total.bytes as u64;
            let largest = Some((bytes, session.client_id.clone()));
            let queues = found.tenants.entry(name.into()).or_default();
            queues.add(&TenantQueues { bytes, largest });
        }
        let pending = router.pending_messages(&session.client_id);
        found.queued.messages += pending;
        if session.client_id.starts_with(NODE_CLIENT_ID_PREFIX) {
            continue;
        }
        found.queued.for_clients += pending;
        if is_receiving_client(&session, messages) {
            found.receiving.push(session.clone());
        }
        if messages > 0 && ClientQueueState::read(router, &session).is_nearly_full() {
            found.notable.push(session);
        } else {
            others.push(session);
        }
    }
    found.queued.since = router.any_queued_since(with_messages.iter().map(Arc::as_ref));
    if !others.is_empty() {
        found
            .notable
            .extend(busiest::busiest_publishers(&others, now));
    }
    admin.live_stats.census.borrow_mut().set(shard, found);
    count
}
