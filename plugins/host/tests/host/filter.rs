//! Tests of filter plugins.

use dunlin_auth::{FilterOutcome, PublishFilter, PublishedMessage, Replacement};
use dunlin_codec::{Properties, Qos};
use dunlin_plugins::{FaultKind, OnFailure, Plugin};
use dunlin_topic::TopicName;

use crate::common::{Guest, TestHost, bob};

fn message(payload: &[u8]) -> PublishedMessage<'_> {
    PublishedMessage {
        topic: TopicName::new("a/b").expect("valid"),
        mounted_topic: "a/b",
        payload,
        qos: Qos::AtLeastOnce,
        retain: true,
        properties: Properties::EMPTY,
    }
}

/// Returns a plugin that passes messages without payload, drops those that start with `!`, and
/// sends all others to the topic `clean` without the first byte of the payload.
fn pass_drop_or_replace() -> Guest {
    let guest = Guest::filter(
        r#"(local.set $i (i32.load (i32.add (local.get $asked) (i32.const 56))))
           (i32.store8 (i32.const 64) (i32.const 0))
           (if (i32.load (i32.add (local.get $asked) (i32.const 60))) (then
             (if (i32.eq (i32.load8_u (local.get $i)) (i32.const 33))
               (then
                 (i32.store8 (i32.const 64) (i32.const 1))
                 (i32.store (i32.const 68) (i32.const 600))
                 (i32.store (i32.const 72) (i32.const 5)))
               (else
                 (i32.store8 (i32.const 64) (i32.const 2))
                 (i32.store8 (i32.const 68) (i32.const 1))
                 (i32.store (i32.const 72) (i32.const 605))
                 (i32.store (i32.const 76) (i32.const 5))
                 (i32.store8 (i32.const 80) (i32.const 1))
                 (i32.store (i32.const 84) (i32.add (local.get $i) (i32.const 1)))
                 (i32.store (i32.const 88)
                   (i32.sub (i32.load (i32.add (local.get $asked) (i32.const 60)))
                     (i32.const 1)))
                 (i32.store8 (i32.const 92) (i32.const 0))
                 (i32.store8 (i32.const 104) (i32.const 0))))))
           (i32.const 64)"#,
    );
    Guest {
        body: guest.body.clone() + r#"(data (i32.const 600) "no! !clean")"#,
        ..guest
    }
}

#[test]
fn verdicts_are_converted() {
    let test_host = TestHost::new();
    let filter = test_host.filter(&pass_drop_or_replace());
    assert_eq!(
        filter.on_publish(&bob(), &message(b"")),
        FilterOutcome::Pass
    );
    assert_eq!(
        filter.on_publish(&bob(), &message(b"!x")),
        FilterOutcome::Drop("no! !".into())
    );
    assert_eq!(
        filter.on_publish(&bob(), &message(b"xyz")),
        FilterOutcome::Replace(Replacement {
            topic: Some("clean".into()),
            payload: Some(b"yz".into()),
            ..Default::default()
        })
    );
}

#[test]
fn filters_see_only_messages_with_their_topics() {
    let test_host = TestHost::new();
    let filter =
        test_host.filter(&pass_drop_or_replace().with_manifest(r#","topics":["a/+","b/#"]"#));
    let concerns = |topic| filter.applies_to(TopicName::new(topic).expect("valid"));
    assert!(concerns("a/x") && concerns("b/x/y"));
    assert!(!concerns("a/x/y") && !concerns("c"));
}

#[test]
fn on_failure_determines_the_outcome_of_faults() {
    let test_host = TestHost::new();
    let faulty = Guest::filter("unreachable").component();
    for (on_failure, expected) in [
        (OnFailure::Auto, FilterOutcome::Unavailable),
        (OnFailure::Refuse, FilterOutcome::Unavailable),
        (OnFailure::Pass, FilterOutcome::Pass),
    ] {
        let mut settings = test_host.settings(&faulty);
        settings.on_failure = on_failure;
        let Ok(Plugin::Filter(filter)) = test_host.host.load("fixture", &settings) else {
            panic!("a filter");
        };
        // After five failed calls the circuit breaker opens, but the outcome must stay the same.
        for _ in 0..7 {
            assert_eq!(filter.on_publish(&bob(), &message(b"x")), expected);
        }
    }
}

#[test]
fn observed_messages_pass_after_any_failure_unless_the_operator_refuses_them() {
    let test_host = TestHost::new();
    let grow = "(loop $on (br_if $on (i32.ne (memory.grow (i32.const 1)) (i32.const -1))))";
    for failure in ["", "(loop $on (br $on))", grow] {
        for (observed, on_failure, expected) in [
            ("a/+", OnFailure::Auto, FilterOutcome::Pass),
            ("a/+", OnFailure::Pass, FilterOutcome::Pass),
            ("a/+", OnFailure::Refuse, FilterOutcome::Unavailable),
            ("a/c", OnFailure::Auto, FilterOutcome::Unavailable),
        ] {
            let manifest = format!(r#","topics":["a/+"],"observed_topics":["{observed}"]"#);
            let guest = Guest::filter(&format!("{failure} unreachable")).with_manifest(&manifest);
            let mut settings = test_host.settings(&guest.component());
            settings.on_failure = on_failure;
            let plugin = test_host.host.load("fixture", &settings).expect("it loads");
            let Plugin::Filter(filter) = &plugin else {
                panic!("a filter");
            };
            for bytes in [5 << 20, 10_000].into_iter().chain([1; 10]) {
                assert_eq!(
                    filter.on_publish(&bob(), &message(&vec![0; bytes])),
                    expected
                );
            }
            let has_skipped = !plugin.status().faults.contains(&(FaultKind::Paused, 0));
            assert_eq!(has_skipped, expected == FilterOutcome::Pass);
        }
    }
}
