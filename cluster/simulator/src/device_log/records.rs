//! The recorded connections and messages of devices.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_codec::Qos;

use crate::incidents::NodeIndex;
use crate::time::SimTime;

/// Index of a connection or connection attempt of any device, in the order in which they were opened.
pub type ConnectionIndex = usize;

#[derive(Default)]
pub struct Records {
    pub connections: Vec<Connection>,
    /// Messages and wills of all devices. The index of a message is its number.
    pub messages: Vec<Message>,
    /// For each watcher, the numbers of the received messages and their arrival times, oldest first.
    pub deliveries: BTreeMap<usize, Vec<(usize, SimTime)>>,
}

pub struct Connection {
    pub device: usize,
    pub is_persistent: bool,
    /// Node to which the device has connected.
    pub node: NodeIndex,
    /// Node with the session. It differs from `node` if the connection is relayed.
    pub owner: NodeIndex,
    /// Whether `owner` is certain. It isn't without CONNACK, or if the session ended before CONNACK arrived.
    pub is_owner_known: bool,
    pub opened_at: SimTime,
    /// When the device received CONNACK.
    pub accepted_at: Option<SimTime>,
    pub end: Option<End>,
    /// Whether the device has vanished without closing its stream, so that its node notices nothing.
    pub is_left_open: bool,
}

#[derive(Clone, Copy)]
pub struct End {
    pub how: Ending,
    /// When the connection ended for the device. A node may notice it later.
    pub at: SimTime,
    /// Whether the node with the session was running and had a lease when the connection ended.
    pub owner_serves: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The device gave up the connection without DISCONNECT.
    Vanished,
    /// The broker closed the connection, or its process ended.
    Closed,
    /// The device sent DISCONNECT, but cannot know whether a node has processed it.
    DisconnectSent,
    /// The device sent DISCONNECT, and the broker then closed the connection without giving another reason.
    Disconnected { closed_at: SimTime },
}

pub struct Message {
    pub connection: ConnectionIndex,
    pub content: Content,
    pub qos: Qos,
    pub published_at: SimTime,
    pub is_acknowledged: bool,
    /// When the message was last acknowledged or delivered.
    pub active_at: SimTime,
    /// Whether the acknowledgement came on a later connection.
    pub is_resent: bool,
    /// Whether a full disk budget may have refused the message.
    pub may_be_refused: bool,
    /// Indices of the watchers for which a node has dropped a message after this one was published.
    pub droppable_for: BTreeSet<usize>,
    /// Indices of the watchers (subscribers to all device topics) that may miss this message or receive it twice,
    /// because a store fell back to an outdated replica.
    pub rolled_back_for: BTreeSet<usize>,
    /// Indices of the watchers (subscribers to all device topics) that may receive this message twice, even with QoS 2.
    /// A store that was forwarding it to them fell back to an outdated replica, and forgot which packet IDs it had
    /// received.
    pub repeatable_for: BTreeSet<usize>,
    /// For the will of a clean session, each of its publications, oldest first.
    pub publications: Vec<Publication>,
}

/// The publication of a will, by the node with the session or by a node that has adopted the will.
#[derive(Clone, Copy)]
pub struct Publication {
    pub node: NodeIndex,
    pub at: SimTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    Will,
    Online,
    Data,
}

/// The messages that one watcher has received.
pub struct Received {
    pub watcher: usize,
    /// Numbers of the messages in the order of their first delivery.
    pub order: Vec<usize>,
    /// For each message number, the times of all deliveries.
    pub times: Vec<Vec<SimTime>>,
}

impl Connection {
    pub fn new(device: usize, is_persistent: bool, node: NodeIndex, now: SimTime) -> Self {
        Connection {
            device,
            is_persistent,
            node,
            owner: node,
            is_owner_known: false,
            opened_at: now,
            accepted_at: None,
            end: None,
            is_left_open: false,
        }
    }

    pub fn is_accepted(&self) -> bool {
        self.accepted_at.is_some()
    }

    /// Returns whether `node` may have had the session. A connection can be relayed to any node.
    pub fn may_be_owned_by(&self, node: NodeIndex) -> bool {
        // For a persistent session, also count the node that the client is connected to. That node may have taken over
        // the session from `owner` at any time before it noticed the end of the connection.
        node == self.owner || !self.is_owner_known || self.is_persistent && node == self.node
    }
}

impl End {
    /// Returns whether the node with the session may have begun to publish the will by `time`.
    pub fn may_have_published_by(self, time: SimTime) -> bool {
        time > self.at || time == self.at && self.owner_serves
    }
}

impl Records {
    pub fn received_by(&self, watcher: usize) -> Received {
        let mut received = Received {
            watcher,
            order: Vec::new(),
            times: vec![Vec::new(); self.messages.len()],
        };
        for (number, at) in self.deliveries.get(&watcher).into_iter().flatten() {
            if received.times[*number].is_empty() {
                received.order.push(*number);
            }
            received.times[*number].push(*at);
        }
        received
    }

    /// Returns when a message first reached any watcher.
    pub fn first_delivery(&self, number: usize) -> Option<SimTime> {
        let deliveries = self.deliveries.values().flatten();
        let times = deliveries.filter(|(other, _)| *other == number);
        times.map(|(_, at)| *at).min()
    }

    /// Returns the connection that has published the message with this number.
    pub fn connection_of(&self, number: usize) -> &Connection {
        &self.connections[self.messages[number].connection]
    }

    /// Describes a connection for a violation.
    pub fn describe(&self, index: ConnectionIndex) -> String {
        let connection = &self.connections[index];
        let session = if connection.is_persistent {
            "persistent"
        } else {
            "clean"
        };
        let end = connection.end.map_or_else(String::new, |end| {
            format!(", {:?} at {:.3?}", end.how, end.at)
        });
        format!(
            "connection {index} of device-{} ({session}, node {}, opened at {:.3?}{end})",
            connection.device, connection.owner, connection.opened_at
        )
    }

    /// Describes a message or will for a violation.
    pub fn describe_message(&self, number: usize) -> String {
        let message = &self.messages[number];
        let connection = self.describe(message.connection);
        let (content, qos) = (message.content, message.qos as u8);
        format!("{content:?} {number} with QoS {qos} of {connection}")
    }
}
