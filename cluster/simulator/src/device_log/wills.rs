//! Checks the wills of devices. Each exception of a guarantee is a function whose name starts with `may_`.

use std::time::Duration;

use dunlin_codec::Qos;

use super::records::{Connection, Content, End, Ending, Publication, Received, Records};
use crate::incidents::{GRACE_TIME, Incident, IncidentKind, Incidents, NodeIndex};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind, Violations};

/// Time for which an adopted will can wait for an unresponsive node, until that node is marked as down. The longest
/// lease in simulations is 10 seconds.
const MAX_ADOPTION_TIME: Duration = Duration::from_secs(13);

/// Longest delay before a node publishes a will while another node is unreachable. The node asks all nodes about the
/// client ID and waits one second for their responses. After that, responses from a majority and from the nodes with a
/// backup of the will are enough, which takes a little longer to check.
const MAX_PUBLICATION_DELAY: Duration = Duration::from_millis(1_200);

/// Checks that a watcher has received each will as often as it should, and not after its device was online again.
pub fn check(
    records: &Records,
    received: &Received,
    incidents: &Incidents,
    violations: &mut Violations,
) {
    let messages = records.messages.iter().enumerate();
    for (number, message) in messages.filter(|(_, message)| {
        message.content == Content::Will && !message.rolled_back_for.contains(&received.watcher)
    }) {
        let (connection, all_times) = (records.connection_of(number), &received.times[number]);
        let times = &all_times
            [count_will_duplicates_from_retried_connects(records, received, incidents, number)..];
        let mut report = |kind: ViolationKind, detail: &str| {
            let (will, watcher) = (records.describe_message(number), received.watcher);
            let description =
                format!("{will} reached watcher-{watcher} at {all_times:.3?}{detail}");
            violations.add(kind.because(description));
        };
        let Some(end) = connection.end else {
            if !times.is_empty() {
                report(ViolationKind::WillWhileConnected, "");
            }
            continue;
        };
        let will = EndedConnection {
            connection,
            end,
            incidents,
        };
        match (end.how, times.is_empty()) {
            (Ending::Vanished | Ending::Closed, true)
                if connection.is_accepted()
                    && all_times.is_empty()
                    && !will.may_be_lost()
                    && !message.droppable_for.contains(&received.watcher) =>
            {
                report(ViolationKind::WillLost, "");
            }
            (Ending::Disconnected { closed_at }, false) if !will.may_miss_disconnect(closed_at) => {
                report(ViolationKind::WillAfterDisconnect, "");
            }
            _ => {}
        }
        if let [first, _, ..] = times[..]
            && !will.may_be_repeated(
                times.len() - 1,
                &message.publications,
                will.may_be_unconfirmed(first, records.first_delivery(number)),
            )
            && message.qos == Qos::ExactlyOnce
            && !message.repeatable_for.contains(&received.watcher)
        {
            report(ViolationKind::WillTwice, "");
        }
        if let Some(online) = find_online_message_that_overtook_will(records, received, number)
            && !will.may_arrive_after_next_online_message(
                message
                    .publications
                    .first()
                    .map(|it| it.at)
                    .or(records.first_delivery(number)),
                received.times[online][0],
            )
        {
            let kind = if connection.is_accepted() {
                ViolationKind::WillAfterReconnect
            } else {
                ViolationKind::AbandonedAttemptWill
            };
            let detail = format!(", after {}", records.describe_message(online));
            report(kind, &detail);
        }
    }
}

/// Checks that a node doesn't retain a will that an acknowledged "online" message should have replaced.
pub fn check_retained(records: &Records, node: NodeIndex, number: usize) -> Result<(), Violation> {
    let message = records.messages.get(number);
    if message.is_none_or(|message| {
        message.content != Content::Will || !message.rolled_back_for.is_empty()
    }) {
        return Ok(());
    }
    let mut later = number..records.messages.len();
    let Some(online) = later.find(|other| {
        is_online_message_of_later_connection(records, *other, number)
            && records.messages[*other].is_acknowledged
    }) else {
        return Ok(());
    };
    let kind = if records.connection_of(number).is_accepted() {
        ViolationKind::WillRetainedAfterReconnect
    } else {
        ViolationKind::AbandonedAttemptWill
    };
    let [will, online] = [number, online].map(|number| records.describe_message(number));
    Err(kind.because(format!("node {node} retains {will} instead of {online}")))
}

/// Returns how many of the first deliveries of a will are excused as duplicates. If a node fails after it has accepted
/// a forwarded CONNECT but before CONNACK, the will may be published, and the forwarding node sends the CONNECT again.
/// Such a duplicate must arrive before the "online" message that the device publishes after CONNACK, unless the
/// duplicate was queued on a node that was down.
fn count_will_duplicates_from_retried_connects(
    records: &Records,
    received: &Received,
    incidents: &Incidents,
    will: usize,
) -> usize {
    let (index, connection) = (
        records.messages[will].connection,
        records.connection_of(will),
    );
    let end = connection.end.map(|end| end.at);
    let connecting_until = connection.accepted_at.or(end).unwrap_or(SimTime::MAX);
    // A relay can only have failed if a node or a link has failed since the connection attempt began.
    let mut faults = incidents.during(connection.opened_at, connecting_until);
    if !faults.any(|it| it.start > connection.opened_at) {
        return 0;
    }
    let times = &received.times[will];
    let mut messages = records.messages.iter();
    let online = messages.position(|it| it.connection == index && it.content == Content::Online);
    let online_at = online.and_then(|online| received.times[online].first());
    let mut absences = incidents.outages_and_planned_stops(connection.opened_at, connecting_until);
    let is_late_copy_possible = absences.any(|it| it.start > connection.opened_at);
    match online_at {
        Some(online_at) if !is_late_copy_possible => times.partition_point(|at| at <= online_at),
        _ => times.len(),
    }
}

/// Looks for a will that arrived too late: returns the number of the first "online" message that the watcher received
/// before `will`, although the device published it on a newer connection than the will's.
fn find_online_message_that_overtook_will(
    records: &Records,
    received: &Received,
    will: usize,
) -> Option<usize> {
    let position = received.order.iter().position(|number| *number == will)?;
    let mut before = received.order[..position].iter().copied();
    before.find(|number| is_online_message_of_later_connection(records, *number, will))
}

/// Returns whether a message is the "online" message of a later connection than the one with this will.
fn is_online_message_of_later_connection(records: &Records, number: usize, will: usize) -> bool {
    let message = &records.messages[number];
    message.content == Content::Online
        && message.connection > records.messages[will].connection
        && records.connection_of(number).device == records.connection_of(will).device
}

struct EndedConnection<'a> {
    connection: &'a Connection,
    end: End,
    incidents: &'a Incidents,
}

impl EndedConnection<'_> {
    /// Returns the time by which all nodes must have the will, if its node has no outage.
    fn delivery_deadline(&self) -> SimTime {
        if self.connection.is_left_open {
            SimTime::MAX
        } else {
            self.incidents.settled_after(self.end.at)
        }
    }

    /// Returns the time by which the will is published. During a fault, its node first waits for unresponsive nodes.
    fn published_by(&self) -> SimTime {
        match self.incidents.during(self.end.at, self.end.at).next() {
            Some(_) => self.end.at + MAX_PUBLICATION_DELAY,
            None => self.end.at,
        }
    }

    /// Returns whether the will of a clean session is allowed to be lost. That takes outages of two nodes: the client's
    /// node, and another node, which may hold the only backup of the will. The second outage must begin before the
    /// backup node has had time to take the will over. A later second outage only counts if a third node, which may
    /// hold the new backup, has an incident too.
    fn may_be_lost(&self) -> bool {
        let (owner, incidents) = (self.connection.owner, self.incidents);
        let mut outages = incidents.outages(self.connection.opened_at, self.delivery_deadline());
        let has_second_outage = outages.any(|outage| {
            // Look for the second outage from the start of the fault that caused this one. A node that is cut off from
            // the network keeps serving clients for a while, but already can't copy their wills to a new backup node.
            let faults = incidents.during(outage.start, outage.start);
            let since = faults.filter(|it| it.node == owner).map(|it| it.start);
            let since = since.min().unwrap_or(outage.start);
            let until = outage.end.saturating_add(MAX_ADOPTION_TIME);
            let until = until.min(incidents.settled_after(outage.start));
            let mut others = incidents.outages(since.saturating_sub(GRACE_TIME), until);
            let is_unprotected = |second: &Incident| {
                let mut faults = incidents.during(outage.start, second.start.max(outage.start));
                second.start <= outage.start + MAX_ADOPTION_TIME
                    || faults.any(|it| it.node != owner && it.node != second.node)
            };
            outage.node == owner && others.any(|other| other.node != owner && is_unprotected(other))
        });
        !self.connection.is_persistent && has_second_outage
    }

    /// A DISCONNECT may have no effect if the client's node has an incident before it can tell the other nodes.
    fn may_miss_disconnect(&self, closed_at: SimTime) -> bool {
        let nodes = [self.connection.node, self.connection.owner];
        let known_at = self.incidents.settled_after(closed_at);
        let mut incidents = self.incidents.during(self.end.at, known_at);
        incidents.any(|incident| nodes.contains(&incident.node))
    }

    /// Returns whether a will may arrive `repeats` more times after its first delivery. For a clean session, each repeat
    /// takes an outage of a node that has published the will, before other nodes have confirmed that publication. The
    /// publications for a persistent session are unknown, so `may_be_unconfirmed` alone decides.
    fn may_be_repeated(
        &self,
        repeats: usize,
        publications: &[Publication],
        may_be_unconfirmed: bool,
    ) -> bool {
        if self.connection.is_persistent {
            return may_be_unconfirmed;
        }
        let Some((last, earlier)) = publications.split_last() else {
            return false;
        };
        let excused = earlier.iter().filter(|publication| {
            let mut outages = self.incidents.outages(publication.at, last.at);
            let has_failed = outages
                .any(|outage| outage.node == publication.node && outage.start >= publication.at);
            has_failed && (may_be_unconfirmed || self.may_be_interrupted(**publication))
        });
        repeats <= excused.count()
    }

    /// Returns whether a fault or an outage hit a node after it had published a will, and before it could tell the other
    /// nodes. A node can publish an adopted will before the device notices that its connection has ended.
    fn may_be_interrupted(&self, Publication { node, at }: Publication) -> bool {
        let incidents = self.incidents.during(at, self.incidents.settled_after(at));
        let mut later = incidents.filter(|incident| incident.node == node && incident.start >= at);
        later.any(|incident| {
            incident.kind == IncidentKind::Fault
                || incident.kind == IncidentKind::Outage && incident.start <= at + GRACE_TIME
        })
    }

    /// Returns whether the incidents after the end of the connection may have kept other nodes from confirming the will.
    /// `first_delivery` is that to the checked watcher, and `earliest_delivery` that to any watcher.
    fn may_be_unconfirmed(
        &self,
        first_delivery: SimTime,
        earliest_delivery: Option<SimTime>,
    ) -> bool {
        self.may_be_published_twice(first_delivery)
            || self.may_be_republished_by_backup_node_after(self.end.at)
            || self.may_be_republished_due_to_slow_disk()
            || self.may_be_republished_after_planned_stop()
            || self.may_be_republished_by_backup_node_after(self.published_by())
            || earliest_delivery.is_some_and(|at| self.may_be_republished_by_backup_node_after(at))
    }

    /// A will may be published twice if a fault hits a node after it has begun to publish the will, and before it can
    /// tell the other nodes. Faults that began before the connection ended are no excuse.
    fn may_be_published_twice(&self, first_delivery: SimTime) -> bool {
        let known_at = self.incidents.settled_after(first_delivery);
        let mut incidents = self.incidents.during(self.end.at, known_at);
        incidents.any(|incident| {
            incident.kind == IncidentKind::Fault
                && self.end.may_have_published_by(incident.start)
                && (self.connection.may_be_owned_by(incident.node)
                    || self.session_node_had_outage_by(known_at))
        })
    }

    /// Returns whether a second node may have published the will again after `published_at`. That happens if the
    /// client's node is marked as down while it still waits for an unreachable node to confirm the first publication.
    fn may_be_republished_by_backup_node_after(&self, published_at: SimTime) -> bool {
        let mut outages = self
            .incidents
            .outages(published_at, published_at + GRACE_TIME);
        outages.any(|it| it.start >= published_at && self.connection.may_be_owned_by(it.node))
    }

    /// Returns whether a second node may have taken over the will and published it again. That happens if the client's
    /// node is marked as down while its slow disk is still committing the first publication.
    fn may_be_republished_due_to_slow_disk(&self) -> bool {
        // A node only notices an abandoned connection when its client connects again.
        let published_by = if self.connection.is_left_open {
            SimTime::MAX
        } else {
            self.published_by()
        };
        let incidents = self.incidents.during(self.end.at, published_by);
        let mut slow_disks = incidents.filter(|incident| {
            incident.kind == IncidentKind::SlowDisk
                && self.connection.may_be_owned_by(incident.node)
        });
        slow_disks.any(|slow| {
            let mut outages = self
                .incidents
                .outages(slow.start, slow.end.saturating_add(GRACE_TIME));
            outages.any(|outage| {
                outage.node == slow.node && self.end.may_have_published_by(outage.start)
            })
        })
    }

    /// Returns whether a second node may have taken over the will and published it again after a planned stop of the
    /// client's node. That happens if the stop ends while the first publication still waits for a node that has just
    /// failed, such as a replica that `cluster.min_copies` requires, so that the backup of the will is never removed.
    fn may_be_republished_after_planned_stop(&self) -> bool {
        let incidents = self.incidents.during(self.end.at, self.end.at);
        let mut stops = incidents.filter(|incident| {
            incident.kind == IncidentKind::Stopping
                && self.connection.may_be_owned_by(incident.node)
        });
        stops.any(|stop| {
            let mut outages = self.incidents.outages(self.end.at, self.published_by());
            outages.any(|outage| {
                outage.node != stop.node
                    && outage.start + MAX_ADOPTION_TIME >= self.end.at
                    && outage.end >= stop.end
            })
        })
    }

    /// A will may arrive late if the node that has published it has an outage before it can deliver it.
    /// `published_by` is the time of its first publication if that is known, and otherwise that of its first delivery.
    fn may_arrive_after_next_online_message(
        &self,
        published_by: Option<SimTime>,
        online_delivery: SimTime,
    ) -> bool {
        // A stopping node closes its connections only after it has published their wills and moved its store.
        let mut stops = self
            .incidents
            .outages_and_planned_stops(self.end.at.saturating_sub(GRACE_TIME), self.end.at);
        let is_closed_by_stop = self.end.how == Ending::Closed
            && stops
                .any(|it| it.kind == IncidentKind::Stopping && it.node == self.connection.owner);
        // If the client never got CONNACK, the end of its connection doesn't show when the will was published. The node
        // with the session may have ended the connection attempt long before the node that forwarded the CONNECT
        // refused the client, which is the recorded end.
        let published_at = published_by.filter(|_| !self.connection.is_accepted());
        let mut outages = self
            .incidents
            .outages_and_planned_stops(self.end.at, online_delivery);
        is_closed_by_stop
            || outages.any(|outage| {
                if self.connection.may_be_owned_by(outage.node) {
                    outage.kind == IncidentKind::Stopping
                        || self.end.may_have_published_by(outage.start)
                        || published_at.is_some_and(|at| at <= outage.start)
                } else {
                    self.session_node_had_outage_by(online_delivery)
                }
            })
    }

    /// Returns whether the node with the session had an outage by `time`, so that another node may publish the will.
    fn session_node_had_outage_by(&self, time: SimTime) -> bool {
        let mut outages = self.incidents.outages(self.connection.opened_at, time);
        outages.any(|outage| outage.node == self.connection.owner)
    }
}
