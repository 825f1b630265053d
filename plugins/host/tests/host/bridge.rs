//! Tests of bridge plugins.

use std::time::{Duration, Instant};

use dunlin_codec::{PropertiesBuf, Property, Qos};
use dunlin_plugins::{
    BreakerState, BridgeMessage, BridgeOutput, CallError, FaultKind, MappedMessage, Plugin,
    parse_cases, replay,
};

use crate::common::{Guest, TestHost, as_bridge, bridge_answer, bridge_answer_at, fault_count};

/// Creates a message that is identified by its topic.
fn message(topic: &str) -> BridgeMessage<'_> {
    BridgeMessage::new(topic, b"x")
}

fn copy(message: &BridgeMessage<'_>) -> MappedMessage {
    let mut properties = PropertiesBuf::new();
    for property in message.properties.iter() {
        properties.push(property).expect("it came so");
    }
    MappedMessage {
        topic: message.topic.into(),
        payload: message.payload.into(),
        qos: message.qos,
        retain: message.retain,
        properties,
        expiry: message.expiry,
    }
}

fn passes(places: impl IntoIterator<Item = usize>) -> Result<Vec<BridgeOutput>, CallError> {
    Ok(places.into_iter().map(BridgeOutput::Pass).collect())
}

#[test]
fn answers_are_converted() {
    let test_host = TestHost::new();
    let some = bridge_answer(&[(0, 0), (2, 3), (1, 2)]);
    let bridge = test_host.bridge(&Guest::bridge(&some, &bridge_answer(&[])));
    let batch = ["a", "b", "c", "d"].map(message);
    let expected = [
        BridgeOutput::Pass(0),
        BridgeOutput::Add(copy(&batch[3])),
        BridgeOutput::Replace(2, copy(&batch[2])),
    ];
    assert_eq!(bridge.egress("b", &batch), Ok(expected.into()));
    assert_eq!(bridge.ingress("b", &batch), Ok(Vec::new()));
    assert_eq!(bridge.egress("b", &[]), Ok(Vec::new()), "it is not asked");
}

#[test]
fn all_message_fields_are_converted() {
    let test_host = TestHost::new();
    let bridge = test_host.bridge(&Guest::bridge("unreachable", &bridge_answer(&[(1, 0)])));
    let mut properties = PropertiesBuf::new();
    for property in [
        Property::PayloadFormatIndicator(true),
        Property::ContentType("text/plain"),
        Property::ResponseTopic("answers/1"),
        Property::CorrelationData(&[0, 255]),
        Property::UserProperty("k", "v"),
        Property::UserProperty("k", ""),
    ] {
        properties.push(property).expect("it fits");
    }
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let message = BridgeMessage {
            qos,
            retain: true,
            properties: properties.as_properties(),
            expiry: Some(3_600),
            ..BridgeMessage::new("plant/a", "20 °C".as_bytes())
        };
        let expected = BridgeOutput::Replace(0, copy(&message));
        assert_eq!(bridge.ingress("b", &[message]), Ok(vec![expected]));
    }
}

#[test]
fn plugins_receive_the_name_of_the_bridge() {
    let test_host = TestHost::new();
    let named = format!(
        "{} (i32.store (i32.const 4100) (local.get $bridge))
         (i32.store (i32.const 4104) (local.get $bridge_length))",
        bridge_answer(&[(2, 0)])
    );
    let bridge = test_host.bridge(&Guest::bridge(&named, "unreachable"));
    let batch = [message("a")];
    let expected = MappedMessage {
        topic: "to the cloud".into(),
        ..copy(&batch[0])
    };
    let expected = vec![BridgeOutput::Add(expected)];
    assert_eq!(bridge.egress("to the cloud", &batch), Ok(expected));
}

#[test]
fn large_batches_are_split() {
    let test_host = TestHost::new();
    // This plugin passes the first message of each call and drops the others.
    let plugin = test_host.load(&Guest::bridge(&bridge_answer(&[(0, 0)]), "unreachable"));
    let payload = vec![0; 100 << 10];
    let batch = [BridgeMessage::new("a", &payload); 5];
    let bridge = as_bridge(&plugin);
    assert_eq!(bridge.egress("b", &batch), passes([0, 2, 4]));
    assert_eq!(plugin.status().calls, 3);
}

#[test]
fn batches_are_halved_after_a_fault() {
    let test_host = TestHost::new();
    let two_at_most = format!(
        "(if (i32.gt_u (local.get $batch_length) (i32.const 2)) (then unreachable)) {}",
        bridge_answer(&[(0, 0)])
    );
    let plugin = test_host.load(&Guest::bridge(&two_at_most, "unreachable"));
    let bridge = as_bridge(&plugin);
    let batch = ["a", "b", "c", "d", "e"].map(message);
    assert!(bridge.egress("b", &batch).is_err(), "five");
    assert_eq!(bridge.egress("b", &batch), passes([0, 2, 4]));
    assert!(bridge.egress("b", &batch).is_err(), "three, for a try");
    assert_eq!(bridge.egress("b", &batch), passes([0, 1, 2, 3, 4]));
    assert_eq!(bridge.egress("b", &batch), passes([0, 2, 4]));
    assert_eq!(fault_count(&plugin, FaultKind::Trap), 2);
}

#[test]
fn errors_returned_by_the_plugin_are_not_faults() {
    let test_host = TestHost::new();
    let refuse = "(i32.store8 (i32.const 64) (i32.const 1))
                  (i32.store (i32.const 68) (local.get $bridge))
                  (i32.store (i32.const 72) (local.get $bridge_length))
                  (i32.const 64)";
    let plugin = test_host.load(&Guest::bridge(refuse, &bridge_answer(&[(0, 0)])));
    let bridge = as_bridge(&plugin);
    for _ in 0..10 {
        let error = bridge.egress("not before noon", &[message("a")]);
        assert_eq!(
            error.expect_err("refused").to_string(),
            "plugin fixture: not before noon"
        );
    }
    assert_eq!(bridge.ingress("b", &[message("a")]), passes([0]));
    assert_eq!(fault_count(&plugin, FaultKind::InvalidAnswer), 0);
}

#[test]
fn unpublishable_messages_are_dropped() {
    let test_host = TestHost::new();
    // The second message that this plugin returns has an empty topic.
    let nameless = format!(
        "{} (i32.store (i32.const 4192) (i32.const 0))",
        bridge_answer(&[(0, 0), (1, 1), (0, 2)])
    );
    let plugin = test_host.load(&Guest::bridge(&nameless, "unreachable"));
    let batch = ["a", "b", "c"].map(message);
    for _ in 0..10 {
        assert_eq!(as_bridge(&plugin).egress("b", &batch), passes([0, 2]));
    }
    assert_eq!(fault_count(&plugin, FaultKind::InvalidAnswer), 10);
    assert_eq!(plugin.status().breaker_state, BreakerState::Closed);
}

#[test]
fn messages_too_large_for_the_memory_are_dropped() {
    let test_host = TestHost::new();
    let plugin = test_host.load(&Guest::bridge(&bridge_answer(&[(0, 0)]), "unreachable"));
    let payload = vec![0; 5 << 20];
    let large = BridgeMessage::new("a", &payload);
    let batch = [message("a"), large, message("b")];
    for _ in 0..10 {
        assert_eq!(as_bridge(&plugin).egress("b", &batch), passes([0, 2]));
    }
    assert_eq!(fault_count(&plugin, FaultKind::Oversized), 10);
    assert_eq!(as_bridge(&plugin).check_size(&batch[0]), Ok(()));
    assert!(as_bridge(&plugin).check_size(&batch[1]).is_err());
    assert_eq!(plugin.status().breaker_state, BreakerState::Closed);
}

#[test]
fn answers_may_be_twice_as_large_as_the_batch() {
    let test_host = TestHost::new();
    let payload = vec![0; 2 << 20];
    let batch = [BridgeMessage::new("a", &payload)];
    let twice = test_host.bridge(&Guest::bridge(
        &bridge_answer(&[(1, 0), (2, 0)]),
        "unreachable",
    ));
    let made = twice.egress("b", &batch).map(|made| made.len());
    assert_eq!(made, Ok(2));
    let more = [(1, 0), (2, 0), (2, 0)];
    let plugin = test_host.load(&Guest::bridge(&bridge_answer(&more), "unreachable"));
    let error = as_bridge(&plugin).egress("b", &batch);
    assert!(error.is_err(), "6 MiB of 2");
    assert_eq!(fault_count(&plugin, FaultKind::InvalidAnswer), 1);
}

/// Checks that a plugin fails with this kind of fault, that `egress` returns an error, and that the
/// circuit breaker opens after five faults.
fn assert_faulty(egress: &str, kind: FaultKind) {
    let test_host = TestHost::new();
    let plugin = test_host.load(&Guest::bridge(egress, &bridge_answer(&[(0, 0)])));
    let bridge = as_bridge(&plugin);
    let batch = ["a", "b"].map(message);
    let started = Instant::now();
    for count in 1..=5 {
        let error = bridge.egress("b", &batch).expect_err("a fault").to_string();
        assert!(error.starts_with("plugin fixture: "), "{error}");
        assert_eq!(fault_count(&plugin, kind), count, "{error}");
        assert_eq!(plugin.status().instances, 0, "it is dropped");
    }
    // The plugin is called five times with a deadline of 50 ms. The rest is a margin for busy
    // machines.
    assert!(started.elapsed() < Duration::from_secs(5));
    assert_eq!(plugin.status().breaker_state, BreakerState::Open);
    let error = bridge
        .ingress("b", &batch)
        .expect_err("it is not asked")
        .to_string();
    assert!(error.contains("paused"), "{error}");
    assert_eq!(fault_count(&plugin, kind), 5);
}

#[test]
fn invalid_indexes_are_faults() {
    for mapped in [
        &[(0, 1), (0, 0)][..],
        &[(0, 0), (0, 0)],
        &[(0, 0), (1, 0)],
        &[(1, 1), (2, 0), (1, 1)],
        &[(0, 2)],
        &[(0, u32::MAX)],
    ] {
        assert_faulty(&bridge_answer(mapped), FaultKind::InvalidAnswer);
    }
}

#[test]
fn traps_timeouts_and_large_answers_are_faults() {
    assert_faulty("unreachable", FaultKind::Trap);
    assert_faulty("(loop $on (br $on)) unreachable", FaultKind::Deadline);
    // This plugin returns 60,000 `pass` entries, which fit into its memory.
    let many = format!(
        "(drop (memory.grow (i32.const 80))) {}",
        bridge_answer_at(4096, 60_000)
    );
    assert_faulty(&many, FaultKind::InvalidAnswer);
    assert_faulty(
        &bridge_answer_at(usize::from(u16::MAX) << 8, 1),
        FaultKind::InvalidAnswer,
    );
}

#[test]
fn test_cases_are_run() {
    let test_host = TestHost::new();
    let guest = Guest::bridge(&bridge_answer(&[(1, 0), (0, 1), (2, 2)]), "unreachable");
    let plugin: Plugin = test_host.load(&guest);
    let batch = r#""batch": [{"topic": "a", "text": true, "correlation_data": {"base64": "/w=="},
        "user_properties": [["k", "v"]], "expires_in": 7, "qos": 2}, {"topic": "b"},
        {"topic": "c", "payload": "x", "response_topic": "r", "content_type": "t"}]"#
        .replace('\n', "");
    let replayed = |way: &str, expect: &str| {
        let case = format!(r#"{{"{way}": {{"bridge": "b", {batch}}}, "expect": {expect}}}"#);
        let cases = parse_cases(&case).expect("a case");
        replay(&plugin, &cases[0]).expect("for a bridge")
    };
    let made = replayed(
        "egress",
        r#"[{"replace": {"origin": 0, "message": {"topic": "a", "text": true, "qos": 2,
            "correlation_data": {"base64": "/w=="}, "user_properties": [["k", "v"]],
            "expires_in": 7}}}, {"pass": 1}, {"add": {"topic": "c", "payload": "x", "text": false,
            "response_topic": "r", "content_type": "t", "expires_in": null}}]"#
            .replace('\n', "")
            .as_str(),
    );
    assert!(made.passed, "{}", made.actual);
    assert!(!replayed("egress", "[]").passed);
    let fault = replayed("ingress", r#"{"error": "x"}"#);
    assert!(
        !fault.passed && fault.actual["fault"] == "trap",
        "{}",
        fault.actual
    );
}
