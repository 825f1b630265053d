//! Tests of the host functions that plugins can call.

use std::time::{SystemTime, UNIX_EPOCH};

use dunlin_auth::{Authorizer, Decision};
use dunlin_codec::Qos;
use dunlin_plugins::{MetricValue, Plugin};

use crate::common::{Guest, TestHost, acl_answer, as_acl, bob, publish};

/// Loads an ACL plugin with these imports and the grants `random`, `crypto` and `broker`.
fn load(test_host: &TestHost, import: &str, data: &str, authorize: &str) -> Plugin {
    let guest = Guest::acl(authorize)
        .with_imports(import)
        .with_manifest(r#","grants":["random","crypto","broker"]"#);
    let guest = Guest {
        body: guest.body.clone() + data,
        ..guest
    };
    let mut settings = test_host.settings(&guest.component());
    settings.grants.random = true;
    settings.grants.crypto = true;
    settings.grants.broker = true;
    test_host.host.load("fixture", &settings).expect("it loads")
}

fn ask(plugin: &Plugin) -> Decision {
    as_acl(plugin).authorize(&bob(), &publish("a")).decision
}

#[test]
fn broker_requests_are_executed_after_the_call() {
    let test_host = TestHost::new();
    let plugin = load(
        &test_host,
        r#"(import "dunlin:plugin/broker@0.1.0" "publish"
             (func $publish (param i32 i32 i32 i32 i32 i32 i32)))
           (import "dunlin:plugin/broker@0.1.0" "disconnect" (func $end (param i32 i32)))"#,
        r#"(data (i32.const 600) "t/opspump")"#,
        &format!(
            "(call $publish (i32.const 600) (i32.const 3) (i32.const 603) (i32.const 2)
               (i32.const 1) (i32.const 1) (i32.const 800))
             (call $end (i32.const 605) (i32.const 4))
             {}
             (i32.store8 (i32.const 96) (i32.load8_u (i32.const 800)))",
            acl_answer(0, 0, None)
        ),
    );
    assert_eq!(ask(&plugin), Decision::Allow);
    let expected = ("t/o".to_owned(), b"ps".to_vec(), Qos::AtLeastOnce, true);
    assert_eq!(*test_host.broker.published.lock(), [expected]);
    assert_eq!(*test_host.broker.disconnected.lock(), ["pump"]);
}

#[test]
fn broker_requests_are_validated_and_rate_limited() {
    let test_host = TestHost::new();
    for topic in ["a/#", "$SYS/x"] {
        let length = topic.len();
        let plugin = load(
            &test_host,
            r#"(import "dunlin:plugin/broker@0.1.0" "publish"
                 (func $publish (param i32 i32 i32 i32 i32 i32 i32)))"#,
            &format!(r#"(data (i32.const 600) "{topic}")"#),
            &format!(
                "(call $publish (i32.const 600) (i32.const {length}) (i32.const 600)
                   (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 800))
                 {}
                 (i32.store8 (i32.const 96) (i32.load8_u (i32.const 800)))",
                acl_answer(0, 0, None)
            ),
        );
        assert_eq!(ask(&plugin), Decision::Deny, "the guest hears of the error");
    }
    let plugin = load(
        &test_host,
        r#"(import "dunlin:plugin/broker@0.1.0" "disconnect" (func $end (param i32 i32)))"#,
        r#"(data (i32.const 600) "pump")"#,
        &format!(
            "(local.set $i (i32.const 150))
             (loop $on (call $end (i32.const 600) (i32.const 4))
               (br_if $on (local.tee $i (i32.sub (local.get $i) (i32.const 1)))))
             {}",
            acl_answer(0, 0, None)
        ),
    );
    ask(&plugin);
    assert!(test_host.broker.published.lock().is_empty());
    assert_eq!(test_host.broker.disconnected.lock().len(), 100);
}

#[test]
fn broker_requests_of_failed_calls_are_discarded() {
    let test_host = TestHost::new();
    let plugin = load(
        &test_host,
        r#"(import "dunlin:plugin/broker@0.1.0" "disconnect" (func $end (param i32 i32)))"#,
        r#"(data (i32.const 600) "pump")"#,
        "(call $end (i32.const 600) (i32.const 4)) unreachable",
    );
    assert_eq!(ask(&plugin), Decision::Unavailable);
    assert!(test_host.broker.disconnected.lock().is_empty());
}

#[test]
fn broker_requests_of_shadows_are_discarded() {
    let test_host = TestHost::new();
    let guest = Guest::acl(&format!(
        "(i32.store8 (i32.const 600) (i32.const 97))
         (call $publish (i32.const 600) (i32.const 1) (i32.const 600) (i32.const 1)
           (i32.const 0) (i32.const 0) (i32.const 800))
         (call $end (i32.const 600) (i32.const 1))
         {}",
        acl_answer(0, 0, None)
    ));
    let guest = guest.with_manifest(r#","grants":["broker"]"#).with_imports(
        r#"(import "dunlin:plugin/broker@0.1.0" "publish"
             (func $publish (param i32 i32 i32 i32 i32 i32 i32)))
           (import "dunlin:plugin/broker@0.1.0" "disconnect" (func $end (param i32 i32)))"#,
    );
    let mut settings = test_host.settings(&guest.component());
    settings.grants.broker = true;
    for (is_shadow, executed) in [(true, 0), (false, 1)] {
        settings.is_shadow = is_shadow;
        let plugin = test_host.host.load("fixture", &settings).expect("it loads");
        assert_eq!(ask(&plugin), Decision::Allow);
        assert_eq!(test_host.broker.published.lock().len(), executed);
        assert_eq!(test_host.broker.disconnected.lock().len(), executed);
    }
}

#[test]
fn metrics_are_reported() {
    let test_host = TestHost::new();
    let plugin = load(
        &test_host,
        r#"(import "dunlin:plugin/metrics@0.1.0" "add" (func $add (param i32 i32 i64)))
           (import "dunlin:plugin/metrics@0.1.0" "set" (func $set (param i32 i32 f64)))"#,
        r#"(data (i32.const 600) "ab")"#,
        &format!(
            "(call $add (i32.const 600) (i32.const 1) (i64.const 3))
             (call $set (i32.const 601) (i32.const 1) (f64.const 0.5))
             {}",
            acl_answer(0, 0, None)
        ),
    );
    ask(&plugin);
    ask(&plugin);
    let expected = [
        ("a".to_owned(), MetricValue::Counter(6)),
        ("b".to_owned(), MetricValue::Gauge(0.5)),
    ];
    assert_eq!(plugin.status().metrics, expected);
}

#[test]
fn clocks_return_the_current_time() {
    let test_host = TestHost::new();
    let plugin = load(
        &test_host,
        r#"(import "dunlin:plugin/metrics@0.1.0" "add" (func $add (param i32 i32 i64)))
           (import "dunlin:plugin/clock@0.1.0" "wall-ms" (func $wall (result i64)))
           (import "dunlin:plugin/clock@0.1.0" "monotonic-ns" (func $monotonic (result i64)))"#,
        r#"(data (i32.const 600) "ab") (global $begun (mut i64) (i64.const 0))"#,
        &format!(
            "(global.set $begun (call $monotonic))
             (call $add (i32.const 600) (i32.const 1) (call $wall))
             (call $add (i32.const 601) (i32.const 1)
               (i64.extend_i32_u (i64.ge_u (call $monotonic) (global.get $begun))))
             {}",
            acl_answer(0, 0, None)
        ),
    );
    ask(&plugin);
    let numbers = plugin.status().metrics;
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970");
    let MetricValue::Counter(wall_ms) = numbers[0].1 else {
        panic!("a counter");
    };
    assert!(now.as_millis().abs_diff(wall_ms.into()) < 60_000);
    assert_eq!(numbers[1].1, MetricValue::Counter(1));
}

#[test]
fn hmac_matches_rfc_4231() {
    let test_host = TestHost::new();
    // RFC 4231, test case 2: key "Jefe", data "what do ya want for nothing?". The result starts with
    // 5b dc c1 46.
    let plugin = load(
        &test_host,
        r#"(import "dunlin:plugin/crypto@0.1.0" "hmac-sha256"
             (func $hmac (param i32 i32 i32 i32 i32)))"#,
        r#"(data (i32.const 600) "Jefewhat do ya want for nothing?")"#,
        &format!(
            "(call $hmac (i32.const 600) (i32.const 4) (i32.const 604) (i32.const 28)
               (i32.const 800))
             {}
             (i32.store8 (i32.const 96)
               (i32.or
                 (i32.ne (i32.load (i32.const 804)) (i32.const 32))
                 (i32.ne (i32.load (i32.load (i32.const 800))) (i32.const 0x46c1dc5b))))",
            acl_answer(0, 0, None)
        ),
    );
    assert_eq!(ask(&plugin), Decision::Allow);
}

#[test]
fn random_bytes_are_limited() {
    let test_host = TestHost::new();
    let import = r#"(import "dunlin:plugin/random@0.1.0" "bytes" (func $random (param i32 i32)))"#;
    for (count, expected) in [(4_096, Decision::Allow), (4_097, Decision::Unavailable)] {
        let authorize = format!(
            "(call $random (i32.const {count}) (i32.const 800))
             {}
             (i32.store8 (i32.const 96) (i32.ne (i32.load (i32.const 804)) (i32.const {count})))",
            acl_answer(0, 0, None)
        );
        assert_eq!(ask(&load(&test_host, import, "", &authorize)), expected);
    }
}

#[test]
fn inline_plugins_cannot_verify_slow_hashes() {
    let test_host = TestHost::new();
    let import = r#"(import "dunlin:plugin/crypto@0.1.0" "verify-password"
                      (func $verify (param i32 i32 i32 i32 i32)))"#;
    // Hash of the format `$6$` (salted SHA-512), which no password matches.
    let quick = format!("$6$c2FsdHNhbHRzYWx0${}==", "A".repeat(86));
    let slow = format!(
        "$argon2id$v=19$m=65536,t=8,p=1$c2FsdHNhbHRzYWx0${}",
        "A".repeat(43)
    );
    for (hash, expected) in [(quick, Decision::Allow), (slow, Decision::Deny)] {
        let length = hash.len();
        let authorize = format!(
            "(call $verify (i32.const 600) (i32.const {length}) (i32.const 600) (i32.const 1)
               (i32.const 900))
             {}
             (i32.store8 (i32.const 96) (i32.load8_u (i32.const 900)))",
            acl_answer(0, 0, None)
        );
        let data = format!(r#"(data (i32.const 600) "{hash}")"#);
        assert_eq!(ask(&load(&test_host, import, &data, &authorize)), expected);
    }
}
