//! Tests of misbehaving plugins. Each fault must be counted and must not affect other plugins.

use std::time::{Duration, Instant};

use dunlin_auth::{
    Authorizer, Decision, FilterOutcome, Principal, PublishFilter, PublishedMessage,
    RequestedSubscription,
};
use dunlin_codec::{Properties, PropertiesBuf, Property, Qos};
use dunlin_plugins::{BreakerState, FaultKind, LimitSettings, OnFailure, Plugin};
use dunlin_topic::{TopicFilter, TopicName};

use crate::common::{Guest, TestHost, acl_answer, as_acl, bob, fault_count, publish};

/// Checks that a plugin call fails with this kind of fault, and that another plugin works
/// afterwards.
fn assert_fault(test_host: &TestHost, plugin: &Plugin, kind: FaultKind) {
    let started = Instant::now();
    let before = fault_count(plugin, kind);
    let answer = as_acl(plugin).authorize(&bob(), &publish("a/b"));
    assert_eq!(answer.decision, Decision::Unavailable);
    assert_eq!(fault_count(plugin, kind), before + 1);
    // Most plugin calls need 3 ms. The rest is a margin for busy machines.
    assert!(started.elapsed() < Duration::from_secs(1));
    assert_eq!(plugin.status().instances, 0, "it is dropped");
    assert_eq!(plugin.status().memory_bytes, 0);

    let honest = test_host.acl(&Guest::acl(&acl_answer(0, 0, None)));
    let answer = honest.authorize(&bob(), &publish("a/b"));
    assert_eq!(answer.decision, Decision::Allow);
}

/// Returns one of several clients. Only faults for different clients open the shared breaker.
fn client(number: u64) -> Principal {
    Principal::new(format!("client-{number}"), None)
}

fn assert_faulty(guest: &Guest, kind: FaultKind) {
    let test_host = TestHost::new();
    let plugin = test_host.load(guest);
    for _ in 0..3 {
        assert_fault(&test_host, &plugin, kind);
    }
}

#[test]
fn endless_loop() {
    assert_faulty(
        &Guest::acl("(loop $on (br $on)) unreachable"),
        FaultKind::Deadline,
    );
}

#[test]
fn the_first_call_to_a_large_instance_gets_extra_time() {
    let test_host = TestHost::new();
    let guest = Guest::acl("(loop $on (br $on)) unreachable").with_configure(
        "(drop (memory.grow (i32.const 200))) (i32.store8 (i32.const 32) (i32.const 0)) (i32.const 32)",
    );
    let plugin = test_host.load(&guest);
    assert_fault(&test_host, &plugin, FaultKind::Deadline);
    assert!(plugin.status().busy_time >= Duration::from_millis(12));
}

#[test]
fn endless_recursion() {
    let guest = Guest::acl("(call $deeper (i32.const 0))");
    let body = "(func $deeper (param i32) (result i32)
                  (i32.add (call $deeper (local.get 0)) (i32.const 1)))";
    let guest = Guest {
        body: guest.body.clone() + body,
        ..guest
    };
    assert_faulty(&guest, FaultKind::Trap);
}

#[test]
fn traps() {
    assert_faulty(&Guest::acl("unreachable"), FaultKind::Trap);
    assert_faulty(
        &Guest::acl("(i32.div_u (i32.const 1) (i32.const 0))"),
        FaultKind::Trap,
    );
    assert_faulty(&Guest::acl("(i32.load (i32.const -4))"), FaultKind::Trap);
}

#[test]
fn memory_growth() {
    // This plugin allocates memory until the limit and then traps.
    let grow = "(loop $on (br_if $on (i32.ne (memory.grow (i32.const 1)) (i32.const -1))))
                unreachable";
    assert_faulty(&Guest::acl(grow), FaultKind::Memory);
}

#[test]
fn instances_with_grown_memory_are_dropped() {
    let test_host = TestHost::new();
    let grow = format!(
        "(drop (memory.grow (i32.const 150))) {}",
        acl_answer(0, 0, None)
    );
    let plugin = test_host.load(&Guest::acl(&grow));
    for _ in 0..10 {
        let answer = as_acl(&plugin).authorize(&bob(), &publish("a"));
        assert_eq!(answer.decision, Decision::Allow);
        assert_eq!(
            plugin.status().memory_bytes,
            0,
            "9.8 of 16 MiB are too much to keep"
        );
    }
    assert_eq!(fault_count(&plugin, FaultKind::Memory), 0);
}

#[test]
fn invalid_answers() {
    for answer in [
        // The list of answers extends beyond the memory.
        "(i32.store (i32.const 64) (i32.const 96)) (i32.store (i32.const 68) (i32.const -1))
         (i32.const 64)",
        // The address of the answer list is beyond the memory, or misaligned.
        "(i32.const -4)",
        "(i32.const 66)",
        // The answer contains the invalid effect 3.
        &acl_answer(3, 0, None),
        // The topic filter in the answer (scope) is not valid UTF-8.
        "(i32.store8 (i32.const 512) (i32.const 255))
         (i32.store8 (i32.const 104) (i32.const 1))
         (i32.store (i32.const 108) (i32.const 512))
         (i32.store (i32.const 112) (i32.const 1))
         (i32.store (i32.const 64) (i32.const 96))
         (i32.store (i32.const 68) (i32.const 1))
         (i32.const 64)",
        // The list contains no answer, or two answers.
        "(i32.store (i32.const 68) (i32.const 0)) (i32.const 64)",
        "(i32.store (i32.const 64) (i32.const 96)) (i32.store (i32.const 68) (i32.const 2))
         (i32.const 64)",
    ] {
        assert_faulty(&Guest::acl(answer), FaultKind::InvalidAnswer);
    }
}

#[test]
fn answers_larger_than_the_limit() {
    // This plugin returns 60,000 answers of 20 bytes, which fit into its memory.
    let many = "(drop (memory.grow (i32.const 40)))
                (i32.store (i32.const 64) (i32.const 96))
                (i32.store (i32.const 68) (i32.const 60000))
                (i32.const 64)";
    assert_faulty(&Guest::acl(many), FaultKind::InvalidAnswer);
}

#[test]
fn answers_with_overlapping_strings() {
    // This plugin returns 20,000 answers whose scopes share the same 100,000 bytes. The host would
    // have to copy 2 GB.
    let same = "(drop (memory.grow (i32.const 20)))
        (local.set $i (i32.const 200000))
        (loop $next
          (i32.store8 (i32.add (local.get $i) (i32.const 8)) (i32.const 1))
          (i32.store (i32.add (local.get $i) (i32.const 12)) (i32.const 65536))
          (i32.store (i32.add (local.get $i) (i32.const 16)) (i32.const 100000))
          (local.set $i (i32.add (local.get $i) (i32.const 20)))
          (br_if $next (i32.lt_u (local.get $i) (i32.const 600000))))
        (i32.store (i32.const 64) (i32.const 200000))
        (i32.store (i32.const 68) (i32.const 20000))
        (i32.const 64)";
    assert_faulty(&Guest::acl(same), FaultKind::InvalidAnswer);
}

#[test]
fn log_line_of_10_mb() {
    let write = r#"(import "dunlin:plugin/log@0.1.0" "write" (func $log (param i32 i32 i32)))"#;
    let guest = Guest::acl(&format!(
        "(drop (memory.grow (i32.const 200)))
         (call $log (i32.const 0) (i32.const 65536) (i32.const 10000000))
         {}",
        acl_answer(0, 0, None)
    ))
    .with_imports(write);
    assert_faulty(&guest, FaultKind::InvalidAnswer);
}

#[test]
fn endless_log_lines() {
    let test_host = TestHost::new();
    let write = r#"(import "dunlin:plugin/log@0.1.0" "write" (func $log (param i32 i32 i32)))"#;
    let guest = Guest::acl(
        "(loop $on (call $log (i32.const 3) (i32.const 0) (i32.const 8)) (br $on)) unreachable",
    )
    .with_imports(write);
    let plugin = test_host.load(&guest);
    assert_fault(&test_host, &plugin, FaultKind::Deadline);
    assert!(plugin.status().log_lines_dropped > 0);
}

#[test]
fn configuration_rejected_by_later_instances() {
    let test_host = TestHost::new();
    // This plugin rejects its configuration if a random byte is 128 or more.
    let guest = Guest::acl("unreachable")
        .with_imports(
            r#"(import "dunlin:plugin/random@0.1.0" "bytes" (func $random (param i32 i32)))"#,
        )
        .with_manifest(r#","grants":["random"]"#)
        .with_configure(
            "(call $random (i32.const 1) (i32.const 80))
             (i32.store8 (i32.const 32)
               (i32.ge_u (i32.load8_u (i32.load (i32.const 80))) (i32.const 128)))
             (i32.const 32)",
        );
    let mut settings = test_host.settings(&guest.component());
    settings.grants.random = true;
    let plugin = (0..200)
        .find_map(|_| test_host.host.load("fixture", &settings).ok())
        .expect("half of them load");
    let acl = as_acl(&plugin);
    let mut asked = 0;
    while plugin.status().breaker_state == BreakerState::Closed {
        assert_eq!(
            acl.authorize(&client(asked), &publish("a")).decision,
            Decision::Unavailable
        );
        asked += 1;
        assert!(asked < 100, "five faults in a row are enough");
    }
    let status = plugin.status();
    let count = |kind| {
        status
            .faults
            .iter()
            .find(|(k, _)| *k == kind)
            .map(|(_, n)| *n)
    };
    let (traps, refused) = (count(FaultKind::Trap), count(FaultKind::Configure));
    assert_eq!(traps.zip(refused).map(|(a, b)| a + b), Some(asked));
}

#[test]
fn the_breaker_opens_after_five_faults() {
    let test_host = TestHost::new();
    let plugin = test_host.load(&Guest::acl("unreachable"));
    let acl = as_acl(&plugin);
    for number in 0..20 {
        let answer = acl.authorize(&client(number), &publish("a"));
        assert_eq!(answer.decision, Decision::Unavailable);
    }
    assert_eq!(plugin.status().breaker_state, BreakerState::Open);
    assert_eq!(
        fault_count(&plugin, FaultKind::Trap),
        5,
        "later calls do not reach it"
    );
}

#[test]
fn faults_for_one_user_with_changing_client_ids_pause_only_that_user() {
    let test_host = TestHost::new();
    let plugin = test_host.load(&Guest::acl("unreachable"));
    let ask = |number: u32, username: &str| {
        let principal = Principal::new(format!("client-{number}"), Some(username.into()));
        as_acl(&plugin).authorize(&principal, &publish("a"));
        fault_count(&plugin, FaultKind::Trap)
    };
    let faults = (0..20).map(|number| ask(number, "broken")).max();
    let faults = faults.expect("20 calls");
    assert!((5..20).contains(&faults), "{faults}");
    let status = plugin.status();
    assert_eq!(status.breaker_state, BreakerState::Open);
    assert!(!status.is_paused_outside_tenants);
    assert_eq!(ask(20, "other"), faults + 1, "other users reach the plugin");

    for number in 21..24 {
        ask(number, &format!("user-{number}"));
    }
    assert!(plugin.status().is_paused_outside_tenants);
}

#[test]
fn faults_for_one_client_pause_only_that_client() {
    let test_host = TestHost::new();
    let plugin = test_host.load(&Guest::filter(
        "(if (i32.load (i32.add (local.get $asked) (i32.const 60))) (then unreachable))
         (i32.store8 (i32.const 64) (i32.const 0)) (i32.const 64)",
    ));
    let Plugin::Filter(filter) = &plugin else {
        panic!("a filter");
    };
    let publish = |principal: &Principal, payload: &[u8]| {
        let message = PublishedMessage {
            topic: TopicName::new("a").expect("valid"),
            mounted_topic: "a",
            payload,
            qos: Qos::AtMostOnce,
            retain: false,
            properties: Properties::EMPTY,
        };
        filter.on_publish(principal, &message)
    };
    for _ in 0..100 {
        assert_eq!(publish(&bob(), b"poison"), FilterOutcome::Unavailable);
    }
    assert!((5..20).contains(&fault_count(&plugin, FaultKind::Trap)));
    assert_eq!(plugin.status().breaker_state, BreakerState::Closed);
    assert_eq!(publish(&client(1), b""), FilterOutcome::Pass);
}

#[test]
fn faults_for_one_tenant_pause_only_that_tenant() {
    let test_host = TestHost::new();
    // This plugin traps if the message has a payload.
    let plugin = test_host.load(&Guest::filter(
        "(if (i32.load (i32.add (local.get $asked) (i32.const 60))) (then unreachable))
         (i32.store8 (i32.const 64) (i32.const 0)) (i32.const 64)",
    ));
    let Plugin::Filter(filter) = &plugin else {
        panic!("a filter");
    };
    let publish = |client_id: &str, payload: &[u8]| {
        let message = PublishedMessage {
            topic: TopicName::new("a").expect("valid"),
            mounted_topic: "a",
            payload,
            qos: Qos::AtMostOnce,
            retain: false,
            properties: Properties::EMPTY,
        };
        filter.on_publish(&Principal::new(client_id, None), &message)
    };
    for number in 0..20 {
        let outcome = publish(&format!("$tenant/acme/{number}"), b"poison");
        assert_eq!(outcome, FilterOutcome::Unavailable);
        assert_eq!(publish("$tenant/zenith/0", b""), FilterOutcome::Pass);
        assert_eq!(publish("0", b""), FilterOutcome::Pass);
    }
    assert!((5..20).contains(&fault_count(&plugin, FaultKind::Trap)));
    let status = plugin.status();
    assert_eq!(status.breaker_state, BreakerState::Open);
    assert_eq!(status.paused_tenants, ["acme"]);
    assert!(!status.is_paused_outside_tenants);

    // The clients outside the tenants are one more group.
    for number in 0..5 {
        publish(&number.to_string(), b"poison");
    }
    assert!(plugin.status().is_paused_outside_tenants);
    assert_eq!(publish("$tenant/zenith/0", b""), FilterOutcome::Pass);
}

#[test]
fn the_breaker_closes_after_a_probe() {
    let test_host = TestHost::new();
    // This plugin traps if the topic starts with `x`. The address of the topic is at offset 4 of
    // the access request.
    let guest = Guest::acl(&format!(
        "(if (i32.eq (i32.load8_u (i32.load (i32.add (local.get 12) (i32.const 4))))
                     (i32.const 120)) (then unreachable))
         {}",
        acl_answer(0, 0, None)
    ));
    let plugin = test_host.load(&guest);
    let acl = as_acl(&plugin);
    let ask = |topic| acl.authorize(&bob(), &publish(topic)).decision;
    for number in 0..5 {
        let answer = acl.authorize(&client(number), &publish("x"));
        assert_eq!(answer.decision, Decision::Unavailable);
    }
    assert_eq!(ask("good"), Decision::Unavailable, "open");
    let opened = Instant::now();
    while ask("good") != Decision::Allow {
        assert!(opened.elapsed() < Duration::from_secs(30), "a probe comes");
        std::thread::yield_now();
    }
    assert!(opened.elapsed() > Duration::from_millis(900));
    assert_eq!(plugin.status().breaker_state, BreakerState::Closed);
}

#[test]
fn large_messages_do_not_open_the_breaker() {
    let test_host = TestHost::new();
    let plugin = test_host.load(&Guest::filter(
        "(i32.store8 (i32.const 64) (i32.const 0)) (i32.const 64)",
    ));
    let Plugin::Filter(filter) = &plugin else {
        panic!("a filter");
    };
    let payload = vec![0; 5 << 20];
    let message = PublishedMessage {
        topic: TopicName::new("a").expect("valid"),
        mounted_topic: "a",
        payload: &payload,
        qos: Qos::AtMostOnce,
        retain: false,
        properties: Properties::EMPTY,
    };
    for _ in 0..10 {
        filter.on_publish(&bob(), &message);
    }
    assert_eq!(fault_count(&plugin, FaultKind::Oversized), 10);
    assert_eq!(plugin.status().breaker_state, BreakerState::Closed);
}

#[test]
fn failures_caused_by_large_messages_do_not_open_the_breaker() {
    let test_host = TestHost::new();
    let grow = "(loop $on (br_if $on (i32.ne (memory.grow (i32.const 1)) (i32.const -1))))";
    for without_end in ["(loop $on (br $on))", grow] {
        let guest = Guest::filter(&format!(
            "(if (i32.gt_u (i32.load (i32.add (local.get $asked) (i32.const 60))) (i32.const 9))
               (then {without_end} unreachable))
             (i32.store8 (i32.const 64) (i32.const 0)) (i32.const 64)"
        ));
        let mut settings = test_host.settings(&guest.component());
        settings.on_failure = OnFailure::Pass;
        let plugin = test_host.host.load("fixture", &settings).expect("it loads");
        let Plugin::Filter(filter) = &plugin else {
            panic!("a filter");
        };
        let publish = |payload: &[u8]| {
            let message = PublishedMessage {
                topic: TopicName::new("a").expect("valid"),
                mounted_topic: "a",
                payload,
                qos: Qos::AtMostOnce,
                retain: false,
                properties: Properties::EMPTY,
            };
            filter.on_publish(&bob(), &message)
        };
        for _ in 0..10 {
            assert_eq!(publish(&[0; 10_000]), FilterOutcome::Unavailable);
        }
        assert_eq!(fault_count(&plugin, FaultKind::Oversized), 10);
        assert_eq!(plugin.status().breaker_state, BreakerState::Closed);
        assert_eq!(publish(b"small"), FilterOutcome::Pass);
    }
}

#[test]
fn many_user_properties_do_not_open_the_breaker() {
    let test_host = TestHost::new();
    let acl = test_host.load(&Guest::acl(&acl_answer(0, 0, None)));
    let filter = test_host.load(&Guest::filter(
        "(i32.store8 (i32.const 64) (i32.const 0)) (i32.const 64)",
    ));
    let mut properties = PropertiesBuf::new();
    for _ in 0..1_001 {
        let added = properties.push(Property::UserProperty("", ""));
        added.expect("it is valid");
    }
    let properties = properties.as_properties();
    let subscribing = RequestedSubscription {
        filter: TopicFilter::new("a").expect("valid"),
        share: None,
        qos: Qos::AtMostOnce,
        properties,
    };
    let message = PublishedMessage {
        topic: TopicName::new("a").expect("valid"),
        mounted_topic: "a",
        payload: b"",
        qos: Qos::AtMostOnce,
        retain: false,
        properties,
    };
    let bob = bob();
    for _ in 0..10 {
        let decision = as_acl(&acl).subscribe(&bob, &subscribing);
        assert_eq!(decision, Decision::Unavailable);
        let Plugin::Filter(filter) = &filter else {
            panic!("a filter");
        };
        assert_eq!(
            filter.on_publish(&bob, &message),
            FilterOutcome::Unavailable
        );
    }
    for plugin in [&acl, &filter] {
        assert_eq!(fault_count(plugin, FaultKind::Oversized), 10);
        assert_eq!(plugin.status().breaker_state, BreakerState::Closed);
    }
    // The time for checking the size of the request is charged to the client.
    assert!(bob.take_plugin_time() >= Duration::from_micros(100));
}

#[test]
fn plugins_that_start_with_too_much_memory_are_not_loaded() {
    let test_host = TestHost::new();
    let mut settings = test_host.settings(&Guest::acl(&acl_answer(0, 0, None)).component());
    settings.limits = LimitSettings {
        memory_bytes: Some(64 << 10),
        ..Default::default()
    };
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains("limits.memory"), "{error}");
}

#[test]
fn plugins_with_an_endless_configure_are_not_loaded() {
    let test_host = TestHost::new();
    let endless =
        Guest::acl(&acl_answer(0, 0, None)).with_configure("(loop $on (br $on)) unreachable");
    let error = test_host.load_error(&test_host.settings(&endless.component()));
    assert!(error.to_string().contains("took more than"), "{error}");
}
