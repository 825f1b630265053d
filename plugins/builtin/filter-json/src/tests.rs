use dunlin_sdk::cases;
use serde_json::{Value, json};

use super::*;

#[path = "../../../../sdk/tests/sdk/random_json.rs"]
mod random_json;
mod reference;

/// Returns the payload that a rule forwards.
fn forwarded(mut rule: Value, payload: &str) -> String {
    rule["topics"] = json!(["t"]);
    let mut plugin: FilterJson = cases::configure(&json!({"rules": [rule]}).to_string()).unwrap();
    match plugin.on_publish(&Client::new("c"), &Message::new("t", payload)) {
        Verdict::Pass => payload.to_owned(),
        Verdict::Replace(new) => String::from_utf8(new.payload.unwrap()).unwrap(),
        Verdict::Drop(reason) => panic!("{payload}: {reason}"),
    }
}

#[test]
fn recorded_cases_pass() {
    let config = include_str!("../config.json");
    cases::filter::<FilterJson>(config, include_str!("../cases.jsonl"));
}

#[test]
fn numbers_keep_their_notation() {
    let mut plugin: FilterJson =
        cases::configure(r##"{"rules": [{"topics": ["#"], "redact": [{"at": "/x"}]}]}"##).unwrap();
    for number in [
        "0.1",
        "1.7976931348623157e308",
        "18446744073709551615",
        "-5",
        "6.02e23",
        "1.10",
        "123456789012345678901234567890",
    ] {
        let payload = format!(r#"{{"n":{number},"x":1}}"#);
        let verdict = plugin.on_publish(&Client::new("c"), &Message::new("t", payload));
        let Verdict::Replace(replacement) = verdict else {
            panic!("{number}: {verdict:?}");
        };
        let payload = String::from_utf8(replacement.payload.unwrap()).unwrap();
        assert_eq!(payload, format!(r#"{{"n":{number},"x":null}}"#));
    }
}

#[test]
fn a_repeated_name_hides_no_value_from_a_rule() {
    let flat = r#"{"x":"secret","x":null}"#;
    let nested = r#"{"a":{"x":"secret"},"a":{"y":1}}"#;
    for (rule, payload, expected) in [
        (json!({"redact": [{"at": "/x"}]}), flat, r#"{"x":null}"#),
        (
            json!({"redact": [{"at": "/a/x"}]}),
            nested,
            r#"{"a":{"y":1}}"#,
        ),
        (json!({"keep": ["/a/y"]}), nested, r#"{"a":{"y":1}}"#),
    ] {
        assert_eq!(forwarded(rule, payload), expected);
    }
}

#[test]
fn only_selected_fields_are_kept() {
    let payload = r#"{"a": 1, "b": {"c": 2, "d": 3}, "e": [{"f": 4, "g": 5}, 6]}"#;
    for (paths, expected) in [
        (json!(["/a"]), r#"{"a":1}"#),
        (json!(["/b/c", "/e/*/f"]), r#"{"b":{"c":2},"e":[{"f":4}]}"#),
        (json!(["/b", "/b/c"]), r#"{"b":{"c":2,"d":3}}"#),
        (json!(["/x"]), "{}"),
        (json!([]), "{}"),
        (json!([""]), payload),
    ] {
        assert_eq!(forwarded(json!({"keep": paths}), payload), expected);
    }
    assert_eq!(forwarded(json!({"keep": ["/a"]}), "1"), "{}");
}

#[test]
fn changed_payloads_are_compact_and_sorted() {
    let rule = json!({"redact": [{"at": "/x", "with": {"was": 5.0, "is": 3}}]});
    let payload = r#"{ "x": 1, "b": [1.10, -0, 1E+5, true, null, {}, []], "a": 1, "\u0061": "7 \" \/ 8\\", "x": 2 }"#;
    let expected =
        r#"{"a":"7 \" / 8\\","b":[1.10,-0,1E+5,true,null,{},[]],"x":{"is":3,"was":5.0}}"#;
    assert_eq!(forwarded(rule, payload), expected);
}

#[test]
fn deeply_nested_payload_is_rejected() {
    let mut plugin: FilterJson = cases::configure(r##"{"rules": [{"topics": ["#"]}]}"##).unwrap();
    let payload = "[".repeat(100_000);
    let verdict = plugin.on_publish(&Client::new("c"), &Message::new("t", payload));
    assert_eq!(verdict, Verdict::Drop("not JSON".into()));
}

#[test]
fn invalid_configuration_is_explained() {
    for (rule, expected) in [
        (r#"{"topics": ["a/#/b"]}"#, "not a topic filter"),
        (
            r#"{"topics": ["a"], "keep": ["x"]}"#,
            "must begin with a slash",
        ),
        (
            r#"{"topics": ["a"], "drop": [{"at": "/x", "is": "="}]}"#,
            "the value is missing",
        ),
    ] {
        let Err(error) = cases::configure::<FilterJson>(&format!(r#"{{"rules": [{rule}]}}"#))
        else {
            panic!("{rule} is accepted");
        };
        assert!(error.contains(expected), "{error}");
    }
}
