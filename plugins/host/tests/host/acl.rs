//! Tests of well-behaved ACL plugins.

use std::time::Duration;

use dunlin_auth::{
    AccessRequest, Action, Authorizer, Coverage, Decision, RequestedSubscription, Validity,
};
use dunlin_codec::{Properties, Qos};
use dunlin_plugins::{BreakerState, PluginClass};
use dunlin_topic::TopicFilter;

use crate::common::{Guest, TestHost, acl_answer, as_acl, bob, publish};

#[test]
fn answers_are_converted() {
    let test_host = TestHost::new();
    for (effect, decision) in [
        (0, Decision::Allow),
        (1, Decision::Deny),
        (2, Decision::Next),
    ] {
        let acl = test_host.acl(&Guest::acl(&acl_answer(effect, 0, None)));
        let answer = acl.authorize(&bob(), &publish("a/b"));
        assert_eq!(
            (answer.decision, answer.validity),
            (decision, Validity::Once)
        );
    }
    let acl = test_host.acl(&Guest::acl(&acl_answer(0, 1_500, Some("a/#"))));
    let held = |topic| acl.authorize(&bob(), &publish(topic)).validity;
    let time = Duration::from_millis(1_500);
    assert_eq!(
        held("a/b"),
        Validity::For {
            duration: time,
            scope: Some("a/#".into())
        }
    );
    assert_eq!(
        held("b"),
        Validity::For {
            duration: time,
            scope: None
        }
    );
}

#[test]
fn subscriptions_are_authorized() {
    let test_host = TestHost::new();
    // This plugin denies subscribing. The 13th argument is the address of the access request, which
    // starts with the action (2 is subscribe).
    let acl = test_host.acl(&Guest::acl(&format!(
        "(i32.store8 (i32.const 200) (i32.load8_u (local.get 12)))
         {}
         (i32.store8 (i32.const 96) (i32.eq (i32.load8_u (i32.const 200)) (i32.const 2)))",
        acl_answer(0, 0, None)
    )));
    let filter = TopicFilter::new("a/#").expect("valid");
    let subscribing = RequestedSubscription {
        filter,
        share: None,
        qos: Qos::AtLeastOnce,
        properties: Properties::EMPTY,
    };
    assert_eq!(acl.subscribe(&bob(), &subscribing), Decision::Deny);
    assert_eq!(
        acl.authorize(&bob(), &publish("a")).decision,
        Decision::Allow
    );
    assert_eq!(acl.topic_filter_coverage(&bob(), filter), Coverage::Mixed);
}

#[test]
fn time_is_charged_and_status_is_reported() {
    let test_host = TestHost::new();
    let plugin = test_host.load(&Guest::acl(&acl_answer(0, 0, None)));
    let (acl, bob) = (as_acl(&plugin), bob());
    for _ in 0..10 {
        acl.authorize(&bob, &publish("a/b"));
    }
    assert!(bob.take_plugin_time() > Duration::ZERO);
    // The time that a plugin spends on a message is not charged to the client that receives the
    // message.
    let delivery = AccessRequest {
        action: Action::Receive,
        ..publish("a/b")
    };
    acl.authorize(&bob, &delivery);
    assert_eq!(bob.take_plugin_time(), Duration::ZERO);
    let status = plugin.status();
    assert_eq!(status.calls, 11);
    assert!(status.busy_time > Duration::ZERO);
    assert_eq!((status.instances, status.class), (1, PluginClass::Acl));
    assert_eq!(status.memory_bytes, 2 << 16);
    assert_eq!(status.breaker_state, BreakerState::Closed);
    assert_eq!(status.version, "0.1.0");
    assert!(status.was_compiled);
    assert!(status.faults.iter().all(|(_, count)| *count == 0));
    assert_eq!(
        (plugin.name(), plugin.manifest().name.as_str()),
        ("fixture", "fixture")
    );
}

#[test]
fn invalidation_increments_the_epoch() {
    let test_host = TestHost::new();
    let guest = Guest::acl(&format!(
        "(call $invalidate) {}",
        acl_answer(0, 1_000, None)
    ))
    .with_imports(r#"(import "dunlin:plugin/broker@0.1.0" "invalidate" (func $invalidate))"#)
    .with_manifest(r#","grants":["broker"]"#);
    let mut settings = test_host.settings(&guest.component());
    settings.grants.broker = true;
    let plugin = test_host.host.load("fixture", &settings).expect("it loads");
    let acl = as_acl(&plugin);
    let before = acl.decision_cache_epoch();
    acl.authorize(&bob(), &publish("a"));
    assert_eq!(acl.decision_cache_epoch(), before + 1);
}
