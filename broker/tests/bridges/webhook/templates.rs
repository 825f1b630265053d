//! Webhooks with templates, including the examples in the guide.

use std::net::TcpListener;
use std::time::{SystemTime, UNIX_EPOCH};

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, LISTENER, binary};
use serde_json::{Value, json};

use super::{answer, answer_with_body};
use crate::dead_letters::expect_dead_letter;

/// Starts a broker with a webhook whose URL is the test's server, followed by `path`. The webhook waits for batches of
/// exactly `batch` messages.
fn start(path: &str, batch: usize, keys: &str) -> (TcpListener, Daemon) {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let near = Daemon::start(&format!(
        "{LISTENER}[[webhooks]]\nurl = \"http://{}{path}\"\nbatch_messages = {batch}\n\
         batch_delay = \"1h\"\nrestart_pause = \"50ms\"\n{keys}\n",
        server.local_addr().expect("an address")
    ));
    near.expect_metric("subscriptions", 1);
    (server, near)
}

/// Returns the keys of a webhook in the guide, without its URL and batch settings.
fn example(name: &str) -> String {
    let guide = include_str!("../../../docs/guides/webhooks.md");
    let start = guide.find(&format!("[[webhooks]]\nname = \"{name}\""));
    let lines = guide[start.expect("an example")..].lines().skip(1);
    let lines = lines.take_while(|line| !line.is_empty() && *line != "```");
    let lines = lines.filter(|line| !line.starts_with("url") && !line.starts_with("batch_"));
    lines.collect::<Vec<_>>().join("\n")
}

fn json_lines(body: &str) -> Vec<Value> {
    assert!(body.ends_with('\n'), "{body}");
    let parse = |line| serde_json::from_str(line).expect("a line of JSON");
    body.lines().map(parse).collect()
}

#[test]
fn clickhouse_gets_one_row_for_each_valid_message() {
    let keys = example("clickhouse").replace("|default:null", "");
    let (server, near) = start("/", 3, &keys);
    let (mut here, mut dead) = (near.client("here"), near.client("dead"));
    dead.subscribe("dead", Qos::AtLeastOnce);
    here.publish("sensors/\"a\"", br#"{"celsius": 21.50}"#, Qos::AtLeastOnce);
    here.publish("sensors/b", b"1}\n{", Qos::AtLeastOnce);
    here.publish("sensors/c", b"{\"celsius\": [\n1]}", Qos::AtLeastOnce);
    let request = answer(&server, "200 OK");
    let rows = json_lines(&request.body);
    let rooms: Vec<_> = rows.iter().map(|row| &row["room"]).collect();
    assert_eq!(rooms, ["\"a\"", "c"]);
    assert!(request.body.contains(": 21.50}"), "{}", request.body);
    let reason = "body_template: {payload.celsius}: the payload is not valid JSON";
    expect_dead_letter(&mut dead, "clickhouse", "sensors/b", b"1}\n{", reason);
}

#[test]
fn elasticsearch_gets_only_failed_documents_again() {
    let (server, near) = start("/_bulk", 3, &example("elasticsearch"));
    let (mut here, mut dead) = (near.client("here"), near.client("dead"));
    dead.subscribe("dead", Qos::AtLeastOnce);
    for payload in [b"1", b"2", b"3"] {
        here.publish("events/a", payload, Qos::AtLeastOnce);
    }
    let stored = json!({"create": {"status": 201}});
    let failed = |status, kind| json!({"create": {"status": status, "error": {"type": kind}}});
    let items = [failed(429, "busy"), stored.clone(), failed(400, "mapping")];
    let response = json!({"errors": true, "items": items}).to_string();
    let first = answer_with_body(&server, "200 OK", &response);
    assert!(
        first.head.contains("application/x-ndjson"),
        "{}",
        first.head
    );
    let lines = json_lines(&first.body);
    assert_eq!((lines.len(), &lines[5]["event"]), (6, &json!(3)));
    expect_dead_letter(&mut dead, "elasticsearch", "events/a", b"3", "mapping");
    let complete = json!({"errors": false, "items": [stored]}).to_string();
    for response in ["<html>", &complete] {
        let again = answer_with_body(&server, "200 OK", response);
        assert_eq!(json_lines(&again.body), lines[..2]);
    }
    let metric = "bridge_messages_total{bridge=\"elasticsearch\",direction=\"out\"}";
    near.expect_metric(metric, 2);
}

#[test]
fn slack_gets_one_request_for_each_message() {
    let (server, near) = start("/", 2, &example("slack"));
    let (mut here, payloads) = (near.client("here"), ["fire\n", "\", \"type\": \"mrkdwn"]);
    for payload in payloads {
        here.publish("alarms/a", payload.as_bytes(), Qos::AtLeastOnce);
    }
    for payload in payloads {
        let body: Value = serde_json::from_str(&answer(&server, "200 OK").body).expect("JSON");
        let expected = json!({"type": "plain_text", "text": format!("alarms/a: {payload}")});
        assert_eq!(body["blocks"][0]["text"], expected);
    }
}

#[test]
fn messages_for_different_urls_stay_in_order() {
    let keys = "name = \"app\"\ntopics = [\"#\"]\npath_template = \"/{topic}\"\nmethod = \"PUT\"\n\
        header_templates = { X-Qos = \"{qos}\" }\nbody_template = \"{payload}\"\ncontent_type = \"text/x\"";
    let (server, near) = start("/in", 4, keys);
    let mut here = near.client("here");
    for (topic, payload) in [("a", b"1"), ("a", b"2"), ("b/?", b"3"), ("a", b"4")] {
        here.publish(topic, payload, Qos::AtLeastOnce);
    }
    for (status, path, body) in [
        ("200 OK", "a", "[1,2]"),
        ("503 Service Unavailable", "b%2F%3F", "[3]"),
        ("200 OK", "b%2F%3F", "[3]"),
        ("200 OK", "a", "[4]"),
    ] {
        let request = answer(&server, status);
        let head = request.head;
        assert!(head.starts_with(&format!("PUT /in/{path} ")), "{head}");
        assert!(
            head.contains("x-qos: 1\r\n") && head.contains("content-type: text/x\r\n"),
            "{head}"
        );
        assert_eq!(request.body, body);
    }
}

#[test]
fn the_timestamp_survives_a_crash() {
    let now = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("a time")
            .as_millis()
    };
    let keys = "name = \"app\"\ntopics = [\"a\"]\nbody_template = \"{timestamp}\"\nbody_format = \"single\"";
    let (server, mut near) = start("/", 1, keys);
    let earliest = now();
    near.client("here").publish("a", b"", Qos::AtLeastOnce);
    let first = answer(&server, "503 Service Unavailable").body;
    assert!((earliest..=now()).contains(&first.parse().expect("a number")));
    // The second message is only stored, because the first one is still being retried.
    near.client("here").publish("a", b"", Qos::AtLeastOnce);
    let latest = now();
    near.crash();
    // Discard the retries of the old process.
    server.set_nonblocking(true).expect("a socket");
    while server.accept().is_ok() {}
    server.set_nonblocking(false).expect("a socket");
    near.start_again();
    assert_eq!(answer(&server, "200 OK").body, first);
    let second = answer(&server, "200 OK").body;
    assert!((earliest..=latest).contains(&second.parse().expect("a number")));
}

#[test]
fn templates_and_dead_letters_get_the_id_and_the_publisher() {
    let keys = "name = \"app\"\ntopics = [\"a\"]\nbody_format = \"single\"\ndead_letter_topic = \"dead\"\n\
        body_template = \"[{message_id}, {client_id}, {username|default:null}]\"";
    let (server, near) = start("/", 1, keys);
    let (mut here, mut dead) = (near.client("pump"), near.client("dead"));
    dead.subscribe("dead", Qos::AtLeastOnce);
    let ids = ["200 OK", "400 Bad Request"].map(|status| {
        here.publish("a", b"x", Qos::AtLeastOnce);
        let body = answer(&server, status).body;
        let (id, client_id, username): (String, String, Value) =
            serde_json::from_str(&body).expect("JSON");
        assert_eq!((id.len(), &*client_id, username), (32, "pump", Value::Null));
        id
    });
    assert_ne!(ids[0], ids[1]);
    let frame = dead.expect_message("dead", b"x");
    let publish = frame.publish();
    let properties: Vec<_> = publish.properties.user_properties().collect();
    assert_eq!(properties[0], ("dunlin-dead-letter-message-id", &*ids[1]));
    assert_eq!(properties[2], ("dunlin-dead-letter-client-id", "pump"));
}

#[test]
fn check_shows_the_position_of_errors_but_no_secrets() {
    for (key, expected) in [
        (
            "body_template = '{\"a\": {topic.0}}'",
            "numbered from 1 at column 14:\n",
        ),
        ("path_template = '/hunter2/{topic|x}'", "at column 17"),
        (
            "header_templates = { X = { from_env = 'PATH' } }",
            "header_templates.X: needs text",
        ),
        (
            "path_template = '/hunter2/${topic}'",
            "path_template: ${topic} puts a \"$\" before the value",
        ),
        (
            "path_template = '/hunter2/{topic}'\nheader_templates = { X = 'hunter2 {qos}' }",
            "path_template = \"(secret)\"",
        ),
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        let toml = format!(
            "{LISTENER}[[webhooks]]\nname = \"app\"\ntopics = [\"#\"]\nurl = \"http://127.0.0.1/hunter2\"\n{key}\n"
        );
        std::fs::write(directory.path().join("dunlin.toml"), toml).expect("a file");
        let output = std::process::Command::new(binary())
            .args(["check", "--config", "dunlin.toml"])
            .current_dir(directory.path())
            .output()
            .expect("the binary runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert!(
            text.contains(expected) && !text.contains("hunter2"),
            "{text}"
        );
        assert_eq!(
            output.status.success(),
            expected.contains("(secret)") || expected.contains('$'),
            "{text}"
        );
    }
}
