//! Interface for sending messages to other nodes.

use std::sync::Arc;

use dunlin_session::{MessageNumber, MessageParts, SessionId};

use super::acks::PendingAcks;
use super::remote_plan::{OfflineDestination, PlanRequest, RemotePlan};

/// Interface through which one thread sends messages to the other nodes.
pub trait Forwarder: Send {
    /// Decides which other nodes get a message, without sending anything.
    fn plan(&mut self, request: PlanRequest<'_>) -> RemotePlan;

    /// Queues a message for each node to which the plan sends it immediately. A retained message is also queued for all
    /// other nodes that are up. It carries its [stamp](dunlin_session::Message::stamp), which determines the newer of
    /// two retained messages of a topic. Without a `stamp`, no node retains the message, whatever its RETAIN flag is.
    /// [`Forwarder::flush`] sends the queued messages.
    fn send(
        &mut self,
        message: &MessageParts<'_>,
        stamp: Option<u64>,
        plan: &RemotePlan,
    ) -> Forwarded;

    /// Keeps the QoS 2 messages of a publisher in order. If a new one must be queued for a node that has not confirmed
    /// earlier ones, returns the confirmations that it must wait for. Returns `None` if it needn't wait.
    fn wait_for_sent_messages(
        &mut self,
        message: &MessageParts<'_>,
        plan: &RemotePlan,
    ) -> Option<Arc<PendingAcks>>;

    /// Requests credit for a message above QoS 0 on the links that it is sent over. Returns the wait for its publisher's
    /// turn if a node has too much to confirm. `is_retained` is set if all nodes get the message.
    fn wait_for_credit(
        &mut self,
        message: &MessageParts<'_>,
        plan: &RemotePlan,
        is_retained: bool,
    ) -> Option<Arc<PendingAcks>>;

    /// Returns whether messages for a session store are queued because its node has stopped confirming them, and it
    /// still doesn't.
    fn is_silent(&self, store_id: u16) -> bool;

    /// Returns the session stores on other nodes that have members of the shared subscription `$share/name/filter`.
    fn stores_of_group(&self, subscription: &str) -> Vec<u16>;

    /// Replaces or clears the retained message of a topic on all other nodes, without delivering it to subscribers.
    fn replace_retained(&mut self, message: &MessageParts<'_>, stamp: u64);

    /// Sends a message to another node, for one member of the shared subscription `$share/name/filter`.
    fn forward_to_group(&mut self, message: &MessageParts<'_>, subscription: &str) -> ShareOutcome;

    /// Requests acknowledgements from all reachable nodes for everything forwarded so far, at any QoS.
    fn request_all_acks(&mut self);

    /// Reports that the connection of a client that published on this thread has ended, and asks the other nodes to
    /// acknowledge the messages that were forwarded to them for this client.
    fn connection_ended(&mut self, client_id: &Arc<str>, publisher: SessionId);

    /// Returns the acknowledgements that other nodes still owe for messages above QoS 0 forwarded since the last call,
    /// and those requested by [`Forwarder::request_all_acks`]. `None` if there are none.
    fn take_pending_acks(&mut self) -> Option<Arc<PendingAcks>>;

    /// Returns whether [`Forwarder::flush`] has something to send.
    fn has_unsent(&self) -> bool;

    /// Sends the messages collected for other nodes. If a link is full, messages above QoS 0 are sent later, and QoS 0
    /// messages are dropped.
    fn flush(&mut self);
}

/// Result of forwarding a message to a member of a shared subscription on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareOutcome {
    /// The message was sent to a node with members of the shared subscription.
    Sent,
    /// The message could not be sent to a node with members of the shared subscription, and must be queued on this
    /// node.
    Queue(OfflineDestination),
    /// No other node has a member that can get the message.
    NoMembers,
}

/// Result of forwarding a message to all other nodes with matching subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forwarded {
    /// Number of session stores and shared subscriptions in the plan, except those for which the message is queued on
    /// this node.
    pub matched: usize,
    /// Number of the destinations in `matched` that don't get the message, for example because too much is already
    /// queued for their node.
    pub full: usize,
    /// Session stores for which the message must be queued on this node now, each with the message's number.
    pub offline: Vec<(OfflineDestination, Option<MessageNumber>)>,
}
