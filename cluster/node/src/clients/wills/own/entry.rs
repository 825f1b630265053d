//! State of one will that this node is responsible for.

use std::sync::Arc;

use dunlin_meta::NodeId;
use dunlin_router::ports::PendingAcks;

use crate::clients::attaching::ClaimGuard;
use crate::clients::wills::backup_nodes::BackupNodes;
use crate::clients::wills::content::{Content, Kind};
use crate::frames::clients::{NodeEpoch, StoreWill, WillFrame, WillId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The will is not due yet: the client is connected, or it has disconnected and the will delay is still running.
    Connected,
    /// The will is being published. Its client was connected to this node or to a failed one.
    Due,
    /// The will was published or discarded, and is being removed from its backup nodes.
    Removing,
}

/// Condition of a client's wills that a task can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::clients::wills) enum Milestone {
    /// The wills from the client's past connections are deleted on all nodes.
    Removed,
    /// The client's new connection can get its CONNACK: its will is stored on the backup nodes, and the wills from the
    /// client's past connections are deleted on all nodes.
    Accepted,
}

pub(super) struct OwnWill {
    pub client_id: Arc<str>,
    pub will: Content,
    /// Encoded identity of the client.
    pub identity: Option<Arc<str>>,
    pub stage: Stage,
    /// Whether another node may have adopted the will too. It isn't published until all nodes have confirmed it.
    pub is_contested: bool,
    /// Nodes chosen to keep a copy of the will, whether or not they have confirmed it. If this node fails, the first of
    /// them that is up publishes the will.
    pub backups: Vec<NodeEpoch>,
    /// Number of nodes at the start of `backups` that have confirmed the backup.
    pub confirmed: usize,
    /// Number of nodes at the start of `backups` that have the will, even if they must confirm it again.
    holders: usize,
    /// Keeps the client from connecting to another node until this will is finished.
    pub claim: Option<ClaimGuard>,
    /// Confirmations that tasks wait for, each given when the will reaches the paired milestone. There are at most a
    /// few for each connection of the client.
    waiters: Vec<(Milestone, Arc<PendingAcks>)>,
}

impl OwnWill {
    pub fn new(
        client_id: Arc<str>,
        will: Content,
        identity: Option<Arc<str>>,
        stage: Stage,
    ) -> Self {
        OwnWill {
            client_id,
            will,
            identity,
            stage,
            is_contested: false,
            backups: Vec::new(),
            confirmed: 0,
            holders: 0,
            claim: None,
            waiters: Vec::new(),
        }
    }

    pub fn kind(&self) -> Kind {
        self.will.kind()
    }

    pub fn is_due(&self) -> bool {
        self.stage == Stage::Due
    }

    /// Returns whether all backup nodes have confirmed the will.
    pub fn is_confirmed(&self) -> bool {
        self.confirmed == self.backups.len()
    }

    /// Drops backup nodes that are down, and adds missing ones if the will still needs them. Returns whether the list
    /// has changed.
    pub fn update_backups(&mut self, nodes: &BackupNodes) -> bool {
        let confirmed = self.backups.iter().take(self.confirmed);
        self.confirmed = confirmed.filter(|node| nodes.is_up(**node)).count();
        let holders = self.backups.iter().take(self.holders);
        self.holders = holders.filter(|node| nodes.is_up(**node)).count();
        let before = self.backups.len();
        self.backups.retain(|node| nodes.is_up(*node));
        let mut has_changed = self.backups.len() < before;
        while matches!(self.stage, Stage::Connected | Stage::Due)
            && let Some(node) = nodes.choose(&self.client_id, &self.backups, self.is_contested)
        {
            self.backups.reserve_exact(1);
            self.backups.push(node);
            has_changed = true;
            // Send the will to the existing backup nodes again, with the longer list of backup nodes. A node that takes
            // over the will must know every node that has a copy, so the new node gets its copy last.
            self.confirmed = 0;
        }
        has_changed
    }

    /// Returns the request that a backup node must confirm next, if any.
    pub fn next_request(&self, id: WillId, nodes: &BackupNodes) -> Option<(NodeId, WillFrame)> {
        match self.stage {
            Stage::Connected | Stage::Due => {
                let position = self.next_receiver(nodes);
                let receiver = self.backups.get(position)?;
                let request = StoreWill {
                    id,
                    receiver_epoch: receiver.epoch,
                    earlier_backups: self.backups[..position].to_vec(),
                    client_id: self.client_id.to_string(),
                    will: (),
                };
                let later_backups = self.backups[position + 1..].to_vec();
                let sender = nodes.me()?;
                let frame = match &self.will {
                    Content::Will(will) => WillFrame::StoreForAdoption {
                        request: request.map(|()| will.into()),
                        identity: self.identity.as_deref().unwrap_or_default().into(),
                        sender,
                        later_backups,
                    },
                    Content::Presence(record) => WillFrame::StorePresence {
                        request: request.map(|()| record.clone()),
                        sender,
                        later_backups,
                    },
                };
                Some((receiver.node, frame))
            }
            Stage::Removing => Some((self.backups.last()?.node, WillFrame::Remove { id })),
        }
    }

    /// Returns the position in `backups` of the node that gets the will next.
    fn next_receiver(&self, nodes: &BackupNodes) -> usize {
        let has_new_node = self.holders < self.backups.len();
        if has_new_node && nodes.needs_extra_backup(&self.backups[..self.holders]) {
            self.holders
        } else {
            self.confirmed
        }
    }

    /// Records that a node has stored the will. Returns whether this was an awaited confirmation.
    pub fn handle_backup_confirmation(&mut self, by: NodeEpoch) -> bool {
        if !matches!(self.stage, Stage::Connected | Stage::Due) {
            return false;
        }
        let is_next = self.backups.get(self.confirmed) == Some(&by);
        let is_new_holder = self.backups.get(self.holders) == Some(&by);
        self.confirmed += usize::from(is_next);
        self.holders += usize::from(is_new_holder);
        debug_assert!(
            self.confirmed <= self.holders,
            "every backup node that has confirmed a will must count as a holder of the will"
        );
        is_next || is_new_holder
    }

    /// Records that a node no longer has the will. Returns whether this was the awaited confirmation.
    pub fn handle_removal_confirmation(&mut self, by: NodeId) -> bool {
        self.stage == Stage::Removing && self.backups.pop_if(|last| last.node == by).is_some()
    }

    pub fn has_reached(&self, milestone: Milestone) -> bool {
        match (self.stage, milestone) {
            (Stage::Connected, Milestone::Accepted) => self.is_confirmed(),
            (Stage::Connected, Milestone::Removed) => true,
            (Stage::Due | Stage::Removing, _) => false,
        }
    }

    pub fn add_waiter(&mut self, milestone: Milestone, acks: &Arc<PendingAcks>) {
        // Forgets tasks that have stopped waiting.
        self.waiters.retain(|(_, it)| Arc::strong_count(it) > 1);
        acks.expect_one_more_ack();
        self.waiters.push((milestone, acks.clone()));
    }

    pub fn wake_waiters(&mut self) {
        for (milestone, acks) in std::mem::take(&mut self.waiters) {
            if self.has_reached(milestone) {
                acks.confirm(1);
            } else {
                self.waiters.push((milestone, acks));
            }
        }
    }

    /// Releases the client ID and wakes the tasks that wait for this will. If the client is still connected, they are
    /// not woken: they wait for the backup of the will, which has not happened, so CONNACK must not be sent.
    pub fn finish(self) {
        // A task that wakes up must find the client ID released.
        drop(self.claim);
        if self.stage != Stage::Connected {
            self.waiters.iter().for_each(|(_, acks)| acks.confirm(1));
        }
    }
}
