use dunlin_sdk::{cases, mock};
use serde_json::json;

use super::*;

const CONFIG: &str = include_str!("../config.json");

#[test]
fn recorded_cases_pass() {
    cases::filter::<Rules>(CONFIG, include_str!("../cases.jsonl"));
    cases::bridge::<Rules>(CONFIG, include_str!("../map-cases.jsonl"));
}

/// Returns the results of a rule as `TOPIC PAYLOAD`, and its errors.
fn results(mut rule: serde_json::Value, payload: &str) -> Vec<String> {
    rule["filter"] = json!("t");
    let plugin: Rules = cases::configure(&json!({"rules": [rule]}).to_string()).unwrap();
    let message = dunlin_sdk::connector::Message::new("t", payload);
    let input = dunlin_sdk::template::Input::new(&message);
    let mut results = Vec::new();
    plugin.rules[0].apply(&input, &mut |result| results.push(result));
    let describe = |result| match result {
        Ok(rule::Output { topic, payload }) => {
            format!("{topic} {}", String::from_utf8_lossy(&payload))
        }
        Err(error) => error,
    };
    results.into_iter().map(describe).collect()
}

#[test]
fn null_and_plain_payloads_have_no_value() {
    const NULL: &str = r#"{"a": null}"#;
    let rule = |is, value: Option<&str>| json!({"when": [{"at": "{payload.a}", "is": is, "value": value}], "topic": "out", "payload": "1"});
    for payload in [NULL, "{}", "online", ""] {
        assert!(results(rule("present", None), payload).is_empty());
        assert!(results(rule("=", Some("")), payload).is_empty());
        assert_eq!(results(rule("absent", None), payload), ["out 1"]);
        assert_eq!(results(rule("!=", Some("on")), payload), ["out 1"]);
    }
    assert!(results(rule("!=", Some("")), NULL).is_empty());
    assert_eq!(
        results(rule("present", None), r#"{"a": 1,"#),
        ["{payload.a}: the payload is not valid JSON"]
    );
    assert_eq!(
        results(json!({"topic": "out/{payload.a}"}), NULL),
        ["{payload.a}: the value is missing"]
    );
    let explicit = json!({"topic": "out/{payload.a|default:null}", "payload": "[{payload.a}]"});
    assert_eq!(results(explicit, NULL), ["out/null [null]"]);
}

#[test]
fn present_ignores_messages_without_the_array() {
    for at in ["{payload.list}", "{item.a}"] {
        let rule = json!({"split": "{payload.list}", "when": [{"at": at, "is": "present"}], "topic": "out"});
        for payload in ["{}", r#"{"list": null}"#, "online"] {
            assert!(results(rule.clone(), payload).is_empty(), "{at} {payload}");
        }
        assert!(results(rule.clone(), r#"{"list": ["#)[0].contains("not valid JSON"));
        assert_eq!(results(rule, r#"{"list": [{"a":1}]}"#), [r#"out {"a":1}"#]);
    }
    let unconditional = json!({"split": "{payload.list}", "topic": "out"});
    assert_eq!(
        results(unconditional, "{}"),
        ["{payload.list}: the value is missing"]
    );
}

#[test]
fn objects_are_split_into_the_last_member_of_each_name() {
    let rule = json!({"split": "{payload}", "when": [{"at": "{key}", "is": "!=", "value": "c"}], "topic": "{key}/{index}"});
    let payload = r#"{"a": 1, "b": [2], "\u0061": 3, "c": 4}"#;
    assert_eq!(results(rule, payload), ["a/0 3", "b/1 [2]"]);
}

/// Scanning the payload for each item would read more than 100 GB.
#[test]
fn items_share_the_values_of_a_large_message() {
    let rule = json!({
        "split": "{payload.list}",
        "when": [{"at": "{payload.list}", "is": "!=", "value": []}],
        "topic": "{payload.id}/{index}",
        "payload": "[{payload.at},{payload.unit|default:0},{item}]",
    });
    let payload = json!({"at": 5, "id": "a", "list": vec![7; 10_000], "rest": "x".repeat(4 << 20)});
    let expected: Vec<_> = (0..10_000)
        .map(|index| format!("a/{index} [5,0,7]"))
        .collect();
    assert_eq!(results(rule, &payload.to_string()), expected);
}

#[test]
fn a_long_integer_only_equals_the_text_with_its_digits() {
    let when = json!([{"at": "{payload.id}", "is": "=", "value": "89014103211118510720"}]);
    let rule = json!({"when": when, "topic": "out", "payload": "1"});
    assert_eq!(
        results(rule.clone(), r#"{"id": 89014103211118510720}"#),
        ["out 1"]
    );
    assert!(results(rule, r#"{"id": 89014103211118510721}"#).is_empty());
}

#[test]
fn ordering_by_a_number_in_quotes_gets_a_warning() {
    for (is, value) in [
        ("=", json!("30")),
        (">", json!(30)),
        (">", json!("2026-01")),
        (">", json!("30")),
    ] {
        assert!(mock::lines().is_empty());
        results(
            json!({"when": [{"at": "{payload}", "is": is, "value": value}], "topic": "out"}),
            "",
        );
    }
    assert!(mock::lines()[0].1.contains("`value = 30` without quotes"));
}

#[test]
fn errors_name_the_rule_and_the_key() {
    for (key, value, expected) in [
        ("filter", json!("a#"), "not a topic filter"),
        ("filter", json!("$SYS/#"), "start with $"),
        ("topic", json!("$SYS/a"), "start with $"),
        ("topic", json!("a/#"), "wildcard"),
        ("topic", json!("{item}"), "item"),
        ("payload", json!("too hot"), "format = \"text\""),
        ("split", json!("readings"), "no placeholder"),
        (
            "when",
            json!([{"at": "/t", "is": "present"}]),
            "no placeholder",
        ),
        ("when", json!([{"at": "{payload}", "is": ">"}]), "missing"),
    ] {
        let mut config = json!({"rules": [{"filter": "a", "topic": "b"}]});
        config["rules"][0][key] = value;
        let error = cases::configure::<Rules>(&config.to_string())
            .err()
            .expect(expected);
        assert!(
            error.starts_with(&format!("rules[0].{key}: ")) && error.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn unsuitable_payloads_are_counted_by_the_filter_and_fail_the_map() {
    let mut plugin: Rules = cases::configure(CONFIG).unwrap();
    let long = json!({"readings": vec![0; 10_001]}).to_string();
    for (payload, expected) in [
        ("{", "JSON"),
        (r#"{"readings": 1}"#, "not an array"),
        (&long, "more than 10000"),
    ] {
        let verdict = plugin.on_publish(&Client::new("c"), &Message::new("batch", payload));
        assert_eq!(verdict, Verdict::Pass);
        let error = plugin
            .egress_all("b", vec![bridge::Message::new("batch", payload)])
            .unwrap_err();
        assert!(
            error.starts_with("rules[2]: ") && error.contains(expected),
            "{error}"
        );
    }
    assert_eq!((mock::counter("failed"), mock::lines().len()), (3, 1));
    let by_rule = ["failed_rule_0", "failed_rule_2"].map(mock::counter);
    assert_eq!(by_rule, [0, 3]);
    assert_eq!(mock::published(), []);
}

#[test]
fn the_timestamp_is_available_in_each_template() {
    mock::time(std::time::Duration::from_secs(7));
    let is_now = json!({"at": "{timestamp}", "is": "=", "value": 7000});
    let config = json!({"rules": [
        {"filter": "a", "topic": "at/{timestamp}"},
        {"filter": "b", "topic": "payload", "payload": "{timestamp}"},
        {"filter": "c", "topic": "when", "when": [is_now]},
    ]});
    let mut plugin: Rules = cases::configure(&config.to_string()).unwrap();
    for topic in ["a", "b", "c"] {
        plugin.on_publish(&Client::new("c"), &Message::new(topic, "1"));
    }
    let published = mock::published().into_iter();
    let published: Vec<_> = published
        .map(|it| format!("{} {}", it.topic, it.payload.escape_ascii()))
        .collect();
    assert_eq!(published, ["at/7000 1", "payload 7000", "when 1"]);
}
