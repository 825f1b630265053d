//! Connections that own their client ID but are not attached to a session yet.

use std::collections::HashMap;
use std::sync::Arc;

use dunlin_meta::NodeId;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// Session on this node to be ended, usually because its client has moved to another node.
pub struct Eviction {
    pub client_id: Arc<str>,
    /// Whether to end the session even if it is persistent. If `false`, a persistent session is only ended if the
    /// metadata log assigns it to another node, because the node that claimed the client ID may not know about the
    /// session yet.
    pub is_forced: bool,
    /// Request of another node that caused the eviction, or `None` if this node itself ends the session. The other node
    /// repeats its request until it gets a response or its client stops waiting.
    pub(crate) request: Option<EvictionRequest>,
}

/// Request of a node to end a session on this one.
#[derive(Clone, Copy)]
pub(crate) enum EvictionRequest {
    /// Request to give up the client ID, because another node has claimed it. Sent by the coordinator, the node that
    /// decides which node owns the ID. `number` is shared by all repetitions of the request.
    Yield { coordinator: NodeId, number: u64 },
    /// Request to end the client's session, sent by the node to which the client has connected with a clean start.
    End { node: NodeId, request: u64 },
}

/// Delays the end of sessions whose clients have moved to other nodes, until connections that are
/// about to attach to these sessions have done so.
pub(crate) struct AttachingClients {
    ids: Mutex<HashMap<Arc<str>, PendingAttach>>,
    evictions: mpsc::UnboundedSender<Eviction>,
    yields: Mutex<PendingYieldRequests>,
}

/// Client IDs that coordinators have asked this node to give up, each with the number of the request.
#[derive(Default)]
struct PendingYieldRequests {
    last: u64,
    by_client: HashMap<Arc<str>, u64>,
}

#[derive(Default)]
struct PendingAttach {
    /// Number of [`ClaimGuard`]s for the client ID: one for each connection that is about to
    /// attach, one while the session is being ended, and one for each unfinished will.
    guards: u32,
    /// Number of the client ID's [`ClaimGuard`]s that are held while its session is being ended (evicted). Unlike the
    /// other guards, they don't imply that this node owns the ID.
    evicting: u32,
    /// Requests to end the session, delayed until all [`ClaimGuard`]s for the client ID are
    /// dropped.
    evictions: Vec<Eviction>,
}

/// Keeps the ownership of a client ID on this node, for example while a connection attaches to its session. Newer
/// connections on other nodes wait until the guard is dropped, so drop it promptly.
pub struct ClaimGuard {
    attaching: Arc<AttachingClients>,
    client_id: Arc<str>,
    /// Whether the claim of the client ID had to wait until an earlier owner had released it.
    pub(crate) is_takeover: bool,
    is_for_eviction: bool,
}

impl AttachingClients {
    pub fn new(evictions: mpsc::UnboundedSender<Eviction>) -> Self {
        AttachingClients {
            ids: Mutex::default(),
            evictions,
            yields: Mutex::default(),
        }
    }

    /// Returns a guard that prevents other nodes from taking over a client ID that this node owns, until it is dropped.
    pub fn begin(self: &Arc<Self>, client_id: Arc<str>, is_takeover: bool) -> ClaimGuard {
        let mut guard = self.guard(client_id, false);
        guard.is_takeover = is_takeover;
        guard
    }

    /// Returns a guard to hold while a client's session is being ended. Until it is dropped, other requests to end the
    /// session wait, and the client ID is not released. The guard doesn't make this node report itself as the owner of
    /// the ID, because the session may be outdated and the client connected to another node.
    pub fn begin_eviction(self: &Arc<Self>, client_id: Arc<str>) -> ClaimGuard {
        self.guard(client_id, true)
    }

    fn guard(self: &Arc<Self>, client_id: Arc<str>, is_for_eviction: bool) -> ClaimGuard {
        let mut ids = self.ids.lock();
        let pending = ids.entry(Arc::clone(&client_id)).or_default();
        pending.guards += 1;
        pending.evicting += u32::from(is_for_eviction);
        ClaimGuard {
            attaching: self.clone(),
            client_id,
            is_takeover: false,
            is_for_eviction,
        }
    }

    pub fn has_guard_for(&self, client_id: &str) -> bool {
        self.ids.lock().contains_key(client_id)
    }

    /// Returns the client IDs that this node owns because a guard from [`AttachingClients::begin`] exists for them.
    pub fn ids(&self) -> Vec<Arc<str>> {
        let ids = self.ids.lock();
        let owned = ids.iter().filter(|(_, it)| it.guards > it.evicting);
        owned.map(|(client_id, _)| client_id.clone()).collect()
    }

    /// Records a coordinator's request to give up a client ID, and returns its number.
    pub fn number_request_to_give_up_id(&self, client_id: Arc<str>) -> u64 {
        let PendingYieldRequests { last, by_client } = &mut *self.yields.lock();
        *last += 1;
        *by_client.entry(client_id).or_insert(*last)
    }

    /// Makes all requests to give up a client ID obsolete, because one was answered or the ID was granted again.
    pub fn cancel_request_to_give_up_id(&self, client_id: &str) {
        self.yields.lock().by_client.remove(client_id);
    }

    /// Cancels all pending requests that this node give up a client ID. Call it when the members of the cluster change,
    /// because the nodes that sent the requests may no longer decide who owns those IDs.
    pub fn cancel_all_requests_to_give_up_ids(&self) {
        self.yields.lock().by_client.clear();
    }

    /// Returns whether an eviction must still be carried out. An obsolete one could end a newer connection.
    pub fn is_requested(&self, eviction: &Eviction) -> bool {
        let Some(EvictionRequest::Yield { number, .. }) = eviction.request else {
            return true;
        };
        self.yields.lock().by_client.get(&eviction.client_id) == Some(&number)
    }

    /// Requests the end of a session on this node, once all [`ClaimGuard`]s for its client ID are
    /// dropped.
    pub fn evict(&self, eviction: Eviction) {
        match self.ids.lock().get_mut(&eviction.client_id) {
            Some(pending) => pending.evictions.push(eviction),
            None => self.send(eviction),
        }
    }

    fn send(&self, eviction: Eviction) {
        // Sending fails only during shutdown, when all connections are closed anyway.
        let _ = self.evictions.send(eviction);
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        let mut ids = self.attaching.ids.lock();
        let Some(pending) = ids.get_mut(&self.client_id) else {
            return;
        };
        pending.guards -= 1;
        pending.evicting -= u32::from(self.is_for_eviction);
        if pending.guards == 0
            && let Some(pending) = ids.remove(&self.client_id)
        {
            let evictions = pending.evictions.into_iter();
            evictions.for_each(|eviction| self.attaching.send(eviction));
        }
    }
}
