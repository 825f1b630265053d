//! Checks that the acknowledged messages of devices arrive, and in which order.

use std::collections::BTreeMap;

use dunlin_codec::Qos;
use dunlin_node::EARLIER_QUEUES_TIMEOUT;

use super::records::{Content, Received, Records};
use crate::incidents::{IncidentKind, Incidents};
use crate::violation::{ViolationKind, Violations};

/// Checks the messages that one watcher has received, except wills.
pub fn check(
    records: &Records,
    received: &Received,
    incidents: &Incidents,
    violations: &mut Violations,
) {
    check_counts(records, received, violations);
    check_order(records, received, incidents, violations);
}

fn check_counts(records: &Records, received: &Received, violations: &mut Violations) {
    let messages = records.messages.iter().enumerate();
    for (number, message) in messages.filter(|(_, message)| {
        message.content != Content::Will && !message.rolled_back_for.contains(&received.watcher)
    }) {
        let times = &received.times[number];
        let kind = match times.len() {
            0 if message.is_acknowledged && !message.droppable_for.contains(&received.watcher) => {
                ViolationKind::MessageLost
            }
            2.. if message.qos == Qos::ExactlyOnce
                && !message.repeatable_for.contains(&received.watcher) =>
            {
                ViolationKind::MessageTwice
            }
            _ => continue,
        };
        let (message, watcher) = (records.describe_message(number), received.watcher);
        let description = format!("{message} reached watcher-{watcher} at {times:.3?}");
        violations.add(kind.because(description));
    }
}

/// Checks that first deliveries have the order of their acknowledgements, per device, topic and QoS. A device has one
/// connection at a time, so this is also the order of the message numbers.
fn check_order(
    records: &Records,
    received: &Received,
    incidents: &Incidents,
    violations: &mut Violations,
) {
    let mut streams: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for number in received.order.iter().copied() {
        let (message, connection) = (&records.messages[number], records.connection_of(number));
        if !message.is_acknowledged || message.rolled_back_for.contains(&received.watcher) {
            continue;
        }
        let key = (connection.device, message.content, message.qos as u8);
        let stream = streams.entry(key).or_default();
        for newer in stream.iter().copied().filter(|other| *other > number) {
            let overtaken_at = received.times[newer][0];
            let is_same_session = connection.is_persistent
                || records.messages[newer].connection == message.connection;
            // A node with a full disk or budget refuses a message. If the refusal is lost, a persistent session sends the message
            // again, after newer ones were accepted.
            let mut during = incidents.during(message.published_at, overtaken_at);
            let had_full_disk =
                during.any(|it| it.kind == IncidentKind::FullDisk && it.node == connection.owner);
            if message.is_resent && (had_full_disk || message.may_be_refused) {
                continue;
            }
            // Publishers only wait for a limited time for the queues of a node that has failed or stops. Those queues
            // in turn only wait for a limited time for their receivers.
            let outages =
                || incidents.outages_and_planned_stops(message.published_at, overtaken_at);
            let began = outages().find(|outage| outage.node == connection.owner);
            let is_excused = began.is_some_and(|began| {
                overtaken_at >= began.start + EARLIER_QUEUES_TIMEOUT
                    || outages().any(|outage| outage.node != connection.owner)
            });
            let kind = if is_same_session {
                ViolationKind::MessageReordered
            } else if is_excused {
                continue;
            } else {
                ViolationKind::OrderAcrossConnections
            };
            violations.add(kind.because(format!(
                "{} reached watcher-{} at {:.3?}, after {} at {overtaken_at:.3?}",
                records.describe_message(number),
                received.watcher,
                received.times[number][0],
                records.describe_message(newer),
            )));
        }
        stream.push(number);
    }
}
