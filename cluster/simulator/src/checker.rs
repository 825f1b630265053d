//! Records what clients do, and checks the delivery guarantees of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_topic::{TopicFilter, TopicName};

use crate::counts::EventCounts;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

/// Index of a client's MQTT session, in the order in which the sessions of a run were created.
pub type SessionIndex = usize;

/// Time within which an acknowledged QoS 1 message must arrive at a connected non-persistent session without pending
/// acknowledgements, even if the nodes have just reconnected. QoS 2 messages may take longer, because the publisher's
/// node may hold them back.
const MAX_DELIVERY_TIME: Duration = Duration::from_secs(5);

/// Filter of the shared subscription. Its topic is [`SHARED_TOPIC`], which starts with `$`, so the filter `#` doesn't
/// match it.
pub const SHARED: &str = "$share/group/$shared";
pub const SHARED_TOPIC: &str = "$shared";

/// Effect of a published message on the retained message of its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retain {
    No,
    Set,
    Clear,
}

/// Recorded events of all clients, and the state that results from them.
#[derive(Default)]
pub struct Checker {
    /// Number of events so far, which serves as the time of an event.
    event_count: u64,
    messages: Vec<Published>,
    /// Recently acknowledged QoS 1 messages with the time of their acknowledgement, oldest first.
    recently_acknowledged: Vec<(SimTime, u64)>,
    sessions: Vec<Session>,
    changes: Vec<SubscriptionChange>,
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

/// SUBSCRIBE or UNSUBSCRIBE of a persistent session, which takes effect between the request and its acknowledgement.
struct SubscriptionChange {
    session: SessionIndex,
    filter: &'static str,
    requested_at: u64,
    /// When the broker acknowledged the change. `u64::MAX` if it hasn't.
    acknowledged_at: u64,
}

impl SubscriptionChange {
    fn may_affect(&self, topic: &str, times: &RangeInclusive<u64>) -> bool {
        self.requested_at <= *times.end()
            && self.acknowledged_at >= *times.start()
            && matches(self.filter, topic)
    }
}

struct Published {
    topic: &'static str,
    qos: Qos,
    publisher: SessionIndex,
    published_at: u64,
    retain: Retain,
    /// When the broker acknowledged the message. `None` if it hasn't.
    acknowledged_at: Option<u64>,
}

struct Session {
    is_open: bool,
    /// Whether the session outlives its connections.
    is_persistent: bool,
    subscriptions: BTreeMap<&'static str, Subscription>,
    received: BTreeSet<u64>,
    /// Numbers of the messages received with the RETAIN flag.
    retained: BTreeSet<u64>,
    /// Number of the newest message received for each publisher, topic and QoS.
    newest: BTreeMap<(SessionIndex, &'static str, u8), u64>,
}

struct Subscription {
    qos: Qos,
    requested_at: u64,
    /// When the broker acknowledged the subscription. `None` if it hasn't.
    acknowledged_at: Option<u64>,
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
        };
        self.change_requested(index, filter);
        let subscriptions = &mut self.sessions[index].subscriptions;
        subscriptions.insert(filter, subscription);
    }

    fn change_requested(&mut self, session: SessionIndex, filter: &'static str) {
        if self.sessions[session].is_persistent {
            self.changes.push(SubscriptionChange {
                session,
                filter,
                requested_at: self.event_count,
                acknowledged_at: u64::MAX,
            });
        }
    }

    fn change_acknowledged(&mut self, session: SessionIndex, filter: &str) {
        let changes = self.changes.iter_mut();
        for change in changes.filter(|it| it.session == session && it.filter == filter) {
            change.acknowledged_at = change.acknowledged_at.min(self.event_count);
        }
    }

    pub fn many_nodes_down(&mut self) {
        self.many_nodes_down_at = self.event_count;
    }

    pub fn disk_full(&mut self) {
        self.disk_full_at = self.event_count;
    }

    pub fn subscribed(&mut self, index: SessionIndex, filter: &'static str) {
        self.event_count += 1;
        self.change_acknowledged(index, filter);
        self.counts.add("subscriptions");
        if let Some(subscription) = self.sessions[index].subscriptions.get_mut(filter) {
            subscription.acknowledged_at = Some(self.event_count);
        }
    }

    pub fn unsubscribing(&mut self, index: SessionIndex, filter: &'static str) {
        self.change_requested(index, filter);
        if filter == SHARED {
            self.leave_group(index);
        }
        self.sessions[index].subscriptions.remove(filter);
    }

    /// Records UNSUBACK. Other nodes may have routed messages for the subscription until then.
    pub fn unsubscribed(&mut self, index: SessionIndex, filter: &'static str) {
        self.change_acknowledged(index, filter);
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
        });
        self.messages.len() as u64 - 1
    }

    /// Records that a client received PUBACK or PUBREC for a message.
    pub fn acknowledged(&mut self, number: u64, now: SimTime) {
        self.event_count += 1;
        self.counts.add("messages acknowledged");
        let message = &mut self.messages[number as usize];
        message.acknowledged_at = Some(self.event_count);
        if message.qos == Qos::AtLeastOnce {
            self.recently_acknowledged.push((now, number));
        }
    }

    /// Checks that messages acknowledged a while ago have arrived at a non-persistent session. Messages from before
    /// `since` are ignored, because a node or the network had a fault until then.
    ///
    /// # Errors
    /// A message is missing. The error names the first one.
    pub fn check_delivery(
        &self,
        index: SessionIndex,
        since: SimTime,
        now: SimTime,
    ) -> Result<(), Violation> {
        let session = &self.sessions[index];
        let due = self
            .recently_acknowledged
            .iter()
            .filter(|(at, _)| *at >= since && now - *at > MAX_DELIVERY_TIME);
        for (_, number) in due {
            let message = &self.messages[*number as usize];
            if session.missing_qos(*number, message) > Some(Qos::AtMostOnce) {
                return Err(ViolationKind::MessageLate.because(format!(
                    "connected session {index} did not receive message {number}, which was acknowledged \
                     {MAX_DELIVERY_TIME:?} ago"
                )));
            }
        }
        Ok(())
    }

    /// Discards the messages that [`Checker::check_delivery`] has checked.
    pub fn forget_delivered(&mut self, now: SimTime) {
        self.recently_acknowledged
            .retain(|(at, _)| now - *at <= MAX_DELIVERY_TIME);
    }

    /// Records a message that a client received.
    ///
    /// # Errors
    /// The session should not have received the message at all, a second time, or after newer ones.
    pub fn received(
        &mut self,
        index: SessionIndex,
        number: u64,
        qos: Qos,
        retained: bool,
    ) -> Result<(), Violation> {
        let message = self.messages.get(number as usize);
        let message = message.ok_or_else(|| {
            ViolationKind::ProtocolError
                .because(format!("session {index} received an unknown message"))
        })?;
        let session = &mut self.sessions[index];
        if retained {
            self.counts.add("retained messages delivered");
            session.retained.insert(number);
            return match message.retain {
                Retain::Set => Ok(()),
                _ => Err(ViolationKind::RetainedWrong.because(format!(
                    "session {index} received message {number} with RETAIN set, but it was published without"
                ))),
            };
        }
        self.counts.add("messages delivered");
        let granted_qos = session.granted_qos(message);
        if !session.received.insert(number) {
            // The session received the message twice. This is allowed for QoS 1, because the publisher or the
            // subscriber's node may have sent the message again. For QoS 2, it is allowed only if the subscription has
            // QoS 1 or was acknowledged after the message was published.
            let is_allowed = match message.qos {
                Qos::AtMostOnce => false,
                Qos::AtLeastOnce => true,
                Qos::ExactlyOnce => match granted_qos {
                    None => true,
                    Some(granted_qos) => qos != Qos::AtMostOnce && granted_qos != Qos::ExactlyOnce,
                },
            };
            return if is_allowed {
                self.counts.add("QoS 1 messages delivered twice");
                Ok(())
            } else {
                Err(ViolationKind::MessageTwice.because(format!(
                    "session {index} received message {number}, published with {:?}, twice with {qos:?}",
                    message.qos
                )))
            };
        }
        // If the publisher sends a message again, sessions that subscribed in the meantime, or with QoS 0, may receive
        // the message after newer ones.
        let may_be_late = match granted_qos {
            None => true,
            Some(granted_qos) => granted_qos == Qos::AtMostOnce && message.qos != Qos::AtMostOnce,
        };
        if may_be_late {
            return Ok(());
        }
        let Published {
            publisher,
            topic,
            qos,
            ..
        } = *message;
        let newest = session
            .newest
            .entry((publisher, topic, qos as u8))
            .or_default();
        if number < *newest {
            // QoS 2 messages are forwarded differently to nodes with a persistent subscriber. The order of messages may
            // change when the first persistent subscriber subscribes or the last one unsubscribes.
            let between = message.published_at..=self.messages[*newest as usize].published_at;
            let mut changes = self.changes.iter();
            let is_allowed =
                qos == Qos::ExactlyOnce && changes.any(|change| change.may_affect(topic, &between));
            let newest = *newest;
            // A node with a full disk refuses a message. If the refusal is lost, a persistent session sends the message
            // again, after newer ones were accepted.
            let may_be_resent = self.sessions[publisher].is_persistent
                && self.disk_full_at >= *between.start()
                && message.acknowledged_at.is_none_or(|at| at > *between.end());
            return if is_allowed || may_be_resent {
                Ok(())
            } else {
                Err(ViolationKind::MessageReordered.because(format!(
                    "session {index} received message {number} after message {newest}"
                )))
            };
        }
        *newest = number;
        Ok(())
    }

    /// Checks that all existing sessions have received the acknowledged messages to which they subscribed. If the run
    /// had no faults, this includes QoS 0 messages between non-persistent sessions.
    ///
    /// # Errors
    /// A message is missing. The error names the first one.
    pub fn check(&mut self, without_faults: bool) -> Result<(), Violation> {
        for (index, session) in self.sessions.iter().enumerate() {
            if !session.is_open {
                continue;
            }
            for (number, message) in self.messages.iter().enumerate() {
                let Some(missed) = session.missing_qos(number as u64, message) else {
                    continue;
                };
                if missed == Qos::AtMostOnce {
                    self.counts.add("QoS 0 messages lost");
                    // A client that has disconnected may not have sent or received all QoS 0 messages.
                    let participants = [session, &self.sessions[message.publisher]];
                    if !without_faults
                        || participants
                            .iter()
                            .any(|session| !session.is_open || session.is_persistent)
                    {
                        continue;
                    }
                } else if message.acknowledged_at.is_none() {
                    // The message may be lost, because the publisher or its node failed before the message was
                    // acknowledged.
                    continue;
                }
                let Published {
                    topic,
                    qos,
                    publisher,
                    ..
                } = message;
                return Err(ViolationKind::MessageLost.because(format!(
                    "session {index} subscribed, but did not receive message {number} to {topic} with {qos:?} \
                     from session {publisher}"
                )));
            }
        }
        Ok(())
    }

    /// Checks that a member of the shared subscription has received each acknowledged message, if all members have
    /// stayed connected. If the run had no faults, only one member may receive a QoS 2 message.
    ///
    /// # Errors
    /// A message was lost or duplicated. The error names the first one.
    pub fn check_shared(&self, without_faults: bool) -> Result<(), Violation> {
        let messages = self.messages.iter().zip(0..);
        let shared = messages.filter(|(message, _)| {
            let is_kept = message.qos != Qos::AtMostOnce && message.retain != Retain::Clear;
            message.topic == SHARED_TOPIC && message.acknowledged_at.is_some() && is_kept
        });
        for (message, number) in shared {
            let receivers = self
                .sessions
                .iter()
                .filter(|it| it.received.contains(&number));
            let receivers = receivers.count();
            let is_member = |session: &Session| {
                let since = session
                    .subscriptions
                    .get(SHARED)
                    .and_then(|it| it.acknowledged_at);
                session.is_open && since.is_some_and(|since| since < message.published_at)
            };
            // A QoS 2 message in flight isn't sent to another member of the shared subscription if its receiver
            // disconnects, so the message may be lost.
            let have_stayed = self.unnoticed_disconnects.is_empty()
                && match message.qos {
                    Qos::ExactlyOnce => self.member_left_at == 0,
                    _ => self.member_left_at < message.published_at,
                };
            let is_lost = receivers == 0 && have_stayed && self.sessions.iter().any(is_member);
            if is_lost || without_faults && receivers > 1 && message.qos == Qos::ExactlyOnce {
                return Err(ViolationKind::SharedDelivery.because(format!(
                    "message {number} reached {receivers} members of the shared subscription"
                )));
            }
        }
        Ok(())
    }

    /// Checks that nodes retain the right message for a topic. `value` is the number of the message that they retain,
    /// or `None`.
    ///
    /// # Errors
    /// A newer message for the topic was acknowledged, or a subscriber did not receive the retained message.
    pub fn check_retained(&self, topic: &str, value: Option<u64>) -> Result<(), Violation> {
        let all = self.messages.iter().zip(0..);
        let all = all.filter(|(message, _)| message.topic == topic && message.retain != Retain::No);
        let newest = all
            .clone()
            .filter(|(message, _)| message.acknowledged_at.is_some())
            .max_by_key(|(message, _)| message.published_at);
        let Some((newest, number)) = newest else {
            return Ok(());
        };
        // Retained messages that were published at the same time may replace each other in any order, and
        // unacknowledged ones may do so at any time.
        let mut candidates = all.filter(|(message, _)| {
            message
                .acknowledged_at
                .is_none_or(|acknowledged_at| acknowledged_at > newest.published_at)
        });
        let is_value = |(message, number): (&Published, u64)| match value {
            Some(value) => message.retain == Retain::Set && number == value,
            None => message.retain == Retain::Clear,
        };
        if !candidates.any(is_value) {
            return Err(ViolationKind::RetainedWrong.because(format!(
                "{topic} retains message {value:?}, but the newer message {number} was acknowledged"
            )));
        }
        value.map_or(Ok(()), |value| self.check_known(value))
    }

    /// Checks that all sessions that subscribed after a retained message was acknowledged have received it.
    /// Subscriptions with QoS 0 are not checked, and neither are messages from before many nodes were down.
    fn check_known(&self, number: u64) -> Result<(), Violation> {
        let message = &self.messages[number as usize];
        let sessions = self.sessions.iter().zip(0..);
        for (session, index) in sessions.filter(|(session, _)| session.is_open) {
            let mut subscriptions = session.subscriptions.iter();
            let is_due = subscriptions.any(|(filter, subscription)| {
                subscription.acknowledged_at.is_some()
                    && subscription.qos > Qos::AtMostOnce
                    && message.acknowledged_at.is_some_and(|acknowledged_at| {
                        acknowledged_at < subscription.requested_at
                            && acknowledged_at > self.many_nodes_down_at
                    })
                    && matches(filter, message.topic)
            });
            // If the subscriber's node didn't have the retained message yet, the message may arrive later, without the
            // RETAIN flag.
            let is_known = session.retained.contains(&number) || session.received.contains(&number);
            if is_due && !is_known {
                return Err(ViolationKind::RetainedWrong.because(format!(
                    "session {index} did not receive message {number}, which {} retains",
                    message.topic
                )));
            }
        }
        Ok(())
    }
}

impl Session {
    /// Returns the QoS with which the session should have received a message, or `None` if the session doesn't miss the
    /// message.
    fn missing_qos(&self, number: u64, message: &Published) -> Option<Qos> {
        // Messages that clear a topic have no payload, so they contain no number by which a receiver could identify
        // them.
        if message.retain == Retain::Clear || self.received.contains(&number) {
            return None;
        }
        let granted_qos = self.granted_qos(message)?;
        Some(granted_qos.min(message.qos))
    }

    /// Returns the highest QoS granted to the session for the topic of a message, by subscriptions that were
    /// acknowledged before the message was published.
    fn granted_qos(&self, message: &Published) -> Option<Qos> {
        let subscriptions = self.subscriptions.iter();
        let wanted = subscriptions.filter_map(|(filter, subscription)| {
            let is_early = subscription.acknowledged_at? < message.published_at;
            (is_early && matches(filter, message.topic)).then_some(subscription.qos)
        });
        wanted.max()
    }
}

fn matches(filter: &str, topic: &str) -> bool {
    if filter == SHARED {
        return false;
    }
    let filter = TopicFilter::new(filter).expect("the filter is valid");
    filter.matches(TopicName::new(topic).expect("the topic is valid"))
}
