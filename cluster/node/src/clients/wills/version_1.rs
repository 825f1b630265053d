//! Backups of wills in clusters of version 1, which contain nodes of release 0.1.0.
//!
//! The backup node of a will follows from the client ID and the nodes that are up. It doesn't confirm the will, so wills
//! can be lost or duplicated around network partitions.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use dashmap::{DashMap, Entry};
use dunlin_meta::{Epoch, NodeId};
use dunlin_peer::{Channel, SendError, Transport};
use dunlin_session::Will;
use foldhash::fast::RandomState;
use parking_lot::Mutex;

use crate::clients::members::rendezvous_node;
use crate::frames::clients::WillFrame;
use crate::frames::encode;

pub(super) struct UnconfirmedBackups {
    me: NodeId,
    transport: Arc<dyn Transport>,
    /// Epoch of this node (the period since it came up), or 0 while it is down.
    epoch: AtomicU64,
    /// Nodes that are up.
    members: ArcSwap<Vec<NodeId>>,
    /// Wills of clients on this node.
    local: DashMap<Arc<str>, Will, RandomState>,
    /// Wills of clients on other nodes, each with the epoch in which the node sent it. A will can
    /// arrive before or after the metadata log entry that starts the epoch.
    remote: DashMap<(NodeId, String), (Epoch, Will), RandomState>,
    /// Clients whose wills, or the removal of these wills, must still be sent to a node. `None`
    /// sorts first and stands for a [`WillFrame::Reset`] followed by all wills for that node.
    unsent: Mutex<BTreeMap<NodeId, BTreeSet<Option<Arc<str>>>>>,
}

impl UnconfirmedBackups {
    pub fn new(me: NodeId, transport: Arc<dyn Transport>) -> Self {
        UnconfirmedBackups {
            me,
            transport,
            epoch: AtomicU64::new(0),
            members: ArcSwap::default(),
            local: DashMap::default(),
            remote: DashMap::default(),
            unsent: Mutex::default(),
        }
    }

    /// Sets this node's epoch after the metadata log has marked the node as up.
    pub fn set_epoch(&self, epoch: Epoch) {
        self.epoch.store(epoch.0, Ordering::Relaxed);
    }

    fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::Relaxed))
    }

    /// Sets or removes the will of a client on this node.
    pub fn set(&self, client_id: &Arc<str>, will: Option<Will>) {
        match will {
            Some(will) => {
                // The map entry stays locked until the will is sent to its backup node. So a concurrent transfer of
                // all wills either comes first or includes this will.
                let will = self.local.entry(client_id.clone()).insert(will);
                if let Some(backup) = Self::backup_node(&self.members.load(), self.me, client_id) {
                    self.notify(backup, client_id, Some(&will));
                }
            }
            None if self.local.remove(client_id).is_some() => self.send_removed(client_id),
            None => {}
        }
    }

    /// Returns the node that publishes the will of a client if the client's `node` fails.
    fn backup_node(members: &[NodeId], node: NodeId, client_id: &str) -> Option<NodeId> {
        let peers = members.iter().copied().filter(|other| *other != node);
        rendezvous_node(peers, client_id)
    }

    /// Tells all other nodes that are up to remove a client's will, because former backup nodes may
    /// still have it and may become backup nodes again.
    fn send_removed(&self, client_id: &Arc<str>) {
        let members = self.members.load();
        let peers = members.iter().filter(|node| **node != self.me);
        peers.for_each(|node| self.notify(*node, client_id, None));
    }

    fn notify(&self, node: NodeId, client_id: &Arc<str>, will: Option<&Will>) {
        if self.send(node, &self.frame_for(client_id, will)) == Err(SendError::Full) {
            let mut unsent = self.unsent.lock();
            let clients = unsent.entry(node).or_default();
            clients.insert(Some(client_id.clone()));
        }
    }

    /// Returns the frame that sends a client's current will, or its removal if `will` is `None`.
    fn frame_for(&self, client_id: &str, will: Option<&Will>) -> WillFrame {
        let client_id = client_id.into();
        match will {
            Some(will) => WillFrame::Will {
                epoch: self.epoch(),
                client_id,
                will: will.into(),
            },
            None => WillFrame::Removed { client_id },
        }
    }

    fn send(&self, to: NodeId, frame: &WillFrame) -> Result<(), SendError> {
        // If there is no link to the node, all wills are sent once a link is up.
        self.transport.send(to, Channel::Messages, 1, encode(frame))
    }

    pub fn receive(&self, from: NodeId, frame: WillFrame) {
        match frame {
            WillFrame::Will {
                epoch,
                client_id,
                will,
            } => drop(self.remote.insert((from, client_id), (epoch, will.into()))),
            WillFrame::Removed { client_id } => drop(self.remote.remove(&(from, client_id))),
            // Wills from earlier epochs of the sender stay until the metadata log contains the end
            // of those epochs.
            WillFrame::Reset { epoch } => self
                .remote
                .retain(|(of, _), (epoch_of_will, _)| *of != from || *epoch_of_will != epoch),
            _ => debug_assert!(false, "{frame:?} is not a frame of version 1"),
        }
    }

    /// Updates the list of nodes that are up. Sends the wills of local clients to their new backup
    /// nodes.
    pub fn set_members(&self, members: Vec<NodeId>) {
        let before = self.members.swap(Arc::new(members.clone()));
        let backup =
            |members: &[NodeId], client_id: &str| Self::backup_node(members, self.me, client_id);
        let is_new = |client_id: &str| backup(&members, client_id) != backup(&before, client_id);
        for client_id in self.local_clients(is_new) {
            if let Some(backup) = backup(&members, &client_id) {
                let mut unsent = self.unsent.lock();
                unsent.entry(backup).or_default().insert(Some(client_id));
            }
        }
        self.retry_unsent();
    }

    /// Sends a node all wills for which it is the backup node, because it may have missed some
    /// while it was disconnected or down.
    pub fn peer_connected(&self, node: NodeId) {
        // While this node is down according to the metadata log, it has no wills to send.
        if self.epoch() != Epoch::default() {
            self.unsent.lock().insert(node, [None].into());
            self.retry_unsent();
        }
    }

    /// Sends wills to other nodes that could not be sent before because links were full.
    pub fn retry_unsent(&self) {
        // Takes the list, so that its lock is released before wills are locked. A thread that has
        // locked a will may be waiting for the list.
        let unsent = std::mem::take(&mut *self.unsent.lock());
        for (node, mut clients) in unsent {
            self.send_to(node, &mut clients);
            if !clients.is_empty() {
                let mut unsent = self.unsent.lock();
                unsent.entry(node).or_default().append(&mut clients);
            }
        }
    }

    /// Sends the wills of the given clients to a node until the link to it is full. Clients whose
    /// wills did not fit remain in the set.
    fn send_to(&self, node: NodeId, clients: &mut BTreeSet<Option<Arc<str>>>) {
        let members = self.members.load();
        let is_backup =
            |client_id: &str| Self::backup_node(&members, self.me, client_id) == Some(node);
        let begin = WillFrame::Reset {
            epoch: self.epoch(),
        };
        while let Some(client_id) = clients.first().cloned() {
            let sent = match &client_id {
                None => self.send(node, &begin),
                Some(client_id) => {
                    // The will stays locked while it is sent, so that later changes of the will are
                    // sent after it.
                    let local = self.local.entry(client_id.clone());
                    let will = match &local {
                        Entry::Occupied(local) if is_backup(client_id) => Some(local.get()),
                        _ => None,
                    };
                    self.send(node, &self.frame_for(client_id, will))
                }
            };
            if sent == Err(SendError::Full) {
                return;
            }
            clients.pop_first();
            if client_id.is_none() {
                clients.extend(self.local_clients(is_backup).into_iter().map(Some));
            }
        }
    }

    /// Returns the clients on this node that have a will and for which `matches` returns true,
    /// sorted so that simulations are reproducible.
    fn local_clients(&self, matches: impl Fn(&str) -> bool) -> Vec<Arc<str>> {
        let local = self.local.iter().filter(|will| matches(will.key()));
        let mut clients: Vec<_> = local.map(|will| will.key().clone()).collect();
        clients.sort_unstable();
        clients
    }

    /// Handles the failure of another node, which ended this epoch of the node. Returns the wills
    /// of its clients for which the local node is the backup node. Wills from earlier epochs
    /// arrived too late and are dropped.
    pub fn node_down(&self, node: NodeId, epoch: Epoch, members: &[NodeId]) -> Vec<(String, Will)> {
        let mut to_publish = Vec::new();
        self.remote
            .retain(|(of, client_id), (epoch_of_will, will)| {
                let has_ended = *of == node && *epoch_of_will <= epoch;
                let is_backup = *epoch_of_will == epoch
                    && Self::backup_node(members, node, client_id) == Some(self.me);
                if has_ended && is_backup {
                    to_publish.push((client_id.clone(), will.clone()));
                }
                !has_ended
            });
        to_publish.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        to_publish
    }

    /// Forgets all wills when the cluster has marked this node as down. Other nodes have published
    /// the wills of its clients.
    pub fn clear(&self) {
        self.epoch.store(0, Ordering::Relaxed);
        self.local.clear();
        self.remote.clear();
    }

    /// Removes the wills of all local clients from their backup nodes.
    pub fn remove_all(&self) {
        for client_id in self.local_clients(|_| true) {
            self.set(&client_id, None);
        }
    }
}
