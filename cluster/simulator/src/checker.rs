//! Records what clients do, and checks the delivery guarantees of the cluster.

mod deliveries;
mod records;
mod results;

use std::collections::{BTreeMap, BTreeSet};

use dunlin_codec::Qos;

use crate::counts::EventCounts;
use crate::time::SimTime;
use records::{Published, Session, Subscription};
pub use records::{Retain, SHARED, SHARED_TOPIC, SessionIndex};

/// Recorded events of all clients, and the state that results from them.
#[derive(Default)]
pub struct Checker {
    /// Number of events so far, which serves as the time of an event.
    event_count: u64,
    messages: Vec<Published>,
    /// Recently acknowledged QoS 1 messages with the time of their acknowledgement, oldest first.
    recently_acknowledged: Vec<(SimTime, u64)>,
    sessions: Vec<Session>,
    /// Last time at which at least half of the nodes were down, in a cluster of more than three. Nodes may then serve
    /// clients without having all retained messages.
    many_nodes_down_at: u64,
    /// Last time at which the disk of a node was full.
    disk_full_at: u64,
    /// Last time at which a member left the shared subscription. Messages sent to this member may be lost.
    member_left_at: u64,
    /// Members of the shared subscription that have disconnected, while their node still considers them connected.
    unnoticed_disconnects: BTreeSet<SessionIndex>,
    pub counts: EventCounts,
}

impl Checker {
    pub fn connected(&mut self, is_persistent: bool) -> SessionIndex {
        self.sessions.push(Session {
            is_open: true,
            is_persistent,
            subscriptions: BTreeMap::new(),
            received: BTreeSet::new(),
            retained: BTreeSet::new(),
            newest: BTreeMap::new(),
        });
        self.sessions.len() - 1
    }

    pub fn closed(&mut self, index: SessionIndex) {
        self.leave_group(index);
        self.sessions[index].is_open = false;
    }

    /// Records that a client abandoned its connection without the node noticing.
    pub fn abandoned(&mut self, index: SessionIndex) {
        if !self.sessions[index].is_persistent && self.subscribes_to(index, SHARED) {
            self.unnoticed_disconnects.insert(index);
        }
    }

    /// Records that a client's node has noticed that the client abandoned its connection.
    pub fn replaced(&mut self, index: SessionIndex) {
        if self.unnoticed_disconnects.remove(&index) {
            self.leave_group(index);
        }
    }

    /// Records that a persistent session lost its connection. Unacknowledged subscriptions are forgotten, because the
    /// broker may or may not have them.
    pub fn interrupted(&mut self, index: SessionIndex) {
        let subscriptions = &mut self.sessions[index].subscriptions;
        subscriptions.retain(|_, subscription| subscription.acknowledged_at.is_some());
    }

    fn leave_group(&mut self, index: SessionIndex) {
        if self.subscribes_to(index, SHARED) {
            self.event_count += 1;
            self.member_left_at = self.event_count;
        }
    }

    /// Returns whether a session has a subscription, or has requested it.
    pub fn subscribes_to(&self, index: SessionIndex, filter: &str) -> bool {
        self.sessions[index].subscriptions.contains_key(filter)
    }

    pub fn subscribing(&mut self, index: SessionIndex, filter: &'static str, qos: Qos) {
        self.event_count += 1;
        let subscription = Subscription {
            qos,
            requested_at: self.event_count,
            acknowledged_at: None,
            active_at: SimTime::ZERO,
        };
        let subscriptions = &mut self.sessions[index].subscriptions;
        subscriptions.insert(filter, subscription);
    }

    /// Returns the session that has published a message.
    pub fn publisher_of(&self, number: u64) -> SessionIndex {
        self.messages[number as usize].publisher
    }

    /// Records that a store continues from a replica that may be outdated, and so forgets the packet IDs of publishers.
    pub fn forget_packet_ids(&mut self) {
        for message in &mut self.messages {
            message.may_be_repeated |= message.acknowledged_at.is_none();
        }
    }

    /// Records that a store may have lost all its changes from `since` on.
    pub fn roll_back(&mut self, since: SimTime) {
        for message in &mut self.messages {
            let is_pending = message.qos != Qos::AtMostOnce && message.acknowledged_at.is_none();
            message.is_rolled_back |= is_pending || message.active_at >= since;
        }
        for index in 0..self.sessions.len() {
            let session = &self.sessions[index];
            let recent = session
                .subscriptions
                .iter()
                .filter(|(_, it)| session.is_persistent && it.active_at >= since);
            for filter in recent.map(|(filter, _)| *filter).collect::<Vec<_>>() {
                self.unsubscribing(index, filter);
            }
        }
    }

    pub fn many_nodes_down(&mut self) {
        self.many_nodes_down_at = self.event_count;
    }

    pub fn disk_full(&mut self) {
        self.disk_full_at = self.event_count;
    }

    pub fn subscribed(&mut self, index: SessionIndex, filter: &'static str, now: SimTime) {
        self.event_count += 1;
        self.counts.add("subscriptions");
        if let Some(subscription) = self.sessions[index].subscriptions.get_mut(filter) {
            subscription.acknowledged_at = Some(self.event_count);
            subscription.active_at = now;
        }
    }

    pub fn unsubscribing(&mut self, index: SessionIndex, filter: &'static str) {
        if filter == SHARED {
            self.leave_group(index);
        }
        self.sessions[index].subscriptions.remove(filter);
    }

    /// Records a published message and returns its number.
    pub fn publishing(
        &mut self,
        publisher: SessionIndex,
        topic: &'static str,
        qos: Qos,
        retain: Retain,
    ) -> u64 {
        self.event_count += 1;
        self.counts.add("messages published");
        self.messages.push(Published {
            topic,
            qos,
            publisher,
            published_at: self.event_count,
            retain,
            acknowledged_at: None,
            active_at: SimTime::ZERO,
            is_rolled_back: false,
            may_be_repeated: false,
        });
        self.messages.len() as u64 - 1
    }

    /// Records that a client received PUBACK or PUBREC for a message.
    pub fn acknowledged(&mut self, number: u64, now: SimTime) {
        self.event_count += 1;
        self.counts.add("messages acknowledged");
        let message = &mut self.messages[number as usize];
        message.acknowledged_at = Some(self.event_count);
        message.active_at = now;
        if message.qos == Qos::AtLeastOnce {
            self.recently_acknowledged.push((now, number));
        }
    }
}
