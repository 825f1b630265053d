//! Tests that the exceptions of the guarantees excuse nothing else.

use dunlin_codec::Qos;

use super::{Checker, Retain, SHARED_FILTER, SHARED_TOPIC, SessionIndex};
use crate::incidents::{IncidentKind, Incidents};
use crate::session_stores::{Loss, Rollback};
use crate::time::SimTime;

const NOW: SimTime = SimTime::from_secs(10);
const PUBLISHER: SessionIndex = 0;
const SUBSCRIBER: SessionIndex = 1;

fn subscribed_to(filter: &'static str) -> Checker {
    let mut checker = Checker::default();
    checker.connected("publisher", true);
    checker.connected("subscriber", true);
    checker.subscribing(SUBSCRIBER, filter, Qos::ExactlyOnce);
    checker.subscribed(SUBSCRIBER, filter, SimTime::ZERO);
    checker
}

fn publish(checker: &mut Checker) -> u64 {
    checker.record_publish(PUBLISHER, "a", Qos::ExactlyOnce, Retain::No, NOW)
}

fn may_receive(checker: &mut Checker, number: u64) -> bool {
    let result = checker.received(SUBSCRIBER, number, Qos::ExactlyOnce, false, NOW);
    result.is_ok()
}

#[test]
fn an_outdated_replica_excuses_only_its_own_clients() {
    for (loss, client, may_lose, may_repeat) in [
        (Loss::Changes, "publisher", true, true),
        (Loss::Changes, "subscriber", true, true),
        (Loss::Changes, "other", false, false),
        (Loss::PacketIds, "subscriber", false, true),
        (Loss::PacketIds, "other", false, false),
    ] {
        let mut checker = subscribed_to("a");
        let number = publish(&mut checker);
        checker.acknowledged(number, NOW);
        checker.roll_back(&Rollback {
            loss,
            since: NOW,
            clients: [client.into()].into(),
        });
        assert_eq!(checker.check(false).is_ok(), may_lose, "{loss:?} {client}");
        assert!(may_receive(&mut checker, number));
        assert_eq!(
            may_receive(&mut checker, number),
            may_repeat,
            "{loss:?} {client}"
        );
    }
}

#[test]
fn a_retained_message_is_only_lost_with_its_store_and_all_other_nodes() {
    for (loss, client, alone_since, may_lose) in [
        (Loss::Changes, "publisher", Some(NOW), true),
        (Loss::Changes, "publisher", Some(NOW * 2), false),
        (Loss::Changes, "publisher", None, false),
        (Loss::Changes, "other", Some(NOW), false),
        (Loss::PacketIds, "publisher", Some(NOW), false),
    ] {
        let mut checker = Checker::default();
        checker.connected("publisher", true);
        let [oldest, older, newest] = [SimTime::ZERO, NOW / 2, NOW].map(|at| {
            let number = checker.record_publish(PUBLISHER, "a", Qos::AtLeastOnce, Retain::Set, at);
            checker.acknowledged(number, at);
            number
        });
        checker.roll_back(&Rollback {
            loss,
            since: SimTime::ZERO,
            clients: [client.into()].into(),
        });
        if let Some(since) = alone_since {
            let numbers = checker.rolled_back_since(since);
            checker.record_retained_copies_lost(&numbers, NOW);
        }
        let may_retain = |value| checker.check_retained("a", value).is_ok();
        assert!(may_retain(Some(newest)));
        assert_eq!(
            may_retain(Some(older)),
            may_lose,
            "{loss:?} {client} {alone_since:?}"
        );
        assert!(!may_retain(Some(oldest)));
        assert!(!may_retain(None));
    }
}

#[test]
fn a_retained_message_that_is_acknowledged_after_the_loss_of_its_store_must_stay() {
    for (acknowledged_at, may_lose) in [(NOW, true), (NOW * 2, false)] {
        let mut checker = Checker::default();
        checker.connected("publisher", true);
        let number = checker.record_publish(PUBLISHER, "a", Qos::AtLeastOnce, Retain::Set, NOW);
        checker.roll_back(&Rollback {
            loss: Loss::Changes,
            since: SimTime::ZERO,
            clients: ["publisher".into()].into(),
        });
        let numbers = checker.rolled_back_since(SimTime::ZERO);
        checker.acknowledged(number, acknowledged_at);
        checker.record_retained_copies_lost(&numbers, NOW);
        assert_eq!(checker.check_retained("a", None).is_ok(), may_lose);
    }
}

#[test]
fn only_the_backlog_of_a_fault_extends_the_time_for_a_delivery() {
    for (repaired_at, expected) in [(NOW, 19), (SimTime::ZERO, 16)] {
        let mut checker = subscribed_to("a");
        checker.finish_delivery_check(SimTime::ZERO, NOW / 2);
        let older = publish(&mut checker);
        checker.finish_delivery_check(repaired_at, NOW);
        let missing = checker.record_publish(PUBLISHER, "a", Qos::AtLeastOnce, Retain::No, NOW);
        checker.acknowledged(missing, NOW);
        let reported_at = (11..30).find(|second| {
            let now = SimTime::from_secs(*second);
            if *second == 13 {
                let received = checker.received(SUBSCRIBER, older, Qos::ExactlyOnce, false, now);
                assert!(received.is_ok());
            }
            let result = checker.check_delivery(SUBSCRIBER, repaired_at, now);
            checker.finish_delivery_check(repaired_at, now);
            result.is_err()
        });
        assert_eq!(reported_at, Some(expected));
    }
}

#[test]
fn a_full_disk_excuses_only_the_order_of_messages_that_are_sent_again() {
    for (client, is_interrupted, is_excused) in [
        ("publisher", true, true),
        ("publisher", false, false),
        ("subscriber", true, false),
    ] {
        let mut checker = subscribed_to("a");
        let older = publish(&mut checker);
        checker.disk_full(&[client.into()].into());
        let newer = publish(&mut checker);
        if is_interrupted {
            checker.record_connection_lost(PUBLISHER);
        }
        assert!(may_receive(&mut checker, newer));
        assert_eq!(may_receive(&mut checker, older), is_excused);
    }
}

#[test]
fn a_leaving_member_excuses_only_qos_2_and_the_failure_of_its_node() {
    for (qos, left_at, failed_node, is_excused) in [
        (Qos::AtLeastOnce, NOW, 0, true),
        (Qos::AtLeastOnce, NOW, 1, false),
        (Qos::ExactlyOnce, NOW, 1, true),
        (Qos::ExactlyOnce, SimTime::ZERO, 1, false),
        (Qos::ExactlyOnce, 2 * NOW, 1, false),
    ] {
        let mut checker = subscribed_to(SHARED_FILTER);
        let member = checker.connected("member", false);
        checker.subscribing(member, SHARED_FILTER, qos);
        let number = checker.record_publish(PUBLISHER, SHARED_TOPIC, qos, Retain::No, NOW);
        checker.acknowledged(number, NOW);
        checker.closed(member, 0, left_at);
        let mut incidents = Incidents::default();
        incidents.begin(failed_node, IncidentKind::Outage, NOW);
        incidents.end_all(failed_node, NOW);
        assert_eq!(checker.check_shared(&incidents, false).is_ok(), is_excused);
    }
}

/// Returns a checker with a member that stays, and the index of a second member with a clean session.
fn with_clean_member(qos: Qos) -> (Checker, SessionIndex) {
    let mut checker = subscribed_to(SHARED_FILTER);
    let member = checker.connected("member", false);
    checker.subscribing(member, SHARED_FILTER, qos);
    (checker, member)
}

fn publish_shared(checker: &mut Checker) {
    let number = checker.record_publish(PUBLISHER, SHARED_TOPIC, Qos::ExactlyOnce, Retain::No, NOW);
    checker.acknowledged(number, NOW);
}

#[test]
fn only_a_repeated_qos_2_message_keeps_the_member_of_its_first_attempt() {
    for (qos, is_excused) in [(Qos::ExactlyOnce, true), (Qos::AtLeastOnce, false)] {
        let (mut checker, member) = with_clean_member(Qos::AtLeastOnce);
        let number = checker.record_publish(PUBLISHER, SHARED_TOPIC, qos, Retain::No, NOW);
        checker.record_connection_lost(PUBLISHER);
        checker.closed(member, 0, NOW);
        checker.acknowledged(number, 2 * NOW);
        let mut incidents = Incidents::default();
        incidents.begin(0, IncidentKind::Outage, NOW);
        incidents.end_all(0, NOW);
        assert_eq!(checker.check_shared(&incidents, false).is_ok(), is_excused);
    }
}

#[test]
fn only_a_qos_1_delivery_just_before_an_outage_may_reach_a_second_member() {
    for (qos, outage_at, is_excused) in [
        (Qos::AtLeastOnce, NOW, true),
        (Qos::AtLeastOnce, NOW / 2, false),
        (Qos::AtLeastOnce, 2 * NOW, false),
        (Qos::ExactlyOnce, NOW, false),
    ] {
        let (mut checker, member) = with_clean_member(qos);
        publish_shared(&mut checker);
        assert!(checker.received(member, 0, qos, false, NOW).is_ok());
        assert!(may_receive(&mut checker, 0));
        let mut incidents = Incidents::default();
        incidents.begin(0, IncidentKind::Outage, outage_at);
        assert_eq!(checker.check_shared(&incidents, true).is_ok(), is_excused);
    }
}

#[test]
fn only_an_outage_of_the_nodes_of_a_relayed_member_excuses_a_second_member() {
    let second = SimTime::from_secs(1);
    for (failed_node, from, until, is_excused) in [
        (1, NOW + second, 2 * NOW, true),
        (2, NOW + second, 2 * NOW, true),
        (2, NOW - second, 2 * NOW, true),
        (2, NOW - second, NOW, false),
        (0, NOW + second, 2 * NOW, false),
        (0, NOW - second, 2 * NOW, false),
    ] {
        let mut checker = subscribed_to(SHARED_FILTER);
        let member = checker.connected("member", true);
        checker.subscribing(member, SHARED_FILTER, Qos::AtLeastOnce);
        publish_shared(&mut checker);
        checker.record_nodes(member, 1, 2);
        let received = checker.received(member, 0, Qos::AtLeastOnce, false, NOW);
        assert!(received.is_ok());
        // Nodes that serve the member later have no part in this delivery.
        checker.record_nodes(member, 0, 0);
        assert!(may_receive(&mut checker, 0));
        let mut incidents = Incidents::default();
        incidents.begin(failed_node, IncidentKind::Outage, from);
        incidents.end_all(failed_node, until);
        let result = checker.check_shared(&incidents, true);
        assert_eq!(
            result.is_ok(),
            is_excused,
            "{failed_node} {from:?} {until:?}"
        );
    }
}

#[test]
fn a_removed_member_excuses_no_later_message() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        for is_removed_before in [false, true] {
            let (mut checker, member) = with_clean_member(qos);
            checker.closed(member, 0, NOW);
            checker.note_removed_members(|_| is_removed_before);
            publish_shared(&mut checker);
            checker.note_removed_members(|_| true);
            let mut incidents = Incidents::default();
            incidents.begin(0, IncidentKind::Outage, NOW);
            incidents.end_all(0, NOW);
            let result = checker.check_shared(&incidents, false);
            assert_eq!(result.is_err(), is_removed_before, "{qos:?}");
        }
    }
}

#[test]
fn a_former_membership_excuses_nothing() {
    for (left_at, rejoined_with, is_excused) in [
        (NOW, None, true),
        (SimTime::ZERO, None, false),
        (SimTime::ZERO, Some(Qos::AtLeastOnce), false),
        (SimTime::ZERO, Some(Qos::ExactlyOnce), true),
    ] {
        let (mut checker, member) = with_clean_member(Qos::ExactlyOnce);
        checker.unsubscribing(member, SHARED_FILTER, left_at);
        if let Some(qos) = rejoined_with {
            checker.subscribing(member, SHARED_FILTER, qos);
        }
        publish_shared(&mut checker);
        checker.closed(member, 0, NOW);
        let result = checker.check_shared(&Incidents::default(), false);
        assert_eq!(result.is_ok(), is_excused, "{left_at:?} {rejoined_with:?}");
    }
}

#[test]
fn an_outage_that_a_member_survived_excuses_nothing() {
    for (outage_at, is_excused) in [(NOW / 2, false), (NOW, true)] {
        let (mut checker, member) = with_clean_member(Qos::AtLeastOnce);
        publish_shared(&mut checker);
        checker.closed(member, 0, NOW);
        let mut incidents = Incidents::default();
        incidents.begin(1, IncidentKind::Fault, SimTime::ZERO);
        incidents.end_all(1, NOW);
        incidents.begin(0, IncidentKind::Outage, outage_at);
        incidents.end_all(0, outage_at);
        assert_eq!(checker.check_shared(&incidents, false).is_ok(), is_excused);
    }
}
