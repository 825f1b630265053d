//! Wills that this node is responsible for: those of its clients, and those that it has adopted from a failed node.
//!
//! A will is stored on its backup nodes one after the other, and removed from them in reverse order. So if a backup
//! node has a will, all earlier backup nodes of that will have it too.

mod entry;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use dunlin_meta::NodeId;
use dunlin_router::ports::PendingAcks;
use dunlin_session::{Message, SessionId};
use tokio::sync::mpsc;

use crate::clients::attaching::AttachingClients;
use crate::clients::wills::backup_nodes::BackupNodes;
use crate::clients::wills::backups::Backup;
use crate::clients::wills::content::{Content, Kind};
pub(super) use crate::clients::wills::own::entry::Milestone;
use crate::clients::wills::own::entry::{OwnWill, Stage};
use crate::frames::clients::{NodeEpoch, WillFrame, WillId};

/// Calls of [`OwnWills::retry`] (10 per second) after which an unconfirmed request is repeated.
const TICKS_BEFORE_RETRY: u64 = 3;

/// Maximum number of requests that one call of [`OwnWills::retry`] sends.
const MAX_RETRIES_PER_TICK: usize = 4_096;

/// Work for the task that publishes wills.
pub(crate) enum WillEvent {
    Due(DueWill),
    /// All wills from this client's past connections are deleted on all nodes, so its client ID can be released.
    Finished(Arc<str>),
}

/// Will that this node must publish once it has confirmed its contact to the cluster.
pub(crate) struct DueWill {
    pub id: WillId,
    pub client_id: Arc<str>,
    pub publisher: SessionId,
    pub will: Content,
    /// Encoded identity of the client, if it is known.
    pub identity: Option<Arc<str>>,
    /// Completes when all other nodes have confirmed the messages that the client published before its connection
    /// ended. `None` for a will that this node took over from a failed node.
    pub earlier_messages: Option<Arc<PendingAcks>>,
    /// Message with the state "offline", set once the disconnect event is published. The message is published in a
    /// second round, once the event is durable.
    pub state: Option<Message>,
}

pub(super) struct OwnWills {
    pub nodes: BackupNodes,
    attaching: Arc<AttachingClients>,
    events: mpsc::UnboundedSender<WillEvent>,
    wills: BTreeMap<WillId, OwnWill>,
    /// Wills that are not due yet, by [`Kind`] and client ID. `None` if this node was marked as down since the client
    /// connected.
    connected: [HashMap<Arc<str>, Option<WillId>>; 2],
    /// Wills that are being published or removed, by client ID. A client usually has at most one.
    unfinished: HashMap<Arc<str>, Vec<WillId>>,
    /// Wills with a request that a backup node has not confirmed, and the tick at which it is sent again.
    unconfirmed: BTreeMap<WillId, u64>,
    last_number: u64,
    tick: u64,
}

impl OwnWills {
    pub fn new(
        nodes: BackupNodes,
        attaching: Arc<AttachingClients>,
        events: mpsc::UnboundedSender<WillEvent>,
    ) -> Self {
        OwnWills {
            nodes,
            attaching,
            events,
            wills: BTreeMap::new(),
            connected: Default::default(),
            unfinished: HashMap::new(),
            unconfirmed: BTreeMap::new(),
            last_number: 0,
            tick: 0,
        }
    }

    /// Adds the will of a client that has connected, and sends it to its first backup node.
    pub fn add(&mut self, client_id: &Arc<str>, will: Content, identity: Option<Arc<str>>) {
        let id = self.next_id();
        let earlier = self.connected[will.kind() as usize].insert(client_id.clone(), id);
        debug_assert!(earlier.is_none(), "a client has one will at a time");
        if let Some(id) = id {
            let mut will = OwnWill::new(client_id.clone(), will, identity, Stage::Connected);
            will.update_backups(&self.nodes);
            self.wills.insert(id, will);
            self.advance(id);
        }
    }

    /// Returns the ID for a new will, or `None` while this node is not up.
    fn next_id(&mut self) -> Option<WillId> {
        self.last_number += 1;
        let (owner, number) = (self.nodes.me()?, self.last_number);
        Some(WillId { owner, number })
    }

    /// Returns whether a client has a will of this kind that is due.
    pub fn has_due_will(&self, client_id: &str, kind: Kind) -> bool {
        let ids = self.unfinished.get(client_id).into_iter().flatten();
        ids.filter_map(|id| self.wills.get(id))
            .any(|it| it.kind() == kind && it.is_due())
    }

    /// Adds or replaces the presence record of a connection, and sends it to its backup nodes.
    pub fn set_presence(&mut self, client_id: &Arc<str>, record: &[u8]) {
        let content = Content::Presence(record.into());
        let Some(&id) = self.connected[Kind::Presence as usize].get(client_id) else {
            return self.add(client_id, content, None);
        };
        if let Some(id) = id
            && let Some(entry) = self.wills.get_mut(&id)
        {
            entry.will = content;
            self.request_backup_confirmations(id);
        }
    }

    /// Starts to remove the presence record of a connection.
    pub fn discard_presence_record(&mut self, client_id: &str) {
        if let Some(Some(id)) = self.connected[Kind::Presence as usize].remove(client_id) {
            self.block_client_id_takeover(id);
            self.start_removal(id);
        }
    }

    /// Starts to remove a client's will that is not due yet.
    pub fn discard(&mut self, client_id: &Arc<str>) {
        let removed = self.connected[Kind::Will as usize].remove(client_id);
        if let Some(Some(id)) = removed {
            self.block_client_id_takeover(id);
            self.start_removal(id);
        }
    }

    /// Passes a client's will to the task that publishes it, unless a backup node has become responsible for it.
    pub fn queue_will_for_publication(
        &mut self,
        client_id: &Arc<str>,
        publisher: SessionId,
        will: Content,
        earlier_messages: Option<Arc<PendingAcks>>,
    ) {
        let kind = will.kind() as usize;
        if !self.connected[kind].contains_key(client_id) {
            // No will is registered for the connection, so register it now. This happens if the access rules denied the
            // will at CONNECT but allow it now, and for the disconnect event of a client whose node has failed together
            // with its backup nodes.
            self.add(client_id, will.clone(), None);
        }
        let Some(Some(id)) = self.connected[kind].remove(client_id) else {
            return;
        };
        self.block_client_id_takeover(id);
        if let Some(entry) = self.wills.get_mut(&id) {
            entry.stage = Stage::Due;
        }
        self.send_event(WillEvent::Due(DueWill {
            id,
            client_id: client_id.clone(),
            publisher,
            will,
            identity: self.wills.get(&id).and_then(|it| it.identity.clone()),
            earlier_messages,
            state: None,
        }));
    }

    /// Makes this node responsible for the will of a failed node's client. The other nodes that may have it remain its
    /// backup nodes, and missing ones are added.
    pub fn adopt_will_of_failed_node(&mut self, id: WillId, backup: Backup) {
        let Backup {
            client_id,
            will,
            identity,
            successors,
            is_first,
            ..
        } = backup;
        let mut entry = OwnWill::new(
            client_id.clone(),
            will.clone(),
            identity.clone(),
            Stage::Due,
        );
        entry.is_contested = !is_first;
        entry.backups = successors;
        entry.update_backups(&self.nodes);
        self.wills.insert(id, entry);
        // All wills of a failed node are adopted at once, so the requests to their backup nodes are left to `retry`,
        // which sends a limited number per tick.
        self.unconfirmed.insert(id, self.tick);
        self.block_client_id_takeover(id);
        self.send_event(WillEvent::Due(DueWill {
            id,
            client_id,
            publisher: SessionId::SERVER,
            will,
            identity,
            earlier_messages: None,
            state: None,
        }));
    }

    /// Prevents other nodes from taking over the client ID of a will until the will is removed from its backup nodes.
    fn block_client_id_takeover(&mut self, id: WillId) {
        if let Some(will) = self.wills.get_mut(&id) {
            let client_id = will.client_id.clone();
            will.claim = Some(self.attaching.begin(client_id.clone(), false));
            self.unfinished.entry(client_id).or_default().push(id);
        }
    }

    fn send_event(&self, event: WillEvent) {
        // Sending fails only during shutdown.
        let _ = self.events.send(event);
    }

    /// Returns a handle for waiting until all wills of a client are stored on or removed from their backup nodes, as
    /// `milestone` specifies. Returns `None` if there is nothing to wait for.
    pub fn wait_for(&mut self, client_id: &str, milestone: Milestone) -> Option<Arc<PendingAcks>> {
        let connected = self
            .connected
            .each_ref()
            .map(|it| it.get(client_id).copied());
        if connected.contains(&Some(None)) && milestone == Milestone::Accepted {
            // The cluster has marked this node as down, so no node would publish the will. Return a handle that never
            // completes, so that the client gets no CONNACK before its connection is closed.
            let never = Arc::<PendingAcks>::default();
            never.expect_one_more_ack();
            return Some(never);
        }
        let unfinished = self.unfinished.get(client_id).into_iter().flatten();
        let mut acks = None;
        for id in unfinished
            .copied()
            .chain(connected.into_iter().flatten().flatten())
        {
            let will = self.wills.get_mut(&id);
            if let Some(will) = will.filter(|will| !will.has_reached(milestone)) {
                will.add_waiter(milestone, acks.get_or_insert_default());
            }
        }
        acks
    }

    pub fn is_due(&self, id: WillId) -> bool {
        self.wills.get(&id).is_some_and(OwnWill::is_due)
    }

    pub fn has_unfinished_wills(&self) -> bool {
        !self.unfinished.is_empty()
    }

    /// Forgets all wills, because this node was marked as down.
    pub fn clear(&mut self) {
        self.nodes.set_own_epoch(None);
        self.connected
            .iter_mut()
            .flat_map(HashMap::values_mut)
            .for_each(|id| *id = None);
        self.unfinished.clear();
        self.unconfirmed.clear();
        let wills = std::mem::take(&mut self.wills);
        wills.into_values().for_each(OwnWill::finish);
    }
}

/// Wills that two nodes have adopted.
impl OwnWills {
    pub fn contains(&self, id: WillId) -> bool {
        self.wills.contains_key(&id)
    }

    pub fn is_contested(&self, id: WillId) -> bool {
        self.wills.get(&id).is_some_and(|will| will.is_contested)
    }

    /// Answers a node that asks for a backup of a will which this node has adopted too. Only the node with the lower ID
    /// gets its confirmation, unless the other one may already have published the will.
    pub fn answer_other_adopter(&mut self, id: WillId, other: NodeEpoch) -> Option<WillFrame> {
        let me = self.nodes.me()?;
        let will = self.wills.get_mut(&id)?;
        if !will.is_contested || me.node < other.node || !self.nodes.is_up(other) {
            return None;
        }
        // The other node may have confirmed a backup before its own adoption.
        will.confirmed = 0;
        let epoch = me.epoch;
        Some(WillFrame::Stored { id, epoch })
    }
}

/// Requests to backup nodes.
impl OwnWills {
    /// Replaces backup nodes that are down, and adds missing ones.
    pub fn update_backups(&mut self) {
        for (id, will) in &mut self.wills {
            if will.update_backups(&self.nodes) {
                // The requests to the backup nodes are left to `retry`, which sends a limited number per tick.
                self.unconfirmed.insert(*id, self.tick);
            }
        }
    }

    pub fn request_backup_confirmations(&mut self, id: WillId) {
        if let Some(will) = self.wills.get_mut(&id) {
            will.confirmed = 0;
            self.advance(id);
        }
    }

    pub fn is_confirmed(&self, id: WillId) -> bool {
        self.wills.get(&id).is_some_and(OwnWill::is_confirmed)
    }

    pub fn start_removal(&mut self, id: WillId) {
        if let Some(will) = self.wills.get_mut(&id) {
            will.stage = Stage::Removing;
            will.is_contested = false;
            let is_adopted = self.nodes.me() != Some(id.owner);
            if is_adopted {
                // This node took over the will from the client's node, which has failed. Before failing, that node may
                // have added a backup node that this node doesn't know of, so ask all nodes to delete the will.
                let mut others = self.nodes.all();
                others.retain(|node| !will.backups.contains(node));
                will.backups.extend(others);
            }
            self.advance(id);
        }
    }

    /// Handles a backup node's confirmation that it has stored a will.
    pub fn handle_backup_confirmation(&mut self, id: WillId, by: NodeEpoch) {
        if self
            .wills
            .get_mut(&id)
            .is_some_and(|it| it.handle_backup_confirmation(by))
        {
            self.advance(id);
        }
    }

    /// Handles a backup node's confirmation that it no longer has a will.
    pub fn handle_removal_confirmation(&mut self, id: WillId, by: NodeId) {
        if self
            .wills
            .get_mut(&id)
            .is_some_and(|it| it.handle_removal_confirmation(by))
        {
            self.advance(id);
        }
    }

    /// Repeats requests that were lost or ignored, or that did not fit into a link.
    pub fn retry(&mut self) {
        self.tick += 1;
        let due = self.unconfirmed.iter().filter(|(_, at)| **at <= self.tick);
        let mut due: Vec<_> = due.map(|(id, at)| (*at, *id)).collect();
        due.sort_unstable();
        for (_, id) in due.into_iter().take(MAX_RETRIES_PER_TICK) {
            self.advance(id);
        }
    }

    /// Sends the next request about a will, wakes tasks that wait for the will, and forgets it if it is finished.
    fn advance(&mut self, id: WillId) {
        self.unconfirmed.remove(&id);
        let Some(will) = self.wills.get_mut(&id) else {
            return;
        };
        if will.is_confirmed() {
            will.is_contested = false;
        }
        will.wake_waiters();
        if let Some((node, request)) = will.next_request(id, &self.nodes) {
            let is_sent = self.nodes.send(node, &request);
            let delay = if is_sent { TICKS_BEFORE_RETRY } else { 1 };
            self.unconfirmed.insert(id, self.tick + delay);
        } else if will.stage == Stage::Removing {
            self.finish(id);
        }
    }

    fn finish(&mut self, id: WillId) {
        let Some(will) = self.wills.remove(&id) else {
            return;
        };
        let client_id = will.client_id.clone();
        will.finish();
        let unfinished = self.unfinished.entry(client_id.clone()).or_default();
        unfinished.retain(|other| *other != id);
        if unfinished.is_empty() {
            self.unfinished.remove(&client_id);
            self.send_event(WillEvent::Finished(client_id));
        }
    }
}
