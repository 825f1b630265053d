//! Wills of clients without a persistent session, which are published once even if the client's node fails.
//!
//! ```text
//!  CONNECT ─▶ stored on backup nodes ─▶ CONNACK
//!  connection ends ─▶ contact to the cluster confirmed ─▶ published ─▶ removed from backup nodes ─▶ client ID released
//!  node marked as down ─▶ first backup node adopts the will and the client ID, adds backup nodes, and continues as above
//! ```
//!
//! Wills of persistent sessions are in the session store, whose owner publishes them. Decision 028 explains the design.
//! The disconnect event of a connection is handled like a second will, even if the session is persistent (decision
//! 075).
//!
//! A will has one backup node, or two if at least three other nodes are up. A node that loses its links to all backup
//! nodes adds another, because they may discard their backups. They don't know the added node, so an adopted will is
//! removed from all nodes. If its adopter fails too, that node's backup and the added node can both adopt it. So each
//! adopter but the first needs the confirmation of all nodes, which of two adopters only the one with the lower ID gets.
//!
//! Contact to the cluster is confirmed when all other nodes have responded. After a second, the backup nodes and a
//! renewed lease suffice. A node that is cut off gets neither. The backups are removed when the published will is
//! durable. If a node fails before its CONNACK reaches a relayed client, the CONNECT is repeated, and the first will is
//! published.
//!
//! A persistent session's will stays in the store until other nodes have it or it is queued for them. With QoS 2, it
//! leaves in the record that queues it. It is dropped if the client has started a new session elsewhere.

mod backup_nodes;
mod backups;
mod content;
mod own;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use dunlin_meta::{Epoch, NodeId};
use dunlin_peer::Transport;
use dunlin_router::ports::PendingAcks;
use dunlin_session::{SessionId, Will};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::clients::attaching::AttachingClients;
use crate::clients::wills::backup_nodes::BackupNodes;
use crate::clients::wills::backups::Backups;
pub(crate) use crate::clients::wills::content::{Content, Kind};
pub(crate) use crate::clients::wills::own::{DueWill, WillEvent};
use crate::clients::wills::own::{Milestone, OwnWills};
use crate::frames::clients::{NodeEpoch, StoreWill, WillFrame, WillId};

pub(crate) struct Wills {
    state: Mutex<WillState>,
}

struct WillState {
    own: OwnWills,
    backups: Backups,
    /// Whether the node stops, so that due wills can't wait for other nodes any longer.
    is_stopping: bool,
}

/// Methods that are called when clients of this node connect and disconnect.
impl Wills {
    pub fn new(
        me: NodeId,
        transport: Arc<dyn Transport>,
        attaching: Arc<AttachingClients>,
        events: mpsc::UnboundedSender<WillEvent>,
    ) -> Self {
        let nodes = BackupNodes::new(me, transport);
        Wills {
            state: Mutex::new(WillState {
                own: OwnWills::new(nodes, attaching, events),
                backups: Backups::default(),
                is_stopping: false,
            }),
        }
    }

    /// Sets the will of a client that has connected. Returns the confirmations that CONNACK waits for.
    pub fn register_will_on_connect(
        &self,
        client_id: &Arc<str>,
        will: Option<Will>,
        identity: Option<Arc<str>>,
    ) -> Option<Arc<PendingAcks>> {
        let own = &mut self.state.lock().own;
        own.discard(client_id);
        if let Some(will) = will {
            own.add(client_id, Content::Will(will), identity);
        }
        own.wait_for(client_id, Milestone::Accepted)
    }

    /// Starts the publication of a client's will. `earlier_messages` completes when all other nodes have confirmed the
    /// messages that the client has published.
    pub fn start_publishing_will(
        &self,
        client_id: &Arc<str>,
        publisher: SessionId,
        will: &Will,
        earlier_messages: Option<Arc<PendingAcks>>,
    ) {
        let own = &mut self.state.lock().own;
        own.queue_will_for_publication(
            client_id,
            publisher,
            Content::Will(will.clone()),
            earlier_messages,
        );
    }

    /// Removes the will of a client without publishing it. Does nothing if the will is already due.
    pub fn discard_will_unless_due(&self, client_id: &Arc<str>) {
        self.state.lock().own.discard(client_id);
    }

    /// Returns a handle for waiting until the wills of the client's ended connections are removed from all backup
    /// nodes. Returns `None` if there is nothing to wait for.
    pub fn pending_will_removal_acks(&self, client_id: &str) -> Option<Arc<PendingAcks>> {
        let own = &mut self.state.lock().own;
        own.wait_for(client_id, Milestone::Removed)
    }
}

/// Methods for the disconnect events of this node's clients. These events are backed up and published like wills.
impl Wills {
    /// Sets the presence record of a connection, from which its disconnect event is made. Returns the confirmations
    /// that the connect event waits for.
    pub fn save_presence(&self, client_id: &Arc<str>, record: &[u8]) -> Option<Arc<PendingAcks>> {
        let own = &mut self.state.lock().own;
        own.set_presence(client_id, record);
        own.wait_for(client_id, Milestone::Accepted)
    }

    /// Removes the presence record of a connection without publishing a disconnect event.
    pub fn discard_presence_record(&self, client_id: &Arc<str>) {
        self.state.lock().own.discard_presence_record(client_id);
    }

    /// Starts the publication of a client's disconnect event, which is handled like a will in
    /// [`Wills::start_publishing_will`].
    pub fn start_publishing_disconnect_event(
        &self,
        client_id: &Arc<str>,
        publisher: SessionId,
        record: &[u8],
        earlier_messages: Option<Arc<PendingAcks>>,
    ) {
        let own = &mut self.state.lock().own;
        own.queue_will_for_publication(
            client_id,
            publisher,
            Content::Presence(record.into()),
            earlier_messages,
        );
    }

    pub fn is_about_to_publish_disconnect_event(&self, client_id: &str) -> bool {
        self.state
            .lock()
            .own
            .has_due_will(client_id, Kind::Presence)
    }
}

/// Publication of due wills.
impl Wills {
    /// Returns whether this node must still publish a will. It must not if it was marked as down in the meantime.
    pub fn is_due(&self, id: WillId) -> bool {
        self.state.lock().own.is_due(id)
    }

    /// Returns whether a due will must wait, because another node may have adopted it too.
    pub fn is_contested(&self, id: WillId) -> bool {
        self.state.lock().own.is_contested(id)
    }

    /// Asks the backup nodes of a will to confirm it again, to find out whether they are reachable.
    pub fn request_backup_confirmations(&self, id: WillId) {
        self.state.lock().own.request_backup_confirmations(id);
    }

    /// Returns whether all backup nodes of a will have confirmed it.
    pub fn is_confirmed(&self, id: WillId) -> bool {
        self.state.lock().own.is_confirmed(id)
    }

    /// Records that a will is published and durable, and removes it from its backup nodes.
    pub fn published(&self, id: WillId) {
        self.state.lock().own.start_removal(id);
    }

    /// Returns whether wills of ended connections are still being published or removed from their backup nodes.
    pub fn has_unfinished_wills(&self) -> bool {
        self.state.lock().own.has_unfinished_wills()
    }

    /// Lets due wills be published without confirmations of other nodes, because this node is about to exit.
    pub fn set_stopping(&self) {
        self.state.lock().is_stopping = true;
    }

    pub fn is_stopping(&self) -> bool {
        self.state.lock().is_stopping
    }
}

/// Methods that are called when members of the cluster or links change.
impl Wills {
    /// Records this node's epoch, after the metadata log has marked this process as up.
    pub fn handle_own_node_up(&self, epoch: Epoch) {
        self.state.lock().own.nodes.set_own_epoch(Some(epoch));
    }

    /// Forgets all wills, because the metadata log has marked this process as down. Other nodes publish them.
    pub fn handle_own_node_down(&self) {
        let mut state = self.state.lock();
        state.own.clear();
        state.backups = Backups::default();
    }

    /// Handles that another node is up. `is_on_separate_machine` is `false` if it shares its machine with a node.
    pub fn node_up(&self, node: NodeEpoch, is_on_separate_machine: bool) {
        let own = &mut self.state.lock().own;
        own.nodes.insert(node, is_on_separate_machine);
        own.update_backups();
    }

    /// Handles that another node is down or was removed. Stops using it for backups, and adopts the wills for which
    /// this node is now the first backup node.
    pub fn node_down(&self, node: NodeId) {
        let WillState { own, backups, .. } = &mut *self.state.lock();
        own.nodes.remove(node);
        own.update_backups();
        for (id, backup) in backups.node_down(node) {
            own.adopt_will_of_failed_node(id, backup);
        }
    }

    /// Handles that the link to a node has come up.
    pub fn peer_connected(&self, node: NodeId) {
        let own = &mut self.state.lock().own;
        own.nodes.set_connected(node, true);
        own.update_backups();
    }

    /// Handles that the link to a node has ended.
    pub fn peer_disconnected(&self, node: NodeId) {
        let own = &mut self.state.lock().own;
        own.nodes.set_connected(node, false);
        own.update_backups();
    }

    /// Repeats requests that backup nodes have not confirmed. Call it at each tick of the metadata thread.
    pub fn retry_backup_requests(&self) {
        self.state.lock().own.retry();
    }

    pub fn receive(&self, from: NodeId, frame: WillFrame) {
        let WillState { own, backups, .. } = &mut *self.state.lock();
        let response = match frame {
            WillFrame::StoreForAdoption {
                request: StoreWill { id, .. },
                sender,
                ..
            }
            | WillFrame::StorePresence {
                request: StoreWill { id, .. },
                sender,
                ..
            } if own.contains(id) => own.answer_other_adopter(id, sender),
            WillFrame::StoreForAdoption {
                request,
                identity,
                sender,
                later_backups,
            } => {
                let identity = (!identity.is_empty()).then(|| identity.into());
                let request = request.map(|it| Content::Will(it.into()));
                backups.store(request, sender, identity, later_backups, &own.nodes)
            }
            WillFrame::StorePresence {
                request,
                sender,
                later_backups,
            } => backups.store(
                request.map(Content::Presence),
                sender,
                None,
                later_backups,
                &own.nodes,
            ),
            WillFrame::Remove { id } => {
                if own.is_contested(id) {
                    // Another adopter has published the will.
                    own.start_removal(id);
                }
                backups.remove(from, id, &own.nodes)
            }
            WillFrame::Stored { id, epoch } => {
                return own.handle_backup_confirmation(id, NodeEpoch { node: from, epoch });
            }
            WillFrame::Forgotten { id } => return own.handle_removal_confirmation(id, from),
        };
        if let Some(response) = response {
            // If the response is lost, the other node repeats its request.
            own.nodes.send(from, &response);
        }
    }
}
