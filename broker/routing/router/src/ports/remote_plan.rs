//! Decision which other nodes get a message.

use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_session::MessageParts;
use dunlin_topic::TopicName;

use super::recipients::Recipients;
use crate::subscriptions::strategy::ShareStrategy;

/// Message for which [`Forwarder::plan`](super::Forwarder::plan) decides which other nodes get it.
#[derive(Clone, Copy)]
pub struct PlanRequest<'a> {
    /// Topic of the message.
    pub topic: TopicName<'a>,
    pub message: &'a MessageParts<'a>,
    /// Whether this node stores the packet ID of the QoS 2 message, so that after a restart it ignores the publisher's
    /// retransmission as a duplicate. The retransmission then can't replace a lost message, so the message itself must
    /// be stored until the other nodes have it.
    pub is_recorded: bool,
    /// Whether a message of a shared subscription may only go to a node that keeps it on disk until a member has
    /// received it.
    pub must_stay_stored: bool,
    /// Restricts the message to members of the shared subscription with this [identifier](crate::group_identifier).
    /// `None` if it is for all subscribers.
    pub group: Option<NonZeroU32>,
    /// Returns the members that a shared subscription `$share/name/filter` has on this node.
    pub local_members: &'a dyn Fn(&str) -> LocalMembers,
    pub strategy: ShareStrategy,
    /// Whether the plan is only a preview and the message won't be sent. A preview doesn't advance the round-robin
    /// order of shared subscriptions.
    pub is_preview: bool,
}

/// Availability of a shared subscription's members on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalMembers {
    None,
    /// All members are offline. They get a message only if no member on another node is available.
    Offline,
    Connected(MemberCounts),
}

/// Number of connected members of a shared subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberCounts {
    pub connected: u32,
    /// Number of connected members that can take a message at once: they need no permission check, because they may
    /// read all topics of the shared subscription, and no messages wait for their send quota (Receive Maximum).
    pub ready: u32,
}

/// Other nodes that get a message, as decided by [`Forwarder::plan`](super::Forwarder::plan).
///
/// A retained message additionally goes to all other nodes that are up when it is sent. This can't be decided earlier:
/// a node that comes up copies the retained messages that other nodes have at that time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemotePlan {
    /// Session stores on other nodes with matching non-shared subscriptions. Each store appears once.
    pub stores: Vec<StoreDelivery>,
    /// Matching shared subscriptions for which no member on this node gets the message.
    pub groups: Vec<GroupDelivery>,
}

impl RemotePlan {
    /// Returns whether no subscriber on another node gets the message.
    pub fn is_empty(&self) -> bool {
        self.stores.is_empty() && self.groups.is_empty()
    }

    /// Returns the session stores for which the message must be queued on this node.
    pub fn destinations_to_queue_for(&self) -> impl Iterator<Item = OfflineDestination> {
        let stores = self.stores.iter().filter_map(|store| match store.action {
            StoreAction::Queue(destination) => Some(destination),
            StoreAction::Send | StoreAction::Drop => None,
        });
        let groups = self
            .groups
            .iter()
            .filter_map(|group| match group.destination {
                GroupDestination::Queue(destination) => Some(destination),
                GroupDestination::Node { .. } | GroupDestination::Unavailable => None,
            });
        stores.chain(groups)
    }

    /// Returns the destinations for which the router queues the message before it is sent to other nodes.
    pub(crate) fn unnumbered_destinations(&self) -> impl Iterator<Item = OfflineDestination> {
        self.destinations_to_queue_for()
            .filter(|destination| !destination.is_numbered())
    }
}

/// Delivery of a message to the non-shared subscriptions of a session store on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreDelivery {
    pub store_id: u16,
    /// Number of the node that serves the store.
    pub node: NonZeroU64,
    /// Highest QoS with which sessions that end with their connection get the message; `None` if there are none.
    pub clean: Option<Qos>,
    /// Highest QoS with which persistent sessions get the message; `None` if there are none.
    pub persistent: Option<Qos>,
    pub action: StoreAction,
}

/// Way in which a message gets to a session store on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreAction {
    /// The message is sent to the node now.
    Send,
    /// The message is queued on this node until the other node has received it.
    Queue(OfflineDestination),
    /// The node is down, and no subscriber needs the message later.
    Drop,
}

/// Delivery of a message to a member of a shared subscription on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDelivery {
    /// Shared subscription as text: `$share/name/filter`.
    pub subscription: Arc<str>,
    pub destination: GroupDestination,
}

/// Destination of a message for one member of a shared subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupDestination {
    /// The message is sent now to the node that serves the member's session store.
    Node {
        node: NonZeroU64,
        store_id: u16,
        /// Maximum QoS of the delivery.
        qos: Qos,
    },
    /// The message waits in this node's queue for the node of the chosen shared subscription member, until that node
    /// has received it. The value names that node's session store and the QoS.
    Queue(OfflineDestination),
    /// No member can get the message.
    Unavailable,
}

/// Session store on another node for which a message must be queued on this node, with the sessions there that get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OfflineDestination {
    pub store_id: u16,
    pub qos: Qos,
    /// Sessions that get the message in the other node's session store `store_id`.
    pub recipients: Recipients,
}

impl OfflineDestination {
    /// Returns whether the message has QoS 1 and is for non-shared subscriptions. Such a message always passes the link
    /// to its node, which gives it a number, and has the last word on whether it is sent or queued.
    pub fn is_numbered(&self) -> bool {
        self.qos == Qos::AtLeastOnce && self.recipients.group().is_none()
    }
}
