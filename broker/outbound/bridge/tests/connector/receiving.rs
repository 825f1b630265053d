//! Messages from the remote system.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use dunlin_bridge::{CallError, PolledMessage, Qos, Role, TransitMessage};

use crate::fixture::Fixture;

const NOT_AUTHORIZED: u8 = 0x87;
const QUOTA_EXCEEDED: u8 = 0x97;

fn polled(messages: &[(&str, &str)]) -> Vec<PolledMessage> {
    let convert = |(topic, payload): &(&str, &str)| {
        let mut message = TransitMessage::new((*topic).into(), payload.as_bytes().into());
        message.qos = Qos::AtLeastOnce;
        PolledMessage {
            message,
            error: (*payload == "invalid").then(|| "invalid property".into()),
        }
    };
    messages.iter().map(convert).collect()
}

#[test]
fn messages_are_committed_after_the_local_broker_has_stored_all() {
    let test = Fixture::opened(Role::Receive);
    let messages = [("in/1", "a"), ("in/2", "b")];
    test.expect_poll((1, 1)).ok(polled(&messages));
    let [first, second] = messages.map(|it| test.expect_publish(it));
    test.broker.acknowledge(first, 0);
    test.expect_no_call();
    test.broker.acknowledge(second, 0);
    test.expect_commit((1, 1)).fail(CallError::Returned);
    test.expect_commit((1, 1)).ok(());
    test.expect_poll((1, 1)).fail(CallError::Returned);
    let _unanswered = test.expect_poll((1, 1));
    test.wait_for_status(|it| it.incoming.messages == 2 && !it.connected);
}

#[test]
fn messages_that_can_never_be_published_become_dead_letters() {
    let test = Fixture::opened(Role::Receive);
    for message in [
        ("other", "not an incoming topic"),
        ("in/#", "wildcard"),
        ("in/1", "huge"),
        ("in/1", "invalid"),
        ("in/1", "denied"),
    ] {
        test.expect_poll((1, 1)).ok(polled(&[message]));
        if message.1 == "denied" {
            let id = test.expect_publish(message);
            test.broker.acknowledge(id, NOT_AUTHORIZED);
        }
        test.accept_dead_letter(message.1);
        test.expect_commit((1, 1)).ok(());
    }
    test.wait_for_status(|it| (it.incoming.messages, it.incoming.dead_letters) == (0, 5));
}

#[test]
fn refused_messages_are_published_again_in_order() {
    let test = Fixture::opened(Role::Receive);
    let messages = [("in/1", "a"), ("in/1", "b")];
    test.expect_poll((1, 1)).ok(polled(&messages));
    for id in messages.map(|it| test.expect_publish(it)) {
        test.broker.acknowledge(id, QUOTA_EXCEEDED);
    }
    let again = test.expect_publish(messages[0]);
    test.broker.acknowledge(again, QUOTA_EXCEEDED);
    test.wait_for_status(|it| !it.connected);
    for message in messages {
        let id = test.expect_publish(message);
        test.broker.acknowledge(id, 0);
    }
    test.expect_commit((1, 1)).ok(());
    test.wait_for_status(|it| it.connected && it.incoming.dropped == 0);
}

#[test]
fn a_new_instance_polls_before_it_commits() {
    let test = Fixture::opened(Role::Receive);
    test.expect_poll((1, 1)).ok(polled(&[("in/1", "a")]));
    test.broker
        .acknowledge(test.expect_publish(("in/1", "a")), 0);
    test.expect_commit((1, 1)).fail(CallError::Trapped);
    test.expect_open((1, 2)).ok(());
    test.expect_poll((1, 2)).ok(Vec::new());
}

#[test]
fn empty_polls_are_not_repeated_at_once() {
    let start = Instant::now();
    let test = Fixture::opened(Role::Receive);
    for _ in 0..5 {
        test.expect_poll((1, 1)).ok(Vec::new());
    }
    assert!(start.elapsed() >= Duration::from_millis(350));
}

#[test]
fn a_node_without_a_lease_polls_nothing() {
    let test = Fixture::opened(Role::Receive);
    let reply = test.expect_poll((1, 1));
    test.broker.has_lease.store(false, Ordering::SeqCst);
    reply.ok(Vec::new());
    test.expect_no_call();
    test.broker.has_lease.store(true, Ordering::SeqCst);
    test.expect_poll((1, 1)).ok(Vec::new());
}

#[test]
fn polled_messages_are_committed_before_a_replacement_or_stop() {
    let mut test = Fixture::opened(Role::Receive);
    for version in [1, 2] {
        let reply = test.expect_poll((version, 1));
        match version {
            1 => test.replace_plugin(2),
            _ => test.stop(),
        }
        test.expect_no_call();
        reply.ok(polled(&[("in/1", "a")]));
        test.broker
            .acknowledge(test.expect_publish(("in/1", "a")), 0);
        test.expect_commit((version, 1)).ok(());
        test.expect_close((version, 1));
        if version == 1 {
            test.expect_open((2, 1)).ok(());
        }
    }
    assert_eq!(test.join().incoming.messages, 2);
}
