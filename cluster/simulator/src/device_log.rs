//! Records what devices do and what their watchers receive, and checks wills and the order of messages.
//!
//! A device keeps its client ID, but changes nodes. Each of its connections has a retained will ("offline") on the
//! device's status topic, and starts with a retained "online" message on this topic. Watchers are persistent sessions
//! that subscribe to the topics of all devices with QoS 2. The payload of each message and will is its number.

mod order;
mod records;
#[cfg(test)]
mod tests;
mod wills;

use std::collections::BTreeSet;

use dunlin_codec::Qos;

use crate::incidents::{Incidents, NodeIndex};
use crate::session_stores::{ClientIds, Loss, Rollback};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind, Violations};
pub use records::{Connection, ConnectionIndex, Content, Ending};
use records::{End, Message, Publication, Records};

#[derive(Default)]
pub struct DeviceLog(Records);

impl DeviceLog {
    /// Records a connection attempt. Returns its index, and the number of its will.
    pub fn record_connection_attempt_and_will(
        &mut self,
        connection: Connection,
        will_qos: Qos,
    ) -> (ConnectionIndex, u64) {
        let (index, now) = (self.0.connections.len(), connection.opened_at);
        self.0.connections.push(connection);
        (
            index,
            self.record_publish(index, Content::Will, will_qos, now),
        )
    }

    pub fn connection(&self, index: ConnectionIndex) -> &Connection {
        &self.0.connections[index]
    }

    /// Records that a device received CONNACK, and that its session is on node `owner`.
    pub fn accepted(&mut self, index: ConnectionIndex, owner: Option<NodeIndex>, now: SimTime) {
        let connection = &mut self.0.connections[index];
        connection.accepted_at = Some(now);
        connection.owner = owner.unwrap_or(connection.node);
        connection.is_owner_known = owner.is_some();
    }

    /// Records that the session of a connection is on the node that the device is connected to.
    pub fn record_not_relayed(&mut self, index: ConnectionIndex) {
        let connection = &mut self.0.connections[index];
        connection.owner = connection.node;
    }

    /// Records the end of a connection. `owner_serves` tells whether the node with the session could still act on it.
    pub fn ended(&mut self, index: ConnectionIndex, how: Ending, at: SimTime, owner_serves: bool) {
        self.0.connections[index].end = Some(End {
            how,
            at,
            owner_serves,
        });
    }

    /// Records that a device is about to vanish without closing its stream.
    pub fn record_abandoned_without_close(&mut self, index: ConnectionIndex) {
        self.0.connections[index].is_left_open = true;
    }

    /// Records that the broker closed a connection in response to the device's DISCONNECT.
    pub fn disconnect_confirmed(&mut self, index: ConnectionIndex, now: SimTime) {
        if let Some(end) = &mut self.0.connections[index].end {
            end.how = Ending::Disconnected { closed_at: now };
        }
    }

    /// Records a message of a device and returns its number.
    pub fn record_publish(
        &mut self,
        connection: ConnectionIndex,
        content: Content,
        qos: Qos,
        now: SimTime,
    ) -> u64 {
        self.0.messages.push(Message {
            connection,
            content,
            qos,
            published_at: now,
            is_acknowledged: false,
            active_at: now,
            is_resent: false,
            may_be_refused: false,
            droppable_for: BTreeSet::new(),
            rolled_back_for: BTreeSet::new(),
            repeatable_for: BTreeSet::new(),
            publications: Vec::new(),
        });
        self.0.messages.len() as u64 - 1
    }

    /// Records that a node has published the will of a clean session.
    pub fn will_published(&mut self, number: u64, node: NodeIndex, at: SimTime) {
        if let Some(will) = self.0.messages.get_mut(number as usize) {
            will.publications.push(Publication { node, at });
        }
    }

    /// Records that a device received PUBACK or PUBREC for a message.
    pub fn acknowledged(&mut self, number: u64, now: SimTime) {
        let message = &mut self.0.messages[number as usize];
        (message.is_acknowledged, message.active_at) = (true, now);
        message.is_resent = self.0.connections[message.connection].end.is_some();
    }

    /// Records that the unacknowledged messages of these clients may be refused.
    pub fn record_refusable(&mut self, clients: &ClientIds) {
        if clients.is_empty() {
            return;
        }
        for message in &mut self.0.messages {
            if !message.is_acknowledged && message.content != Content::Will {
                let device = self.0.connections[message.connection].device;
                message.may_be_refused |= clients.contains(&*format!("device-{device}"));
            }
        }
    }

    /// Exempts the messages so far from the checks for loss, if a node has dropped a message for a watcher.
    pub fn record_drop(&mut self, recipient: &str, watchers: usize) {
        let Some(watcher) = (0..watchers).find(|index| recipient == format!("watcher-{index}"))
        else {
            return;
        };
        for message in &mut self.0.messages {
            message.droppable_for.insert(watcher);
        }
    }

    /// Exempts recent messages from the checks, if they are from or to clients of a store that continues from an outdated
    /// replica.
    pub fn roll_back(&mut self, rollback: &Rollback, watchers: usize, incidents: &Incidents) {
        let since = rollback.since;
        let is_affected =
            |role: &str, index: usize| rollback.clients.contains(&*format!("{role}-{index}"));
        for message in &mut self.0.messages {
            let connection = &self.0.connections[message.connection];
            let is_pending = match (message.content, connection.end) {
                (Content::Will, Some(end)) => {
                    end.at >= since || connection.is_left_open && message.active_at <= end.at
                }
                (Content::Will, None) => true,
                _ => connection.is_persistent && !message.is_acknowledged,
            };
            if !is_pending && message.active_at < since {
                continue;
            }
            let has_device = is_affected("device", connection.device);
            let (excused, is_sender) = match rollback.loss {
                Loss::PacketIds => (
                    &mut message.repeatable_for,
                    has_device && !message.is_acknowledged && message.content != Content::Will,
                ),
                Loss::Changes => {
                    // Any node can adopt the will of a node that is down.
                    let mut outages = incidents.outages(since, SimTime::MAX);
                    let may_be_adopted = message.content == Content::Will
                        && outages.any(|outage| connection.may_be_owned_by(outage.node));
                    (&mut message.rolled_back_for, has_device || may_be_adopted)
                }
            };
            excused
                .extend((0..watchers).filter(|index| is_sender || is_affected("watcher", *index)));
        }
    }

    /// Records a message that a watcher received.
    ///
    /// # Errors
    /// No device has published the message.
    pub fn received(&mut self, watcher: usize, number: u64, now: SimTime) -> Result<(), Violation> {
        if number >= self.0.messages.len() as u64 {
            let description = format!("watcher-{watcher} received an unknown message");
            return Err(ViolationKind::ProtocolError.because(description));
        }
        self.0.messages[number as usize].active_at = now;
        let deliveries = self.0.deliveries.entry(watcher).or_default();
        deliveries.push((number as usize, now));
        Ok(())
    }

    /// Returns the violation for a connection that the broker has closed as taken over, although it is the newest
    /// connection of its device.
    pub fn takeover_violation(&self, index: ConnectionIndex) -> Violation {
        let (records, connection) = (&self.0, self.connection(index));
        let mut earlier = records.connections[..index].iter();
        let abandoned = earlier.rposition(|it| it.device == connection.device && !it.is_accepted());
        let description = format!("{} was taken over", records.describe(index));
        match abandoned {
            Some(abandoned) => ViolationKind::AbandonedAttemptTakeover.because(format!(
                "{description}; the last attempt without CONNACK is {}",
                records.describe(abandoned)
            )),
            None => ViolationKind::UnexpectedTakeover.because(description),
        }
    }

    /// Checks the message with this number, which `node` retains on the status topic of a device.
    ///
    /// # Errors
    /// The message is a will, but the "online" message of a later connection was acknowledged.
    pub fn check_retained(&self, node: NodeIndex, number: u64) -> Result<(), Violation> {
        wills::check_retained(&self.0, node, number as usize)
    }

    /// Checks what the watchers have received, after the cluster has recovered from all faults.
    pub fn check(&self, watchers: usize, incidents: &Incidents, violations: &mut Violations) {
        for watcher in 0..watchers {
            let received = self.0.received_by(watcher);
            wills::check(&self.0, &received, incidents, violations);
            order::check(&self.0, &received, incidents, violations);
        }
    }
}
