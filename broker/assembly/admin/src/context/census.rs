//! Figures that are only known after visiting all sessions, kept for each shard of the session directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_router::Session;

/// Statistics of all sessions, from the last scan of each shard of the session list. Shards that were never scanned
/// have no entry yet.
#[derive(Default)]
pub struct Census {
    pub shards: Vec<ShardCensus>,
}

/// Statistics of the sessions in one shard.
#[derive(Default)]
pub struct ShardCensus {
    pub queued: Queued,
    /// Sessions that the overview may have to name: the busiest publishers, and those with nearly full queues.
    pub notable: Vec<Arc<Session>>,
    /// Connected clients that had queued or unacknowledged messages, and so may be lagging.
    pub receiving: Vec<Arc<Session>>,
    /// Names of the bridges, webhooks and connectors that have dead letters, once for each partition.
    pub systems_with_dead_letters: Vec<String>,
    /// Client IDs of the offline sessions of bridges, webhooks and connectors.
    pub offline_systems: Vec<Arc<str>>,
    /// Size and client ID of the largest backlog.
    pub largest: Option<(usize, Arc<str>)>,
    /// Size and client ID of the largest queue that outlives its connection, but exists only in memory.
    pub largest_in_memory: Option<(usize, Arc<str>)>,
    /// Queues of the persistent sessions of each tenant that has queued messages.
    pub tenants: BTreeMap<Box<str>, TenantQueues>,
}

/// Queues of the persistent sessions of a tenant.
#[derive(Clone, Default)]
pub struct TenantQueues {
    pub bytes: u64,
    /// Size and client ID of the largest queue.
    pub largest: Option<(u64, Arc<str>)>,
}

impl TenantQueues {
    pub fn add(&mut self, other: &TenantQueues) {
        self.bytes += other.bytes;
        if other.largest > self.largest {
            self.largest.clone_from(&other.largest);
        }
    }
}

/// Messages in the queues of sessions.
#[derive(Clone, Copy, Default)]
pub struct Queued {
    /// Number of messages in all queues, including the queues for other nodes.
    pub messages: usize,
    /// Bytes in all queues, including the queues for other nodes.
    pub bytes: u64,
    /// Number of messages in the queues of clients and bridges.
    pub for_clients: usize,
    /// Time at which the oldest queued message was accepted, in milliseconds since 1970.
    pub since: Option<u64>,
}

impl Census {
    /// Stores the statistics of the shard `index`. The first scan must store the shards in order, without gaps, because
    /// a new shard is appended to the list.
    pub fn set(&mut self, index: usize, shard: ShardCensus) {
        match self.shards.get_mut(index) {
            Some(earlier) => *earlier = shard,
            None => self.shards.push(shard),
        }
    }

    /// Returns the totals of the queued messages in all shards.
    pub fn queued(&self) -> Queued {
        let shards = self.shards.iter().map(|shard| shard.queued);
        shards.fold(Queued::default(), |sum, shard| Queued {
            messages: sum.messages + shard.messages,
            bytes: sum.bytes + shard.bytes,
            for_clients: sum.for_clients + shard.for_clients,
            since: sum.since.into_iter().chain(shard.since).min(),
        })
    }

    /// Returns the client ID of the session with the largest backlog.
    pub fn largest(&self) -> Option<Arc<str>> {
        let largest = self
            .shards
            .iter()
            .filter_map(|it| it.largest.as_ref())
            .max();
        largest.map(|(_, client_id)| client_id.clone())
    }

    /// Returns the size and client ID of the largest queue that outlives its connection, but exists only in memory.
    pub fn largest_in_memory(&self) -> Option<(usize, Arc<str>)> {
        let shards = self.shards.iter();
        shards.filter_map(|it| it.largest_in_memory.clone()).max()
    }

    /// Returns the queues of a tenant's sessions in all shards.
    pub fn of_tenant(&self, name: &str) -> TenantQueues {
        let mut total = TenantQueues::default();
        for part in self
            .shards
            .iter()
            .filter_map(|shard| shard.tenants.get(name))
        {
            total.add(part);
        }
        total
    }

    /// Returns the busiest publishers and the sessions with nearly full queues, from all shards.
    pub fn busiest_and_nearly_full_sessions(&self) -> Vec<Arc<Session>> {
        let sessions = self.shards.iter().flat_map(|shard| &shard.notable);
        sessions.cloned().collect()
    }
}
