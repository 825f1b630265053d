//! Tests that the exceptions for the messages and wills of devices excuse nothing else.

use dunlin_codec::Qos;

use super::{Connection, ConnectionIndex, Content, DeviceLog, Ending};
use crate::incidents::{IncidentKind, Incidents};
use crate::session_stores::{Loss, Rollback};
use crate::time::SimTime;
use crate::violation::{ViolationKind, Violations};

fn at(second: u64) -> SimTime {
    SimTime::from_secs(second)
}

fn connect(log: &mut DeviceLog, now: SimTime) -> (ConnectionIndex, u64) {
    log.record_connection_attempt_and_will(Connection::new(0, false, 0, now), Qos::AtLeastOnce)
}

/// Connects a device, and delivers its "online" message to the first watcher.
fn go_online(log: &mut DeviceLog, now: SimTime) -> u64 {
    let (connection, _) = connect(log, now);
    log.accepted(connection, Some(0), now);
    let number = log.record_publish(connection, Content::Online, Qos::ExactlyOnce, now);
    log.acknowledged(number, now);
    assert!(log.received(0, number, now).is_ok());
    number
}

/// Returns the first violation for the first watcher.
fn violation(log: &DeviceLog, incidents: &Incidents) -> Option<ViolationKind> {
    let mut violations = Violations::default();
    log.check(1, incidents, &mut violations);
    violations.into_vec().first().map(|first| first.kind)
}

#[test]
fn the_will_of_a_refused_attempt_may_wait_on_the_node_that_has_published_it() {
    let late = Some(ViolationKind::AbandonedAttemptWill);
    for (down_at, back_at, expected) in [(8, 13, None), (6, 13, late), (8, 9, late)] {
        let mut incidents = Incidents::default();
        incidents.begin(1, IncidentKind::Outage, at(down_at));
        incidents.end_all(1, at(back_at));
        let mut log = DeviceLog::default();
        let (attempt, will) = connect(&mut log, at(1));
        assert!(log.received(1, will, at(7)).is_ok());
        log.ended(attempt, Ending::Closed, at(10), true);
        go_online(&mut log, at(11));
        assert!(log.received(0, will, at(13)).is_ok());
        assert_eq!(
            violation(&log, &incidents),
            expected,
            "{down_at}..{back_at}"
        );
    }
}

#[test]
fn a_will_may_repeat_if_its_node_stops_while_it_waits_for_a_failed_node() {
    let twice = Some(ViolationKind::WillTwice);
    for (down_at, back_at, expected) in [(29, 45, None), (29, 32, twice), (2, 45, twice)] {
        let mut incidents = Incidents::default();
        incidents.begin(1, IncidentKind::Outage, at(down_at));
        incidents.end_all(1, at(back_at));
        incidents.begin(0, IncidentKind::Stopping, at(30));
        incidents.end_all(0, at(38));
        incidents.begin(0, IncidentKind::Outage, at(38));
        let mut log = DeviceLog::default();
        let connection = Connection::new(0, false, 0, at(1));
        let (connection, will) =
            log.record_connection_attempt_and_will(connection, Qos::ExactlyOnce);
        log.accepted(connection, Some(0), at(1));
        log.ended(connection, Ending::Closed, at(31), true);
        log.will_published(will, 0, at(31));
        log.will_published(will, 2, at(50));
        assert!(log.received(0, will, at(50)).is_ok());
        assert!(log.received(0, will, at(51)).is_ok());
        assert_eq!(
            violation(&log, &incidents),
            expected,
            "{down_at}..{back_at}"
        );
    }
}

#[test]
fn an_adopted_will_may_repeat_only_if_the_node_that_has_published_it_fails() {
    let twice = Some(ViolationKind::WillTwice);
    for (failed_node, failed_at, deliveries, expected) in [
        // The device notices the end of its connection at 12 seconds.
        (1, 11, 2, None),
        (1, 13, 2, None),
        (1, 13, 3, twice),
        (1, 9, 2, twice),
        (1, 21, 2, twice),
        (2, 13, 2, twice),
        (3, 13, 2, twice),
    ] {
        let mut incidents = Incidents::default();
        incidents.begin(0, IncidentKind::Outage, at(8));
        incidents.begin(failed_node, IncidentKind::Fault, at(failed_at));
        incidents.begin(failed_node, IncidentKind::Outage, at(failed_at));
        let mut log = DeviceLog::default();
        let connection = Connection::new(0, false, 0, at(1));
        let (connection, will) =
            log.record_connection_attempt_and_will(connection, Qos::ExactlyOnce);
        log.accepted(connection, Some(0), at(1));
        log.will_published(will, 1, at(10));
        log.ended(connection, Ending::Closed, at(12), false);
        log.will_published(will, 2, at(20));
        for _ in 0..deliveries {
            assert!(log.received(0, will, at(30)).is_ok());
        }
        assert_eq!(
            violation(&log, &incidents),
            expected,
            "{failed_node} {failed_at} {deliveries}"
        );
    }
}

#[test]
fn an_acknowledged_message_may_repeat_if_it_was_on_its_way_to_an_outdated_replica() {
    let twice = Some(ViolationKind::MessageTwice);
    for (client, fault_at, expected) in [
        ("watcher-0", 10, None),
        ("watcher-0", 20, twice),
        ("watcher-1", 10, twice),
        ("device-0", 10, twice),
    ] {
        let mut log = DeviceLog::default();
        let number = go_online(&mut log, at(9));
        let mut incidents = Incidents::default();
        incidents.begin(1, IncidentKind::Fault, at(fault_at));
        let rollback = Rollback {
            loss: Loss::PacketIds,
            since: incidents.start_of_disruption_lasting_until(at(47)),
            clients: [client.into()].into(),
        };
        log.roll_back(&rollback, 2, &incidents);
        assert!(log.received(0, number, at(52)).is_ok());
        assert_eq!(violation(&log, &incidents), expected, "{client} {fault_at}");
    }
}
