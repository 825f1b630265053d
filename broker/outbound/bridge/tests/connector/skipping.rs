//! Operators skip messages that block a connector.

use dunlin_bridge::MessageOutcome::Done;
use dunlin_bridge::{
    BlockingMessage, CallError, PolledMessage, Qos, Role, SkipOutcome, TransitMessage,
};

use crate::fixture::Fixture;
use crate::local_broker::Received;
use crate::plugin::{Call, Reply};

type Outcomes = Reply<Vec<dunlin_bridge::MessageOutcome>>;

/// Starts a connector whose first attempt for a batch has failed, and returns the reply to the second one.
fn blocked(batch: &[&str]) -> (Fixture, Outcomes) {
    let test = Fixture::opened(Role::Send);
    test.broker.publish(1, batch, false);
    test.expect_delivery((1, 1), batch)
        .1
        .fail(CallError::Returned);
    let (_, reply) = test.expect_delivery((1, 1), batch);
    let is_named = |it: &BlockingMessage| it.topic == "t" && it.messages == batch.len();
    test.wait_for_status(|it| it.blocking.as_ref().is_some_and(is_named));
    (test, reply)
}

/// Plays a plugin that fails on each batch with a payload that starts with `bad`, until it gets the batch `last`. Returns
/// the delivered payloads and the reply to `last`.
fn play(test: &Fixture, last: &[&str]) -> (Vec<String>, Outcomes) {
    let (mut delivered, mut failed) = (Vec::new(), None);
    loop {
        match test.next_call_of_any() {
            (_, Call::Open(_, reply)) => reply.ok(()),
            (instance, Call::Deliver(attempt, reply)) => {
                if let Some((earlier, id)) = failed.take() {
                    assert!(
                        earlier != instance || id == attempt.id,
                        "a retry is identical"
                    );
                }
                if attempt.payloads == last {
                    return (delivered, reply);
                }
                if attempt.payloads.iter().any(|it| it.starts_with("bad")) {
                    failed = Some((instance, attempt.id));
                    reply.fail(CallError::Returned);
                } else {
                    reply.ok(vec![Done; attempt.payloads.len()]);
                    delivered.extend(attempt.payloads);
                }
            }
            _ => {}
        }
    }
}

#[test]
fn each_request_skips_only_one_message_that_fails_alone() {
    let (test, reply) = blocked(&["a", "bad1", "bad2", "b"]);
    let outcomes = [test.request_skip(), test.request_skip()];
    reply.fail(CallError::Returned);
    let (delivered, reply) = play(&test, &["bad2", "b"]);
    assert_eq!(delivered, ["a"]);
    for outcome in outcomes {
        assert!(matches!(outcome(), SkipOutcome::Skipped(it) if it.reason == "failure"));
    }
    // The first message is gone for good, although its batch is still blocked.
    let dead_letter = test.expect_publish(("dead", "bad1"));
    test.broker.acknowledge(dead_letter, 0);
    test.expect_pubacks(&[1, 2]);
    reply.fail(CallError::Returned);
    let (_, reply) = play(&test, &["bad2", "b"]);
    test.wait_for_status(|it| it.outgoing.skipped == 1 && it.blocking.is_some());
    let outcome = test.request_skip();
    reply.fail(CallError::Returned);
    play(&test, &["b"]).1.ok(vec![Done]);
    assert!(matches!(outcome(), SkipOutcome::Skipped(_)));
    test.wait_for_status(|it| {
        let counts = (it.outgoing.messages, it.outgoing.skipped);
        counts == (2, 2) && it.connected && it.blocking.is_none()
    });
}

#[test]
fn nothing_is_skipped_during_an_outage() {
    let (test, mut reply) = blocked(&["a"]);
    let outcome = test.request_skip();
    loop {
        reply.fail(CallError::Returned);
        match test.next_call((1, 1)) {
            Call::Deliver(_, next) => reply = next,
            _ => break,
        }
    }
    test.expect_open((1, 2)).fail(CallError::Returned);
    assert_eq!(outcome(), SkipOutcome::Unreachable("failure".into()));
    test.expect_open((1, 2)).ok(());
    test.expect_delivery((1, 2), &["a"])
        .1
        .fail(CallError::Returned);
    test.accept_delivery((1, 2), &["a"]);
    test.expect_pubacks(&[1]);
}

#[test]
fn nothing_is_skipped_after_a_recovery() {
    let (test, reply) = blocked(&["a"]);
    let outcome = test.request_skip();
    reply.ok(vec![Done]);
    assert_eq!(outcome(), SkipOutcome::NotBlocked);
    test.expect_pubacks(&[1]);
    assert_eq!(test.request_skip()(), SkipOutcome::NotBlocked);
}

#[test]
fn a_received_message_that_the_local_broker_keeps_refusing_can_be_skipped() {
    const IMPLEMENTATION_SPECIFIC_ERROR: u8 = 0x83;
    let test = Fixture::opened(Role::Receive);
    let mut message = TransitMessage::new("in/1".into(), b"bad".into());
    message.qos = Qos::AtLeastOnce;
    let error = None;
    test.expect_poll((1, 1))
        .ok(vec![PolledMessage { message, error }]);
    let id = test.expect_publish(("in/1", "bad"));
    test.broker.acknowledge(id, IMPLEMENTATION_SPECIFIC_ERROR);
    test.wait_for_status(|it| it.blocking.is_some());
    let outcome = test.request_skip();
    loop {
        let Received::Publish { id, topic, .. } = test.next_packet() else {
            panic!("a message");
        };
        if topic == "dead" {
            test.broker.acknowledge(id, 0);
            break;
        }
        test.broker.acknowledge(id, IMPLEMENTATION_SPECIFIC_ERROR);
    }
    assert!(matches!(outcome(), SkipOutcome::Skipped(it) if it.topic == "in/1"));
    test.expect_commit((1, 1)).ok(());
}
