use dunlin_sdk::{cases, mock};
use serde_json::json;

use super::*;

const CONFIG: &str = include_str!("../config.json");

#[test]
fn recorded_cases_pass() {
    cases::filter::<Rules>(CONFIG, include_str!("../cases.jsonl"));
    cases::bridge::<Rules>(CONFIG, include_str!("../map-cases.jsonl"));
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
    assert_eq!(mock::published(), []);
}
