//! Replacing the plugin of a running connector, and stopping it.

use std::sync::atomic::Ordering;

use dunlin_bridge::MessageOutcome::{Done, Retry};
use dunlin_bridge::{CallError, Role};

use crate::fixture::Fixture;
use crate::local_broker::Received;
use crate::plugin::Call;

#[test]
fn the_old_instance_finishes_its_batch_including_retries() {
    let test = Fixture::opened(Role::Send);
    test.broker.publish(1, &["a"], false);
    let (_, reply) = test.expect_delivery((1, 1), &["a"]);
    test.replace_plugin(2);
    test.broker.publish(2, &["b"], false);
    test.expect_no_call();
    reply.fail(CallError::Returned);
    test.accept_delivery((1, 1), &["a"]);
    test.expect_close((1, 1));
    test.expect_open((2, 1)).ok(());
    test.accept_delivery((2, 1), &["b"]);
    test.expect_pubacks(&[1, 2]);
}

#[test]
fn the_new_instance_gets_a_batch_that_the_old_one_cannot_finish() {
    let test = Fixture::opened(Role::Send);
    test.broker.publish(1, &["a", "b"], false);
    let (first, reply) = test.expect_delivery((1, 1), &["a", "b"]);
    test.replace_plugin(2);
    reply.ok(vec![Done, Retry("no such table".into())]);
    while let Call::Deliver(_, reply) = test.next_call((1, 1)) {
        reply.fail(CallError::Returned);
    }
    test.expect_open((2, 1)).ok(());
    let last = test.accept_delivery((2, 1), &["a", "b"]);
    assert_eq!((last.id, last.settled), (first.id, vec![0]));
    test.expect_pubacks(&[1, 2]);
}

#[test]
fn memory_pressure_replaces_a_grown_instance_between_batches() {
    let test = Fixture::opened(Role::Send);
    test.broker
        .has_memory_pressure
        .store(true, Ordering::SeqCst);
    test.broker.publish(1, &["a"], false);
    test.accept_delivery((1, 1), &["a"]);
    test.broker.publish(2, &["grow"], false);
    let (_, reply) = test.expect_delivery((1, 1), &["grow"]);
    test.broker.publish(3, &["b"], false);
    reply.fail(CallError::Returned);
    test.accept_delivery((1, 1), &["grow"]);
    test.expect_close((1, 1));
    test.expect_open((1, 2)).ok(());
    test.accept_delivery((1, 2), &["b"]);
    test.expect_pubacks(&[1, 2, 3]);
}

#[test]
fn an_instance_that_is_still_opening_is_cancelled() {
    let test = Fixture::start(Role::Send);
    let _unanswered = test.expect_open((1, 1));
    test.replace_plugin(2);
    assert!(matches!(test.next_call((1, 1)), Call::Cancelled));
    test.expect_open((2, 1)).ok(());
}

#[test]
fn a_stopping_connector_finishes_its_batch_and_starts_no_other() {
    let mut test = Fixture::opened(Role::Send);
    test.broker.publish(1, &["a", "b", "c", "d", "e"], false);
    let (_, reply) = test.expect_delivery((1, 1), &["a", "b", "c", "d"]);
    test.stop();
    test.expect_no_call();
    reply.fail(CallError::Returned);
    test.accept_delivery((1, 1), &["a", "b", "c", "d"]);
    test.expect_pubacks(&[1, 2, 3, 4]);
    assert_eq!(test.next_packet(), Received::Disconnect);
    test.expect_close((1, 1));
    assert_eq!(test.join().outgoing.dropped, 0);
}

#[test]
fn delivered_messages_of_an_unfinished_batch_are_acknowledged_at_the_end() {
    let mut test = Fixture::opened(Role::Send);
    test.broker.publish(1, &["a", "b"], false);
    let (_, reply) = test.expect_delivery((1, 1), &["a", "b"]);
    reply.ok(vec![Retry("down".into()), Done]);
    let _unanswered = test.expect_delivery((1, 1), &["a", "b"]);
    test.stop();
    assert!(matches!(test.next_call((1, 1)), Call::Cancelled));
    test.expect_pubacks(&[2]);
    assert_eq!(test.next_packet(), Received::Disconnect);
    assert_eq!(test.join().outgoing.messages, 1);
}
