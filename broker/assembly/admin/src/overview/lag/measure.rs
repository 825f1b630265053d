//! Measures the backlogs of consumers for [`Lags`](crate::context::lags::Lags).
//!
//! Only a connection knows its messages in flight, so clients are asked: in each check those that are behind, and in
//! turn some of those for which the census has seen a message waiting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_config::Config;
use dunlin_queues::{FeedKind, FeedStatus};
use dunlin_router::{ConnectionDetails, Partition, Session};
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::bridge_state;
use crate::context::Admin;
use crate::context::lags::{Backlog, Consumer};
use crate::forecast::seconds_since;
use crate::overview::census::is_receiving_client;

/// Number of clients that are not known to be behind, after which a check takes no further shard of the census.
const MAX_NEW_CLIENTS_PER_CHECK: usize = 1000;
/// Time for which a check waits for the replies of connections.
const DETAILS_TIMEOUT: Duration = Duration::from_millis(500);

/// Periodic measurement of all consumers except those of queues.
#[derive(Default)]
pub struct LagMeter {
    /// Shard of the census with which the next check begins.
    next_shard: usize,
}

impl LagMeter {
    /// Measures clients, bridges and the queues for other nodes. Call this every few seconds.
    pub async fn measure(&mut self, admin: &Admin) {
        let now = admin.router.now().monotonic;
        admin.live_stats.lags.borrow_mut().forget_absent(now);
        measure_bridges(admin);
        let clients = self.choose_clients(admin);
        let nodes = admin.cluster.queues_for_running_nodes(&admin.router).await;
        let clients = clients
            .values()
            .map(|session| measure_client(admin, session));
        let nodes = nodes
            .iter()
            .map(|(name, queue)| measure_node(admin, name, queue));
        tokio::join!(join_all(clients), join_all(nodes));
    }

    fn choose_clients(&mut self, admin: &Admin) -> BTreeMap<Arc<str>, Arc<Session>> {
        let lags = admin.live_stats.lags.borrow();
        let watched = lags.watched_clients();
        let mut chosen = Vec::from_iter(watched.filter_map(|id| admin.router.session(id)));
        let limit = chosen.len() + MAX_NEW_CLIENTS_PER_CHECK;
        let census = admin.live_stats.census.borrow();
        for _ in 0..census.shards.len() {
            if chosen.len() >= limit {
                break;
            }
            let sessions = census.shards[self.next_shard].receiving.iter();
            // Most clients have acknowledged their messages since the census has seen them.
            let receiving = sessions.filter(|it| is_receiving_client(it, it.queue_len()));
            chosen.extend(receiving.cloned());
            self.next_shard = (self.next_shard + 1) % census.shards.len();
        }
        let by_id = chosen.into_iter().map(|it| (it.client_id.clone(), it));
        by_id.collect()
    }
}

/// Measures the consumers of a queue, given the merged state of its partitions on this node.
pub fn measure_queue(admin: &Admin, status: &FeedStatus, is_partial: bool) {
    // Queues that are blocked or have no consumers have their own alarms.
    if status.id.kind() != FeedKind::Queue || status.consumers.is_empty() || status.is_blocked {
        return;
    }
    let backlog = Backlog {
        age_seconds: status.waiting_since_ms.map_or(0, seconds_since),
        messages: status.messages,
        is_partial,
        ..Backlog::default()
    };
    observe(admin, Consumer::Queue(status.id.name().into()), backlog);
}

fn measure_bridges(admin: &Admin) {
    let running = admin.config.running();
    for bridge in bridge_state::all(admin) {
        if bridge.is_down() {
            continue;
        }
        let delay = batch_delay(&running.current.config, &bridge.stats.name);
        let age_seconds = bridge.forecast.age.unwrap_or(0);
        let backlog = Backlog {
            age_seconds: age_seconds.saturating_sub(delay.as_secs()),
            messages: bridge.queued as u64,
            ..Backlog::default()
        };
        let consumer = Consumer::Bridge {
            kind: bridge.stats.kind,
            partition: bridge.stats.partition.as_ref().map(Partition::index),
            name: bridge.stats.name,
        };
        observe(admin, consumer, backlog);
    }
}

/// Returns the time for which the remote system with this name lets messages wait to fill a batch.
fn batch_delay(config: &Config, name: &str) -> Duration {
    let systems = &config.remote_systems;
    let webhooks = systems.webhooks.iter().map(|it| (&it.name, it.batch_delay));
    let connectors = systems
        .connectors
        .iter()
        .map(|it| (&it.name, it.batch_delay));
    let found = webhooks.chain(connectors).find(|(other, _)| *other == name);
    found.map_or(Duration::ZERO, |(_, delay)| delay)
}

async fn measure_client(admin: &Admin, session: &Session) {
    let Ok(Some(details)) = timeout(DETAILS_TIMEOUT, session.details()).await else {
        return;
    };
    let client_id = &session.client_id;
    let backlog = backlog_of_session(admin, session, &details);
    observe(admin, Consumer::Subscriber(client_id.clone()), backlog);
    for (stream, waiting) in details.streams {
        let backlog = Backlog {
            age_seconds: seconds_since(waiting.oldest_ms),
            messages: waiting.history,
            inflight: details.inflight,
            ..Backlog::default()
        };
        let client_id = client_id.clone();
        observe(admin, Consumer::Reader { stream, client_id }, backlog);
    }
}

async fn measure_node(admin: &Admin, name: &str, queue: &Session) {
    // A node that is up and doesn't take its queue at all is lagging too.
    let mut details = None;
    if queue.has_pending_output() {
        details = timeout(DETAILS_TIMEOUT, queue.details())
            .await
            .ok()
            .flatten();
    }
    let backlog = backlog_of_session(admin, queue, &details.unwrap_or_default());
    observe(admin, Consumer::Node(name.into()), backlog);
}

fn backlog_of_session(admin: &Admin, session: &Session, details: &ConnectionDetails) -> Backlog {
    let queued_ms = admin.router.queued_since(session);
    let oldest_ms = queued_ms
        .into_iter()
        .chain(details.oldest_inflight_ms)
        .min();
    Backlog {
        age_seconds: oldest_ms.map_or(0, seconds_since),
        messages: (session.queue_len() + details.inflight) as u64,
        ..Backlog::default()
    }
}

fn observe(admin: &Admin, consumer: Consumer, backlog: Backlog) {
    let now = admin.router.now().monotonic;
    let mut lags = admin.live_stats.lags.borrow_mut();
    lags.observe(consumer, backlog, now);
}
