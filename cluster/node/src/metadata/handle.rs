//! Requests to the metadata thread, which follows the metadata log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::task::Wake;

use bytes::Bytes;
use dunlin_log::DiskState;
use dunlin_meta::{Command, Epoch, NodeId, RebasedTables, Refusal};
use dunlin_peer::Channel;
use dunlin_session::Message;
use tokio::sync::oneshot;

use crate::frames::control::{NodeCondition, NodeMemory};
use crate::messages::retained::AwaitedReplica;
use crate::metadata::proposals::Reply;
use crate::metadata::view::ClusterView;

/// Event for the metadata thread.
pub(crate) enum MetadataEvent {
    Frame(NodeId, Channel, Bytes),
    Connected(NodeId),
    Disconnected(NodeId),
    /// Subscriptions of this node have changed and must be announced to other nodes.
    SubscriptionsChanged,
    /// Readers wait for retained messages that this node must fetch.
    RetainedFetchOrdered,
    /// Retained messages that were read from a replica on this node.
    RetainedOfReplica(AwaitedReplica, Vec<Message>),
    /// Announces SHA-256 digests, by name, of files that should be the same on all nodes.
    SetDigests(BTreeMap<String, [u8; 32]>),
    /// Replaces the announced digests with these names, and keeps all others.
    UpdateDigests(BTreeMap<String, [u8; 32]>),
    /// Reports the condition of this node to the other nodes.
    SetCondition(NodeCondition),
    /// Reports the memory use of this node to the other nodes.
    SetMemory(NodeMemory),
    /// Records the state of this node's disk.
    SetDisk(DiskState),
    /// Reports the damaged files of this node to the other nodes.
    SetDamage(String),
    /// Proposes a command without reporting its result.
    Command(Command),
    /// Commands that must be in one log entry. The reply contains the result of the first command.
    Request(Vec<Command>, Reply),
    /// The process of another node has exited, which ends this epoch of the node unless it is already down.
    ProcessEnded(NodeId, Option<Epoch>),
    /// Another node has left a request unanswered.
    Suspected(NodeId),
    /// Requests a reply once all current subscriptions of this node are in the metadata log.
    WaitUntilLogged(oneshot::Sender<()>),
    /// Requests the current state of the cluster.
    GetView(oneshot::Sender<ClusterView>),
    /// Makes the cluster state use these tables. The reply returns them, so that another thread frees the previous ones.
    AdoptTables(Box<RebasedTables>, oneshot::Sender<Box<RebasedTables>>),
    /// Returns memory to the system that the metadata thread has allocated, and another thread has freed.
    ReleaseMemory,
    /// Makes another voter the leader of the metadata log.
    TransferLeadership,
    /// This node has replaced the certificate authority.
    AuthorityReplaced,
    /// Rewrites the metadata log from memory if `is_log_damaged` is set, and the files with the list of cluster members
    /// if they are damaged. The reply names the rewritten files of that list.
    Repair {
        is_log_damaged: bool,
        reply: Sender<std::io::Result<Vec<String>>>,
    },
    /// This node has checked its session store, and may be marked as up.
    ComeUp,
    /// The process has become busy while the thread was postponing its ticks.
    Activity,
    Stop,
}

/// Reason why a proposed command changed nothing, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The cluster refused the command.
    #[error("{0}")]
    Refused(Refusal),
    /// The node is stopping. The command may still be applied.
    #[error("the node is stopping")]
    Stopping,
}

/// Sends requests to the metadata thread.
#[derive(Clone)]
pub(crate) struct MetadataHandle(Sender<MetadataEvent>);

impl MetadataHandle {
    pub fn new(events: Sender<MetadataEvent>) -> Self {
        MetadataHandle(events)
    }

    /// Sends an event. Does nothing if the metadata thread has stopped.
    pub fn send(&self, event: MetadataEvent) {
        let _ = self.0.send(event);
    }

    /// Proposes a command for the metadata log and waits until it is applied.
    pub async fn propose(&self, command: Command) -> Result<(), ProposeError> {
        self.propose_together(vec![command]).await
    }

    /// Proposes commands in one entry of the metadata log, and returns the result of the first
    /// command.
    pub async fn propose_together(&self, commands: Vec<Command>) -> Result<(), ProposeError> {
        let (reply, outcome) = oneshot::channel();
        self.send(MetadataEvent::Request(commands, reply));
        // If the metadata thread has stopped, the reply channel is closed.
        let outcome = outcome.await.map_err(|_| ProposeError::Stopping)?;
        outcome.map_err(ProposeError::Refused)
    }

    /// Proposes a command for the metadata log without waiting for the result.
    pub fn propose_detached(&self, command: Command) {
        self.send(MetadataEvent::Command(command));
    }

    /// Returns the state of the cluster as seen by this node, or `None` during shutdown.
    pub async fn view(&self) -> Option<ClusterView> {
        let (reply, view) = oneshot::channel();
        self.send(MetadataEvent::GetView(reply));
        view.await.ok()
    }

    /// Waits until all current subscriptions of this node are in the metadata log. Returns `None`
    /// during shutdown.
    pub async fn wait_until_logged(&self) -> Option<()> {
        let (reply, logged) = oneshot::channel();
        self.send(MetadataEvent::WaitUntilLogged(reply));
        logged.await.ok()
    }
}

impl Wake for MetadataHandle {
    fn wake(self: Arc<Self>) {
        self.send(MetadataEvent::Activity);
    }
}
