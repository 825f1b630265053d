//! The recorded sessions, subscriptions and messages of clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_topic::{TopicFilter, TopicName};

use crate::incidents::NodeIndex;
use crate::time::SimTime;

/// Index of a client's MQTT session, in the order in which the sessions of a run were created.
pub type SessionIndex = usize;

/// Filter of the shared subscription. Its topic is [`SHARED_TOPIC`], which starts with `$`, so the filter `#` doesn't
/// match it.
pub const SHARED_FILTER: &str = "$share/group/$shared";
pub const SHARED_TOPIC: &str = "$shared";

/// Effect of a published message on the retained message of its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retain {
    No,
    Set,
    Clear,
}

pub struct Published {
    pub topic: &'static str,
    pub qos: Qos,
    pub publisher: SessionIndex,
    pub published_at: u64,
    /// Simulated time at which the message was first sent. `published_at` is the same moment as an event number.
    pub first_sent_at: SimTime,
    pub retain: Retain,
    /// When the broker acknowledged the message. `None` if it hasn't.
    pub acknowledged_at: Option<u64>,
    /// Simulated time of the first acknowledgement.
    pub first_acknowledged_at: Option<SimTime>,
    /// When the message was last acknowledged or delivered.
    pub active_at: SimTime,
    /// Whether an outdated replica of the publisher's store may have lost the message, or the record of its delivery.
    pub is_rolled_back: bool,
    /// Whether the message was lost with its machine before any other node had to record it.
    pub is_retained_copy_lost: bool,
    /// Whether the publisher had no acknowledgement when an outdated replica of its store was promoted.
    pub may_be_repeated: bool,
    /// Whether a full disk, budget or quota may have refused the message before the acknowledgement.
    pub may_be_refused: bool,
    /// Whether the publisher has to send the message again, because its persistent session lost the connection before
    /// the message was acknowledged.
    pub is_resent: bool,
}

#[derive(Default)]
pub struct Session {
    pub client_id: Arc<str>,
    pub is_open: bool,
    /// Whether the session outlives its connections.
    pub is_persistent: bool,
    pub subscriptions: BTreeMap<&'static str, Subscription>,
    pub received: BTreeSet<u64>,
    /// When the session last received, for the first time, a message that a fault may have delayed. Delivery deadlines
    /// count from this time, because the session was then still catching up.
    pub caught_up_at: SimTime,
    /// Numbers of the messages received with the RETAIN flag.
    pub retained: BTreeSet<u64>,
    /// Number of the newest message received for each publisher, topic and QoS.
    pub newest: BTreeMap<(SessionIndex, &'static str, u8), u64>,
    /// Messages that an outdated replica of the session's store may lose or deliver again.
    pub rolled_back: BTreeSet<u64>,
    /// Numbers of the messages that this session may receive twice, even with QoS 2: they may have been in transit to
    /// the session's store when that store fell back to an outdated replica and forgot which packet IDs it had
    /// received.
    pub repeatable: BTreeSet<u64>,
    /// Last time at which a node has dropped a message for this session. Earlier messages may be missing.
    pub dropped_at: u64,
    pub memberships: Vec<Membership>,
    /// The node to which the client is connected, and the node with the session. They differ if the client is relayed.
    pub nodes: [NodeIndex; 2],
    /// The last receipt of each message of the shared subscription that was delivered with QoS 1.
    pub shared_with_qos_1: BTreeMap<u64, Receipt>,
    pub end: Option<SessionEnd>,
}

/// The arrival of a message at a client.
#[derive(Clone, Copy)]
pub struct Receipt {
    pub at: SimTime,
    /// Value of [`Session::nodes`] at this time. The client's acknowledgement needs both nodes.
    pub nodes: [NodeIndex; 2],
}

/// A period in which a session was a member of the shared subscription.
pub struct Membership {
    pub qos: Qos,
    /// When the client sent UNSUBSCRIBE. `None` if it hasn't.
    pub left_at: Option<SimTime>,
}

/// The end of a clean session.
#[derive(Clone, Copy)]
pub struct SessionEnd {
    pub node: NodeIndex,
    /// When the client stopped receiving.
    pub at: SimTime,
    /// Latest time at which the broker may have noticed that the connection was gone. Later than `at` if the client
    /// abandoned the connection without closing it.
    pub noticed_at: SimTime,
    /// Value of the checker's event counter when it first saw that no node has this session any more. Only recorded for
    /// sessions that had joined the simulation's shared subscription (`SHARED_FILTER`).
    pub removed_at: Option<u64>,
}

pub struct Subscription {
    pub qos: Qos,
    pub requested_at: u64,
    /// When the broker acknowledged the subscription. `None` if it hasn't.
    pub acknowledged_at: Option<u64>,
    /// Simulated time at which the broker acknowledged the subscription. `acknowledged_at` is the same moment as an
    /// event number.
    pub active_at: SimTime,
}

impl Published {
    /// Returns whether the message still waits for its acknowledgement.
    pub fn is_pending(&self) -> bool {
        self.qos != Qos::AtMostOnce && self.acknowledged_at.is_none()
    }
}

impl Session {
    /// Returns the QoS with which the session should have received a message but hasn't. Returns `None` if the session
    /// has received the message, or if no guarantee requires that it does.
    pub fn missing_qos(&self, number: u64, message: &Published) -> Option<Qos> {
        // Messages that clear a topic have no payload, so they contain no number by which a receiver could identify
        // them.
        if message.retain == Retain::Clear
            || message.is_rolled_back
            || message.published_at <= self.dropped_at
            || self.rolled_back.contains(&number)
            || self.received.contains(&number)
        {
            return None;
        }
        let granted_qos = self.granted_qos(message)?;
        Some(granted_qos.min(message.qos))
    }

    /// Returns the highest QoS granted to the session for the topic of a message, by subscriptions that were
    /// acknowledged before the message was published.
    pub fn granted_qos(&self, message: &Published) -> Option<Qos> {
        let subscriptions = self.subscriptions.iter();
        let wanted = subscriptions.filter_map(|(filter, subscription)| {
            let is_early = subscription.acknowledged_at? < message.published_at;
            (is_early && matches(filter, message.topic)).then_some(subscription.qos)
        });
        wanted.max()
    }
}

pub fn matches(filter: &str, topic: &str) -> bool {
    if filter == SHARED_FILTER {
        return false;
    }
    let filter = TopicFilter::new(filter).expect("the filter is valid");
    filter.matches(TopicName::new(topic).expect("the topic is valid"))
}
