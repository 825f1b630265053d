use dunlin_sdk::cases;

use super::*;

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
