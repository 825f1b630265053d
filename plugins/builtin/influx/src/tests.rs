use std::{cell::RefCell, rc::Rc};

use dunlin_sdk::{
    cases,
    connector::{Message, Metadata},
    http::Response,
    mock,
};
use serde_json::{Value, json};

use super::*;

mod refusals;

fn configure(mut config: Value) -> Result<Influx, String> {
    if config["url"].is_null() {
        config["url"] = "http://db:8086".into();
    }
    cases::configure(&config.to_string())
}

fn batch<P: Into<Vec<u8>>>(payloads: impl IntoIterator<Item = P>) -> Batch {
    Batch::new(
        payloads
            .into_iter()
            .map(|payload| Message::new("a/b", payload)),
    )
}

/// Answers requests by their body, and returns the list of all bodies.
fn serve<T: Into<Vec<u8>>>(
    mut answer: impl FnMut(&str) -> (u16, T) + 'static,
) -> Rc<RefCell<Vec<String>>> {
    let bodies = Rc::new(RefCell::new(Vec::new()));
    let recorded = Rc::clone(&bodies);
    mock::http(move |request| {
        let body = String::from_utf8(request.body.clone()).unwrap();
        let (status, text) = answer(&body);
        recorded.borrow_mut().push(body);
        Ok(Response::new(status, text))
    });
    bodies
}

/// Returns one letter for each outcome: d for done, r for retry and x for rejected.
fn deliver(influx: &mut Influx, batch: &Batch) -> String {
    let letter = |outcome| match outcome {
        Outcome::Done => 'd',
        Outcome::Retry(_) => 'r',
        Outcome::Rejected(_) => 'x',
    };
    influx
        .deliver(batch)
        .unwrap()
        .into_iter()
        .map(letter)
        .collect()
}

fn line(config: Value, payload: &str) -> Result<String, String> {
    let mut lines = Lines::default();
    configure(config)?
        .mapping
        .append(&Input::new(&Message::new("a/b", payload)), 7, &mut lines)?;
    Ok(String::from_utf8(lines.bytes).unwrap().trim_end().into())
}

#[test]
fn test_cases_pass() {
    cases::connector::<Influx>(
        include_str!("../config.json"),
        include_str!("../cases.jsonl"),
    );
}

#[test]
fn tags_can_name_the_publisher() {
    let bodies = serve(|_| (204, ""));
    mock::metadata([(0, Metadata::ClientId, "pump")]);
    let mut influx = configure(json!({"tags": {"device": "{client_id}"}})).unwrap();
    assert_eq!(deliver(&mut influx, &batch(["1"])), "d");
    let bodies = bodies.borrow().concat();
    assert!(bodies.contains(",device=pump "), "{bodies}");
}

#[test]
fn payloads_become_fields() {
    for (payload, fields) in [
        ("21\n", "value=21"),
        ("true", "value=true"),
        (
            r#"{"a": {"b": 1.50, "c": null}, "d": [1, 2]}"#,
            r#"a_b=1.50,d="[1, 2]""#,
        ),
        (
            r#"{"time": 1, "topic": "x", "a=1,b": "c"}"#,
            r#"a\=1\,b="c""#,
        ),
    ] {
        assert_eq!(
            line(json!({}), payload).unwrap(),
            format!("mqtt,topic=a/b {fields} 7")
        );
    }
    let many: Value = (0..1001)
        .map(|number| (number.to_string(), number))
        .collect();
    let deep = format!("{}1{}", r#"{"abc":"#.repeat(100), "}".repeat(100));
    for payload in [
        "",
        "NaN",
        "on",
        "null",
        "{}",
        r#"{"": 1}"#,
        r#"{"a_b": 1, "a": {"b": 2}}"#,
        &many.to_string(),
        &deep,
    ] {
        assert!(line(json!({}), payload).is_err(), "{payload}");
    }
}

#[test]
fn plain_values_can_have_a_field_per_type() {
    let config = json!({"tags": {}, "value_per_type": true});
    for (payload, field) in [
        ("12.5", "value=12.5"),
        ("true", "value_boolean=true"),
        ("[]", r#"value_string="[]""#),
        (r#""on""#, r#"value_string="on""#),
        (r#"{"value": true}"#, "value=true"),
    ] {
        assert_eq!(line(config.clone(), payload), Ok(format!("mqtt {field} 7")));
    }
}

#[test]
fn templates_and_types_select_the_values() {
    let config = json!({
        "measurement": "{topic.1}",
        "tags": {"z": "{topic.2}", "site": "{payload.site|default:null}"},
        "fields": {"n": "{payload.n}", "note": "{payload.note|default:null}"},
        "fields_from": "{payload.more}",
        "types": {"n": "integer", "raw": "string", "secret": "ignore"},
        "timestamp": "{payload.t|default:null}",
        "timestamp_unit": "us",
    });
    let full =
        r#"{"site": "x", "n": "3", "t": 5, "more": {"n": 9, "raw": {"a":1}, "secret": {"b": 1}}}"#;
    assert_eq!(
        line(config.clone(), full).unwrap(),
        r#"a,site=x,z=b n=3i,raw="{\"a\":1}" 5000"#
    );
    assert_eq!(
        line(config.clone(), r#"{"n": 1, "more": {}}"#).unwrap(),
        "a,z=b n=1i 7"
    );
    assert!(
        line(config.clone(), r#"{"more": {}}"#)
            .unwrap_err()
            .contains("{payload.n}")
    );
    assert!(
        line(config, r#"{"n": 1, "more": {}, "t": "1\nx"}"#)
            .unwrap_err()
            .contains("timestamp")
    );

    let text = json!({"tags": {}, "fields": {"state": "{payload}"}, "types": {"state": "string"}});
    assert_eq!(line(text, "on").unwrap(), r#"mqtt state="on" 7"#);
}

#[test]
fn invalid_configurations_are_explained() {
    for (config, expected) in [
        (json!({"url": "db:8086"}), "http://"),
        (json!({"url": "http://db/api/v2/write"}), "write endpoint"),
        (
            json!({"bucket": "b", "database": "d"}),
            "cannot be combined",
        ),
        (json!({"api": "v3"}), "needs database"),
        (json!({"api": "v2", "database": "d"}), "needs bucket"),
        (
            json!({"value_per_type": true, "types": {"value": "float"}}),
            "types.value",
        ),
        (json!({"org": "o"}), "org needs bucket"),
        (json!({"username": "u"}), "username and password"),
        (json!({"token": "t\n"}), "line break"),
        (json!({"measurement": "#"}), "comment"),
        (json!({"tags": {"a": "{topic.x}"}}), "tags.a: "),
        (json!({"tags": {"a": "b\\"}}), "backslash"),
        (json!({"fields": {"time": "1"}}), "reserves"),
        (json!({"fields": {"topic": "1"}}), "both a tag and a field"),
        (
            json!({"fields": {"a": "1"}, "types": {"b": "float"}}),
            "types.b",
        ),
        (json!({"timestamp_unit": "s"}), "needs timestamp"),
    ] {
        let error = configure(config).err().expect(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_configuration_selects_the_api() {
    for (config, url, authorization) in [
        (
            json!({"database": "a&b", "retention_policy": "r", "username": "u", "password": "p"}),
            "http://db:8086/write?db=a%26b&rp=r",
            "Basic dTpw",
        ),
        (
            json!({"url": "https://db/x/", "bucket": "b", "org": "o o", "token": "t"}),
            "https://db/x/api/v2/write?bucket=b&org=o%20o",
            "Token t",
        ),
        (
            json!({"api": "v3", "database": "d", "token": "t"}),
            "http://db:8086/api/v3/write_lp?db=d&precision=nanosecond",
            "Bearer t",
        ),
    ] {
        mock::http(move |request| {
            assert_eq!(request.url, url);
            assert!(
                request
                    .headers
                    .contains(&("authorization".into(), authorization.into()))
            );
            Ok(Response::new(204, ""))
        });
        assert_eq!(deliver(&mut configure(config).unwrap(), &batch(["1"])), "d");
    }
}

#[test]
fn only_errors_about_points_reject_messages() {
    for (status, body, expected) in [
        (
            400,
            r#"{"code":"invalid","message":"unable to parse 'x': missing fields"}"#,
            "x",
        ),
        (
            400,
            r#"{"error":"partial write of line protocol occurred"}"#,
            "x",
        ),
        (
            422,
            r#"{"message":"failure writing points to database"}"#,
            "x",
        ),
        (413, "", "x"),
        (
            422,
            "Adding a new database would exceed limit of 5 databases",
            "r",
        ),
        (400, "Client sent an HTTP request to an HTTPS server.", "r"),
        (200, "<html>", "r"),
        (401, "", "r"),
        (403, "", "r"),
        (404, "", "r"),
        (429, "", "r"),
        (500, "partial write", "r"),
        (503, "", "r"),
    ] {
        serve(move |_| (status, body));
        assert_eq!(
            deliver(&mut configure(json!({})).unwrap(), &batch(["1"])),
            expected,
            "{status} {body}"
        );
    }
}

#[test]
fn a_retry_sends_identical_lines_without_the_settled_ones() {
    let mut statuses = [413, 204, 503, 204].into_iter();
    let bodies = serve(move |_| (statuses.next().unwrap(), ""));
    let (mut influx, mut batch) = (configure(json!({})).unwrap(), batch(["1", "2", "3", "4"]));
    assert_eq!(deliver(&mut influx, &batch), "ddrr");
    batch.settled = vec![0, 1];
    assert_eq!(deliver(&mut influx, &batch), "dddd");
    let bodies = bodies.borrow();
    assert_eq!(bodies[0], bodies[1].clone() + &bodies[2]);
    assert_eq!(bodies[2], bodies[3]);
}

#[test]
fn a_slow_search_for_refused_points_stops_before_the_deadline() {
    serve(|_| {
        mock::pass(Duration::from_secs(7));
        (400, "partial write")
    });
    assert_eq!(
        deliver(&mut configure(json!({})).unwrap(), &batch(["1"; 4])),
        "xxrr"
    );
}

#[test]
fn large_batches_are_divided_and_stop_at_a_failure() {
    let mut statuses = [204, 503].into_iter();
    serve(move |_| (statuses.next().unwrap(), ""));
    let payload = format!("\"{}\"", "x".repeat(2 << 20));
    assert_eq!(
        deliver(&mut configure(json!({})).unwrap(), &batch([&*payload; 5])),
        "ddrrr"
    );
}

#[test]
fn errors_do_not_quote_the_credentials() {
    mock::http(|request| {
        let quoted = format!("invalid headers: {:?} for hidden", request.headers);
        Ok(Response::new(500, quoted))
    });
    for config in [
        json!({"database": "d", "token": "hidden"}),
        json!({"database": "d", "username": "u", "password": "hidden"}),
    ] {
        let outcomes = configure(config).unwrap().deliver(&batch(["1"]));
        let text = format!("{outcomes:?}");
        assert!(text.contains("invalid headers"), "{text}");
        assert!(
            !text.contains("hidden") && !text.contains("dTpoaWRkZW4"),
            "{text}"
        );
    }
}

#[test]
fn a_short_token_leaves_other_words_of_an_error_intact() {
    serve(|_| (500, "too late for Token t"));
    let mut influx = configure(json!({"database": "d", "token": "t"})).unwrap();
    let text = format!("{:?}", influx.deliver(&batch(["1"])));
    assert!(text.contains("too late for Token (secret)"), "{text}");
}
