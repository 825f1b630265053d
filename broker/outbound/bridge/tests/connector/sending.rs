//! Delivery of batches to the remote system.

use std::sync::atomic::Ordering;

use dunlin_bridge::MessageOutcome::{Done, Rejected, Retry};
use dunlin_bridge::{CallError, Role};

use crate::fixture::Fixture;
use crate::plugin::{Call, MAX_BYTES};

#[test]
fn the_instance_is_opened_without_messages_until_it_succeeds() {
    let test = Fixture::start(Role::Send);
    test.expect_open((1, 1)).fail(CallError::Returned);
    test.wait_for_status(|it| it.last_error.as_deref() == Some("fake: failure") && !it.connected);
    test.expect_open((1, 1)).fail(CallError::Trapped);
    test.expect_open((1, 2)).ok(());
    test.wait_for_status(|it| it.connected);
}

#[test]
fn a_retry_repeats_the_identical_batch_before_later_messages() {
    let test = Fixture::opened(Role::Send);
    let batch = ["a", "b", "c"];
    test.broker.publish(1, &batch, false);
    let (first, reply) = test.expect_delivery((1, 1), &batch);
    test.broker.publish(4, &["d"], false);
    reply.ok(vec![Done, Retry("busy".into()), Rejected("bad".into())]);
    let (second, reply) = test.expect_delivery((1, 1), &batch);
    test.wait_for_status(|it| it.last_error.as_deref() == Some("fake: busy") && !it.connected);
    reply.fail(CallError::Returned);
    let (third, reply) = test.expect_delivery((1, 1), &batch);
    assert_eq!([second.id, third.id], [first.id; 2]);
    assert_eq!([first.number, second.number, third.number], [0, 1, 2]);
    assert_eq!([first.settled, third.settled], [vec![], vec![0, 2]]);
    // The outcomes of settled messages are ignored.
    reply.ok(vec![Retry(String::new()), Done, Done]);
    let dead_letter = test.expect_publish(("dead", "c"));
    test.expect_pubacks(&[1, 2]);
    test.expect_no_call();
    test.broker.acknowledge(dead_letter, 0);
    test.expect_pubacks(&[3]);
    assert_ne!(test.accept_delivery((1, 1), &["d"]).id, first.id);
    test.wait_for_status(|it| (it.outgoing.messages, it.outgoing.dead_letters) == (3, 1));
}

#[test]
fn the_next_batch_waits_until_the_acknowledgements_are_committed() {
    let test = Fixture::opened(Role::Send);
    test.broker.publish(1, &["a", "b", "c", "d", "e"], false);
    let (_, reply) = test.expect_delivery((1, 1), &["a", "b", "c", "d"]);
    test.broker.commits.send_replace(false);
    reply.ok(vec![Done; 4]);
    test.expect_pubacks(&[1, 2, 3, 4]);
    test.expect_no_call();
    test.broker.commits.send_replace(true);
    test.accept_delivery((1, 1), &["e"]);
}

#[test]
fn a_node_without_a_lease_delivers_nothing() {
    let test = Fixture::opened(Role::Send);
    test.broker.publish(1, &["a"], false);
    let (_, reply) = test.expect_delivery((1, 1), &["a"]);
    test.broker.has_lease.store(false, Ordering::SeqCst);
    reply.fail(CallError::Returned);
    test.expect_no_call();
    test.broker.has_lease.store(true, Ordering::SeqCst);
    test.accept_delivery((1, 1), &["a"]);
}

#[test]
fn a_lost_local_connection_pauses_deliveries_and_causes_no_duplicates() {
    let test = Fixture::opened(Role::Send);
    let all = ["a", "b", "c", "d", "e"];
    test.broker.publish(1, &all, false);
    let (_, reply) = test.expect_delivery((1, 1), &all[..4]);
    test.broker.has_lease.store(false, Ordering::SeqCst);
    test.broker.close_connection();
    test.wait_for_status(|it| !it.local_connected);
    reply.ok(vec![Done; 4]);
    test.expect_no_call();
    test.broker.has_lease.store(true, Ordering::SeqCst);
    test.wait_for_status(|it| it.local_connected);
    test.broker.publish(1, &all, true);
    test.accept_delivery((1, 1), &["e"]);
    test.expect_pubacks(&[1, 2, 3, 4, 5]);
}

#[test]
fn a_new_instance_gets_the_batch_of_a_failed_one() {
    let test = Fixture::opened(Role::Send);
    test.broker.publish(1, &["a", "b"], false);
    let (first, mut reply) = test.expect_delivery((1, 1), &["a", "b"]);
    // Exceeded deadlines never split a batch, because they also occur in outages.
    for instance in 2..20 {
        reply.fail(match instance {
            2 => CallError::Trapped,
            _ => CallError::Aborted,
        });
        test.expect_open((1, instance)).ok(());
        let (again, next) = test.expect_delivery((1, instance), &["a", "b"]);
        assert_eq!((again.id, again.number), (first.id, instance - 1));
        reply = next;
    }
    reply.ok(vec![Done; 2]);
    test.expect_pubacks(&[1, 2]);
}

/// Plays a plugin that traps on the payload `bad` until it gets `end`. Returns the delivered payloads, and the number of
/// traps on `bad` alone.
fn trap_on_bad(test: &Fixture) -> (Vec<String>, u32) {
    let (mut delivered, mut instance, mut alone) = (Vec::new(), 1, 0);
    while delivered.last().is_none_or(|last| last != "end") {
        match test.next_call((1, instance)) {
            Call::Open(_, reply) => reply.ok(()),
            Call::Deliver(attempt, reply) if attempt.payloads.contains(&"bad".into()) => {
                instance += 1;
                alone += u32::from(attempt.payloads.len() == 1);
                reply.fail(CallError::Trapped);
            }
            Call::Deliver(attempt, reply) => {
                reply.ok(vec![Done; attempt.payloads.len()]);
                delivered.extend(attempt.payloads);
            }
            other => panic!("{other:?}"),
        }
    }
    (delivered, alone)
}

#[test]
fn a_message_on_which_instances_trap_becomes_a_dead_letter() {
    // Without evidence that other messages pass, it gets more attempts.
    for (batch, traps) in [(["a", "b", "bad", "end"], 2), (["bad", "a", "b", "end"], 8)] {
        let test = Fixture::opened(Role::Send);
        test.broker.publish(1, &batch, false);
        let (delivered, alone) = trap_on_bad(&test);
        assert_eq!(delivered, ["a", "b", "end"]);
        assert_eq!(alone, traps);
        test.accept_dead_letter("bad");
        test.expect_pubacks(&[1, 2, 3, 4]);
    }
}

#[test]
fn deliveries_fit_into_the_instance() {
    let test = Fixture::opened(Role::Send);
    let (large, too_large) = ("x".repeat(MAX_BYTES), "x".repeat(MAX_BYTES + 1));
    test.broker
        .publish(1, &[&too_large, "a", "b", &large], false);
    test.accept_dead_letter(&too_large);
    test.accept_delivery((1, 1), &["a", "b"]);
    test.accept_delivery((1, 1), &[&large]);
    test.expect_pubacks(&[1, 2, 3, 4]);
}
