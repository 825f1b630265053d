//! Clients whose acknowledged messages still wait in this node's queues for other nodes.
//!
//! Such a client keeps its client ID on this node after its session has ended. If it connects to another node, that
//! node relays it to this one, so that its new messages are queued behind the earlier ones.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dunlin_router::Router;
use dunlin_session::SessionId;
use foldhash::fast::RandomState;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Tracks which clients have undelivered messages in the queues for other nodes, by the queue position of each client's
/// last message. The limits of the queues also limit the number of tracked clients.
#[derive(Default)]
pub(crate) struct QueuedClients {
    /// Queues by the ID of the session store that they are for.
    // Locked briefly for each message that is queued for another node. Messages that are sent directly only lock it if
    // they have QoS 2 and `undelivered_count` is not 0.
    queues: Mutex<BTreeMap<u16, QueuePositions>>,
    /// Number of undelivered messages in all queues.
    undelivered_count: AtomicU64,
    /// Notified when a queue without undelivered messages gets one.
    has_undelivered: Notify,
}

/// Positions in one queue. The first message that this process adds to the queue has position 1.
#[derive(Default)]
struct QueuePositions {
    added: u64,
    delivered: u64,
    /// Position of the last undelivered message of each publisher, by the number of its session.
    sessions: HashMap<u64, u64, RandomState>,
    /// For each client whose session has ended, the position in this queue of its last message that the other node has
    /// not received yet.
    clients: HashMap<Arc<str>, u64, RandomState>,
}

impl QueuePositions {
    fn keep_client_id_until_delivered(&mut self, client_id: &Arc<str>, publisher: SessionId) {
        if let Some(&position) = self.sessions.get(&publisher.number()) {
            let last = self.clients.entry(client_id.clone()).or_default();
            *last = position.max(*last);
        }
    }
}

impl QueuedClients {
    /// Records that a message was added to the queue for a session store.
    pub fn message_queued(&self, store: u16, publisher: SessionId) {
        let mut queues = self.queues.lock();
        let queue = queues.entry(store).or_default();
        if queue.delivered == queue.added {
            self.has_undelivered.notify_one();
        }
        queue.added += 1;
        self.undelivered_count.fetch_add(1, Ordering::Relaxed);
        queue.sessions.insert(publisher.number(), queue.added);
    }

    /// Keeps this node the owner of a client ID until other nodes have received the queued messages that the client has
    /// published so far. `publisher` is the client's session.
    pub fn keep_client_id_until_delivered(&self, client_id: &Arc<str>, publisher: SessionId) {
        for queue in self.queues.lock().values_mut() {
            queue.keep_client_id_until_delivered(client_id, publisher);
        }
    }

    /// Keeps this node the owner of a client ID until the node that serves `store` has received the messages that the
    /// client's session `publisher` has published so far.
    pub fn keep_client_id_until_delivered_to(
        &self,
        store: u16,
        client_id: &Arc<str>,
        publisher: SessionId,
    ) {
        if let Some(queue) = self.queues.lock().get_mut(&store) {
            queue.keep_client_id_until_delivered(client_id, publisher);
        }
    }

    /// Returns whether the queue for the node that serves `store` may contain undelivered messages of the client with
    /// the session `publisher`. Also returns `true` if it contains messages of any ended session, because that may have
    /// been an earlier session of the same client.
    pub fn may_have_messages(&self, store: u16, publisher: SessionId) -> bool {
        let may_have = |queue: &QueuePositions| {
            queue.sessions.contains_key(&publisher.number()) || !queue.clients.is_empty()
        };
        self.undelivered_count.load(Ordering::Relaxed) > 0
            && self.queues.lock().get(&store).is_some_and(may_have)
    }

    /// Returns whether a queue may contain undelivered messages of the session `publisher`.
    pub fn has_messages_of(&self, publisher: SessionId) -> bool {
        let has = |queue: &QueuePositions| queue.sessions.contains_key(&publisher.number());
        self.queues.lock().values().any(has)
    }

    pub fn contains(&self, client_id: &str) -> bool {
        let queues = self.queues.lock();
        queues.values().any(|it| it.clients.contains_key(client_id))
    }

    pub fn client_ids(&self) -> Vec<Arc<str>> {
        let queues = self.queues.lock();
        let client_ids = queues.values().flat_map(|it| it.clients.keys());
        client_ids.cloned().collect()
    }

    /// Stops tracking a client, so that another node can take over its client ID even though messages that the client
    /// has published are still queued here.
    pub fn remove(&self, client_id: &str) {
        for queue in self.queues.lock().values_mut() {
            queue.clients.remove(client_id);
        }
    }

    /// Stops tracking all clients. Call it after this node was marked as down, because other nodes may have taken over
    /// their client IDs since.
    pub fn clear(&self) {
        let mut queues = self.queues.lock();
        queues.values_mut().for_each(|it| it.clients.clear());
    }

    /// Waits until a queue has undelivered messages. Only one task may wait.
    pub async fn wait_for_undelivered(&self) {
        while self.undelivered().is_empty() {
            self.has_undelivered.notified().await;
        }
    }

    /// Returns how many messages this process has added to its outgoing queue for the node that serves `store`. This is
    /// also the position of the last message in that queue.
    pub fn last_queued_message_position(&self, store: u16) -> u64 {
        self.queues
            .lock()
            .get(&store)
            .map_or(0, |queue| queue.added)
    }

    /// Returns the session stores with undelivered messages, each with the position of its last message.
    pub fn undelivered(&self) -> Vec<(u16, u64)> {
        let queues = self.queues.lock();
        let undelivered = queues.iter().filter(|(_, it)| it.delivered < it.added);
        undelivered.map(|(store, it)| (*store, it.added)).collect()
    }

    /// Records that a session store has all messages up to a position. Returns the clients that no longer have messages
    /// in its queue.
    pub fn mark_delivered_and_take_finished_clients(
        &self,
        store: u16,
        position: u64,
    ) -> Vec<Arc<str>> {
        let mut queues = self.queues.lock();
        let Some(queue) = queues.get_mut(&store).filter(|it| it.delivered < position) else {
            return Vec::new();
        };
        debug_assert!(
            position <= queue.added,
            "the delivered position must not exceed the number of queued messages"
        );
        self.undelivered_count
            .fetch_sub(position - queue.delivered, Ordering::Relaxed);
        queue.delivered = position;
        queue.sessions.retain(|_, last| *last > position);
        let done = queue.clients.extract_if(|_, last| *last <= position);
        let mut done: Vec<_> = done.map(|(client_id, _)| client_id).collect();
        // Sorted, so that simulations are reproducible.
        done.sort_unstable();
        done
    }
}

/// Returns the number of unacknowledged messages in this node's queue for the node that serves `store`. Returns `None`
/// if there are some, but the MQTT connection over which that node receives the queue is down.
pub async fn count_waiting(router: &Router, store: u16) -> Option<usize> {
    if router.is_node_queue_offline_and_empty(store) {
        return Some(0);
    }
    let queue = router.node_queue(store)?;
    // The backlog is read first, so that messages that are loaded meanwhile are not missed.
    let unsent = || queue.deferred().messages + queue.queued_and_reserved();
    // The queue is read twice, because a message may be between queue and connection during one of the reads.
    let before = unsent();
    let inflight = queue.details().await?.inflight;
    Some(inflight + before.max(unsent()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_kept_until_its_last_message_is_delivered_to_every_store() {
        let queued = QueuedClients::default();
        let [switch, other, silent] = [1, 2, 3].map(|number| SessionId::new(1, number));
        for (store, publisher) in [(7, switch), (7, switch), (7, other), (8, switch)] {
            queued.message_queued(store, publisher);
        }
        queued.keep_client_id_until_delivered(&"switch".into(), switch);
        queued.keep_client_id_until_delivered(&"silent".into(), silent);
        assert!(!queued.contains("silent"));
        assert_eq!(queued.undelivered(), [(7, 3), (8, 1)]);

        assert_eq!(queued.mark_delivered_and_take_finished_clients(7, 1), []);
        assert_eq!(
            queued.mark_delivered_and_take_finished_clients(7, 2),
            ["switch".into()]
        );
        assert!(queued.contains("switch"), "store 8 lacks a message");
        queued.mark_delivered_and_take_finished_clients(8, 1);
        assert!(!queued.contains("switch"));
        assert_eq!(queued.undelivered(), [(7, 3)]);
    }
}
