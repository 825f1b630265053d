use dunlin_sdk::{cases, mock};

use super::*;

#[test]
fn recorded_cases_pass() {
    let config = include_str!("../config.json");
    cases::bridge::<BridgeMap>(config, include_str!("../cases.jsonl"));
}

#[test]
fn invalid_topic_is_counted() {
    let rules = r#"{"ingress": [{"filter": "a/+", "topic": "{1}"}]}"#;
    let mut plugin: BridgeMap = cases::configure(rules).unwrap();
    assert_eq!(plugin.ingress("b", Message::new("a/", "x")), Fate::Drop);
    assert_eq!(mock::counter("topics_impossible"), 1);
    assert_eq!(plugin.egress("b", Message::new("a/", "x")), Fate::Pass);
}

#[test]
fn topics_can_contain_fields_of_the_original_payload() {
    let rules =
        r##"{"egress": [{"filter": "#", "topic": "{payload.id}/{topic.-1}", "envelope": true}]}"##;
    let mut plugin: BridgeMap = cases::configure(rules).unwrap();
    let Fate::Replace(message) = plugin.egress("b", Message::new("a/b", r#"{"id": 7}"#)) else {
        panic!("the message is not replaced");
    };
    assert_eq!(message.topic, "7/b");
    for payload in [
        "",
        r#"{"id": "x/y"}"#,
        r#"{"id": "+"}"#,
        r#"{"id": "$SYS"}"#,
    ] {
        assert_eq!(plugin.egress("b", Message::new("a", payload)), Fate::Drop);
    }
    assert_eq!(mock::counter("topics_impossible"), 4);
}

#[test]
fn invalid_configuration_is_explained() {
    for (rule, expected) in [
        (r#"{"filter": "a/#/b"}"#, "not a topic filter"),
        (r#"{"filter": "a", "topic": "{1}"}"#, "no + for {1}"),
        (
            r#"{"filter": "a", "drop": true, "qos": 1}"#,
            "drop cannot be combined",
        ),
        (r#"{"filter": "a", "qos": 3}"#, "qos must be 0, 1 or 2"),
        (
            r#"{"filter": "a", "user_properties": {"k": "\u0000"}}"#,
            "U+0000",
        ),
        (r#"{"filter": "a", "topics": "b"}"#, "unknown field"),
        (r#"{"topic": "b"}"#, "missing field"),
    ] {
        for way in ["egress", "ingress"] {
            let config = format!(r#"{{"{way}": [{rule}]}}"#);
            let Err(error) = cases::configure::<BridgeMap>(&config) else {
                panic!("{rule} is accepted");
            };
            assert!(error.contains(expected), "{error}");
        }
    }
}
