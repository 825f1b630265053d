//! Records what clients do, and checks the delivery guarantees of the cluster.

mod deliveries;
mod records;
mod results;
mod shared;
#[cfg(test)]
mod tests;

use dunlin_codec::Qos;

use crate::counts::EventCounts;
use crate::incidents::NodeIndex;
use crate::session_stores::{ClientIds, Loss, Rollback};
use crate::time::SimTime;
use records::{Membership, Published, Session, SessionEnd, Subscription};
pub use records::{Retain, SHARED_FILTER, SHARED_TOPIC, SessionIndex};

/// Recorded events of all clients, and the state that results from them.
#[derive(Default)]
pub struct Checker {
    /// Number of events so far, which serves as the time of an event.
    event_count: u64,
    messages: Vec<Published>,
    /// Recently acknowledged QoS 1 messages with the time of their acknowledgement, oldest first.
    recently_acknowledged: Vec<(SimTime, u64)>,
    /// Time of the last check for late messages.
    delivery_checked_at: SimTime,
    /// Number of messages that were published before the last fault ended.
    published_before_repair: u64,
    sessions: Vec<Session>,
    /// Last time at which at least half of the nodes were down, in a cluster of more than three. Nodes may then serve
    /// clients without having all retained messages.
    many_nodes_down_at: u64,
    /// Last time at which a node has dropped a message for the shared subscription as a whole.
    shared_dropped_at: u64,
    pub counts: EventCounts,
}

impl Checker {
    pub fn connected(&mut self, client_id: &str, is_persistent: bool) -> SessionIndex {
        self.sessions.push(Session {
            is_open: true,
            is_persistent,
            client_id: client_id.into(),
            ..Session::default()
        });
        self.sessions.len() - 1
    }

    /// Records that a client is connected to `node`, and that its session is on `owner`.
    pub fn record_nodes(&mut self, index: SessionIndex, node: NodeIndex, owner: NodeIndex) {
        self.sessions[index].nodes = [node, owner];
    }

    /// Records that the client of a clean session on `node` has lost or given up its connection.
    pub fn closed(&mut self, index: SessionIndex, node: NodeIndex, now: SimTime) {
        let session = &mut self.sessions[index];
        session.is_open = false;
        session.end = Some(SessionEnd {
            node,
            at: now,
            noticed_at: now,
            removed_at: None,
        });
    }

    /// Records that the broker may have kept a connection open until now, although its client has abandoned it.
    pub fn record_broker_may_still_hold_connection(&mut self, index: SessionIndex, now: SimTime) {
        if let Some(end) = &mut self.sessions[index].end {
            end.noticed_at = now;
        }
    }

    /// Records that a persistent session lost its connection. Unacknowledged subscriptions are forgotten, because the
    /// broker may or may not have them.
    pub fn record_connection_lost(&mut self, index: SessionIndex) {
        let subscriptions = &mut self.sessions[index].subscriptions;
        subscriptions.retain(|_, subscription| subscription.acknowledged_at.is_some());
        for message in &mut self.messages {
            message.is_resent |= message.publisher == index && message.is_pending();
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
        let session = &mut self.sessions[index];
        if filter == SHARED_FILTER {
            session.memberships.push(Membership { qos, left_at: None });
        }
        session.subscriptions.insert(filter, subscription);
    }

    /// Returns the session that has published a message.
    pub fn publisher_of(&self, number: u64) -> SessionIndex {
        self.messages[number as usize].publisher
    }

    /// Exempts recent messages from the checks, if they are from or to clients of a store that continues from an outdated
    /// replica.
    pub fn roll_back(&mut self, rollback: &Rollback) {
        let is_affected = |session: &Session| rollback.clients.contains(&session.client_id);
        let mut recent = Vec::new();
        for (message, number) in self.messages.iter_mut().zip(0..) {
            if !message.is_pending() && message.active_at < rollback.since {
                continue;
            }
            recent.push(number);
            if is_affected(&self.sessions[message.publisher]) {
                message.is_rolled_back |= rollback.loss == Loss::Changes;
                message.may_be_repeated |= message.is_pending();
            }
        }
        let sessions = self.sessions.iter_mut();
        for session in sessions.filter(|session| session.is_persistent && is_affected(session)) {
            match rollback.loss {
                Loss::PacketIds => session.repeatable.extend(&recent),
                Loss::Changes => {
                    session.rolled_back.extend(&recent);
                    session
                        .subscriptions
                        .retain(|_, subscription| subscription.active_at < rollback.since);
                }
            }
        }
    }

    /// Returns the messages that were not acknowledged before `since`, and that their publisher's store may have lost.
    /// Call [`Checker::roll_back`] first.
    pub fn rolled_back_since(&self, since: SimTime) -> Vec<u64> {
        let mut numbers = Vec::new();
        for (message, number) in self.messages.iter().zip(0..) {
            let is_recent = message.first_acknowledged_at.is_none_or(|at| at >= since);
            if is_recent && message.is_rolled_back {
                numbers.push(number);
            }
        }
        numbers
    }

    /// Records that these messages are neither on a disk nor in the memory of a node, so that no node has to retain them.
    /// Skips those that were not acknowledged by `lost_at`, when their disk was lost, because they are sent again.
    pub fn record_retained_copies_lost(&mut self, numbers: &[u64], lost_at: SimTime) {
        for number in numbers {
            let message = &mut self.messages[*number as usize];
            message.is_retained_copy_lost |= message
                .first_acknowledged_at
                .is_some_and(|at| at <= lost_at);
        }
    }

    /// Exempts the messages so far from the checks for loss, for a client ID or the topic of the shared subscription.
    pub fn record_drop(&mut self, recipient: &str) {
        if recipient == SHARED_TOPIC {
            self.shared_dropped_at = self.event_count;
        }
        for session in &mut self.sessions {
            if *session.client_id == *recipient {
                session.dropped_at = self.event_count;
                self.counts.add("drops for checked sessions");
            }
        }
    }

    pub fn record_half_of_nodes_down(&mut self) {
        self.many_nodes_down_at = self.event_count;
    }

    /// Records that the nodes of these clients refuse messages.
    pub fn disk_full(&mut self, clients: &ClientIds) {
        for message in self
            .messages
            .iter_mut()
            .filter(|message| message.is_pending())
        {
            message.may_be_refused |= clients.contains(&self.sessions[message.publisher].client_id);
        }
    }

    pub fn subscribed(&mut self, index: SessionIndex, filter: &'static str, now: SimTime) {
        self.event_count += 1;
        self.counts.add("subscriptions");
        if let Some(subscription) = self.sessions[index].subscriptions.get_mut(filter) {
            subscription.acknowledged_at = Some(self.event_count);
            subscription.active_at = now;
        }
    }

    pub fn unsubscribing(&mut self, index: SessionIndex, filter: &'static str, now: SimTime) {
        let session = &mut self.sessions[index];
        session.subscriptions.remove(filter);
        if filter == SHARED_FILTER
            && let Some(membership) = session.memberships.last_mut()
        {
            membership.left_at = Some(now);
        }
    }

    /// Records a message that a client is about to publish, and returns the number that identifies it.
    pub fn record_publish(
        &mut self,
        publisher: SessionIndex,
        topic: &'static str,
        qos: Qos,
        retain: Retain,
        now: SimTime,
    ) -> u64 {
        self.event_count += 1;
        self.counts.add("messages published");
        self.messages.push(Published {
            topic,
            qos,
            publisher,
            published_at: self.event_count,
            first_sent_at: now,
            retain,
            acknowledged_at: None,
            first_acknowledged_at: None,
            active_at: SimTime::ZERO,
            is_rolled_back: false,
            is_retained_copy_lost: false,
            may_be_repeated: false,
            may_be_refused: false,
            is_resent: false,
        });
        self.messages.len() as u64 - 1
    }

    /// Records that a client received PUBACK or PUBREC for a message.
    pub fn acknowledged(&mut self, number: u64, now: SimTime) {
        self.event_count += 1;
        self.counts.add("messages acknowledged");
        let message = &mut self.messages[number as usize];
        message.acknowledged_at = Some(self.event_count);
        message.first_acknowledged_at.get_or_insert(now);
        message.active_at = now;
        if message.qos == Qos::AtLeastOnce {
            self.recently_acknowledged.push((now, number));
        }
    }
}
