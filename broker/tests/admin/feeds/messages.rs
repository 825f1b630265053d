//! Messages of streams, and dead letters.

use std::time::UNIX_EPOCH;

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;
use dunlin_testkit::managed::{get, succeed};
use serde_json::{Value, json};

use super::{WAIT, column, declare, expect_error, expect_field, fill_dead_letters, publish};

/// Returns the payloads on each page of a list.
fn pages(daemon: &Daemon, path: &str, list: &str) -> Value {
    let (mut pages, mut after) = (Vec::new(), String::new());
    loop {
        let page = get(daemon, &format!("{path}&after={after}"));
        pages.push(column(&page[list], "payload"));
        match page["next"].as_str() {
            Some(next) => after = next.into(),
            None => return pages.into(),
        }
    }
}

#[test]
fn messages_of_a_stream_are_selected_by_filter_start_and_end() {
    let daemon = Daemon::with("");
    declare(&daemon, "streams/log", json!({ "topics": ["s/#"] }));
    publish(&daemon, "s/a", &["a1", "a2"]);
    publish(&daemon, "s/b", &["b1"]);
    let last = get(&daemon, "streams/log/messages")["messages"][2].take();
    let (offset, after_b1) = (&last["offset"], last["at"].as_u64().expect("a time") + 1);
    let now = || UNIX_EPOCH.elapsed().expect("a time").as_millis() as u64;
    WAIT.until("a later millisecond", || now() > after_b1 + 20);
    publish(&daemon, "s/a", &["a3"]);
    publish(&daemon, "s/c", &["c1"]);
    for (query, expected) in [
        (
            "limit=2".to_owned(),
            json!([["a1", "a2"], ["b1", "a3"], ["c1"]]),
        ),
        (
            "limit=3&filter=s/a&start=1h".into(),
            json!([["a1", "a2", "a3"]]),
        ),
        ("limit=2&start=last".into(), json!([["b1", "a3"], ["c1"]])),
        ("start=latest".into(), json!([[]])),
        ("end=2020-01-01".into(), json!([[]])),
        (
            "filter=s/b&start=2020-01-01T12:00:00%2B01:00".into(),
            json!([["b1"]]),
        ),
        ("end=1h".into(), json!([[]])),
        (
            format!("limit=1&end=offset:{offset}"),
            json!([["a1"], ["a2"]]),
        ),
        (
            format!("start=offset:{offset}&end={after_b1}000"),
            json!([["b1"]]),
        ),
        (format!("start={after_b1}000"), json!([["a3", "c1"]])),
    ] {
        let path = format!("streams/log/messages?{query}");
        assert_eq!(pages(&daemon, &path, "messages"), expected, "{query}");
    }
    for (path, error) in [
        ("log/messages?start=soon", (400, "start: ")),
        ("log/messages?end=1767225600000", (400, "append 000")),
        ("log/messages?start=offset:6", (400, "beyond the end")),
        ("log/messages?end=last", (400, "end: ")),
        ("log/messages?after=x", (400, "after: ")),
        ("other/messages", (404, "no stream is called other")),
    ] {
        expect_error(&daemon, &format!("GET streams/{path}"), Value::Null, error);
    }
    for (topic, expected) in [("s/%2B/x", json!(["log"])), ("%23", json!([]))] {
        let streams = get(&daemon, &format!("streams?topic={topic}"));
        assert_eq!(column(&streams["streams"], "name"), expected);
    }
}

#[test]
fn stored_values_keep_the_extremes_and_the_newest_and_continue_on_partitions() {
    let daemon = Daemon::with("");
    let settings = json!({ "topics": ["s/#"], "partitions": 3 });
    declare(&daemon, "streams/log", settings);
    let mut readings = [r#"{"t": 20, "rpm": 5}"#; 30];
    readings[7] = r#"{"t": -40}"#;
    readings[11] = "offline";
    readings[19] = r#"{"t": 500}"#;
    readings[29] = r#"{"t": 99.0}"#;
    publish(&daemon, "s/a", &readings);
    publish(&daemon, "s/b", &[r#"{"t": 9000}"#]);
    let values = |query: &str| get(&daemon, &format!("streams/log/values?filter=s/a&{query}"));

    let first = values("limit=1");
    assert_eq!(
        column(&first["points"], "text"),
        json!(["-40", "500", "99.0"])
    );
    let found = ["field", "fields", "messages", "numbers", "complete"].map(|name| &first[name]);
    assert_eq!(json!(found), json!(["t", ["t", "rpm"], 30, 29, true]));
    assert_eq!(first["latest"][0]["payload"], readings[29]);
    assert_eq!(values("field=rpm")["numbers"], 26);

    let after = format!(
        "start=1h&after={}",
        first["position"].as_str().expect("a position")
    );
    assert_eq!(values(&after)["messages"], 0);
    publish(&daemon, "s/a", &[r#"{"t": 7}"#]);
    assert_eq!(column(&values(&after)["points"], "value"), json!([7.0]));
}

#[test]
fn pages_cut_payloads_and_json_lines_do_not() {
    let daemon = Daemon::with("");
    declare(&daemon, "streams/log", json!({ "topics": ["a"] }));
    let long = "x".repeat(5000);
    publish(&daemon, "a", &[&long]);
    daemon
        .client("binary")
        .publish("a", &[0, 255], Qos::AtLeastOnce);
    let page = get(&daemon, "streams/log/messages")["messages"].take();
    assert_eq!(column(&page, "payload"), json!([long[..4096], null]));
    assert_eq!(column(&page, "payload_base64"), json!([null, "AP8="]));
    assert_eq!(column(&page, "bytes"), json!([5000, 2]));
    assert_eq!(column(&page, "client_id"), json!(["publisher", "binary"]));

    let (is_success, output) = crate::commands::dunlin(&daemon, &["streams", "export", "log"]);
    assert!(is_success, "{output}");
    let lines = Vec::from_iter(output.lines().map(crate::json));
    assert_eq!((lines.len(), &lines[0]["payload"]), (2, &json!(long)));
    assert_eq!(lines[1], page[1]);
    let path = "/api/v1/streams/log/messages?format=jsonl&limit=1";
    let (_, head, body) = daemon.http_with("GET", path, "", "");
    assert!(head.contains("application/jsonl"), "{head}");
    assert_eq!(body.matches("\"offset\"").count(), 1);
}

#[test]
fn the_summary_of_an_export_counts_the_expired_messages_of_its_topics() {
    let daemon = Daemon::with("");
    declare(&daemon, "streams/log", json!({ "topics": ["s/#"] }));
    // Expired messages only stay stored behind one that has not expired.
    publish(&daemon, "s/a", &["first"]);
    for topic in ["s/a", "s/b", "s/b"] {
        let brief = json!({ "topic": topic, "payload": "brief", "qos": 1, "expiry_seconds": 1 });
        succeed(&daemon, "POST", "publish", &brief);
    }
    publish(&daemon, "s/a", &["last"]);
    let export = |query: &str| {
        let path = format!("/api/v1/streams/log/messages?format=jsonl{query}");
        let (_, _, body) = daemon.http_with("GET", &path, "", "");
        let lines = body.lines().filter(|line| line.starts_with('{'));
        Vec::from_iter(lines.map(crate::json))
    };
    WAIT.until("the expiry", || export("").len() == 2);
    for (filter, messages, expired) in [("s/a", 2_usize, 1), ("s/b", 0, 2), ("%23", 2, 3)] {
        let lines = export(&format!("&summary=true&filter={filter}"));
        let summary = json!({ "expired": expired, "messages": messages });
        assert_eq!(lines[messages..], [summary], "{filter}");
    }
}

#[test]
fn dead_letters_are_listed_sent_again_and_deleted() {
    let daemon = Daemon::with("");
    let mut worker = fill_dead_letters(&daemon, &["1", "2", "3"]);
    let list = || pages(&daemon, "queues/jobs/dead-letters?limit=2", "dead_letters");
    assert_eq!(list(), json!([["1", "2"], ["3"]]));
    let letter = get(&daemon, "queues/jobs/dead-letters")["dead_letters"][1].take();
    let found = ["topic", "worker", "deliveries", "user_properties"].map(|field| &letter[field]);
    assert_eq!(json!(found), json!(["jobs/1", "worker", 1, []]));

    let post = |action, body| {
        succeed(
            &daemon,
            "POST",
            &format!("queues/jobs/dead-letters/{action}"),
            &body,
        )
    };
    assert_eq!(
        post("retry", json!({ "ids": [letter["id"]] }))["retried"],
        1
    );
    worker.expect_message("jobs/1", b"2");
    assert_eq!(list(), json!([["1", "3"]]));
    for body in [json!({}), json!({ "all": true, "ids": ["1"] })] {
        expect_error(
            &daemon,
            "POST queues/jobs/dead-letters/delete",
            body,
            (400, "set either"),
        );
    }
    assert_eq!(post("delete", json!({ "all": true }))["deleted"], 2);
    assert_eq!(list(), json!([[]]));
    expect_field(&daemon, "queues/jobs", "messages", 0);
}

#[test]
fn a_page_of_dead_letters_keeps_its_place_after_a_deletion() {
    let daemon = Daemon::with("");
    let _worker = fill_dead_letters(&daemon, &["1", "2", "3", "4"]);
    let first = get(&daemon, "queues/jobs/dead-letters?limit=2");
    let next = first["next"].as_str().expect("a cursor");
    let path = format!("queues/jobs/dead-letters?after={next}&skip=2");
    let selection = json!({ "ids": [get(&daemon, &path)["dead_letters"][0]["id"]] });
    succeed(
        &daemon,
        "POST",
        "queues/jobs/dead-letters/delete",
        &selection,
    );
    let second = get(&daemon, &path);
    assert_eq!(second["dead_letters"][0]["payload"], "4");
    assert_eq!(second["total"], 3);
}
