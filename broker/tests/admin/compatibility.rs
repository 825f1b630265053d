//! Compatibility with earlier releases: no API field, metric or `$SYS` topic may disappear. The tests of `dunlin-cli`
//! and `dunlin-config` check commands and configuration keys.
//!
//! `released.txt` lists everything that was released. For a new release, add the lines that these tests print with
//! `--nocapture`. Only remove a line together with an upgrade step in the changelog.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use dunlin_codec::{Packet, Qos};
use dunlin_testkit::released::expect_all;
use dunlin_testkit::{Daemon, families, released};
use serde_json::Value;

use super::json;

/// Time limit to receive all `$SYS` topics, which the broker in this test publishes every second.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the names of the metrics from the tables in their reference, which another test compares with the broker.
#[test]
fn metrics_are_compatible() {
    let sections = [
        "On every node",
        "Bridges and webhooks",
        "Queues and streams",
        "Plugins",
        "In a cluster",
    ];
    let rows = sections.into_iter().flat_map(families::table);
    let found = rows.flat_map(|row| {
        let cells: Vec<_> = row.split('|').map(|cell| cell.trim().to_owned()).collect();
        let name = cells[1].trim_matches('`').to_owned();
        let labels = cells[3].split(", ").filter(|label| !label.is_empty());
        let labels = labels.map(|label| format!("{name} by {}", label.trim_matches('`')));
        let mut lines: Vec<_> = labels.collect();
        lines.push(format!("{name} {}", cells[2]));
        lines
    });
    expect_all("metric", &found.collect());
}

#[test]
fn system_topics_are_compatible() {
    let daemon = Daemon::with("sys.interval = \"1s\"\n");
    let mut client = daemon.client("watcher");
    client.subscribe("$SYS/#", Qos::AtMostOnce);
    let (start, released) = (Instant::now(), released::lines("topic"));
    let mut found = BTreeSet::new();
    while released.iter().any(|topic| !found.contains(*topic)) && start.elapsed() < TOPICS_TIMEOUT {
        if let Packet::Publish(message) = client.receive().packet() {
            found.insert(message.topic.to_owned());
        }
    }
    expect_all("topic", &found);
}

/// Adds the fields of a schema in `openapi.json` to `found`, such as `.clients[].node string`.
fn add_fields(document: &Value, schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    if let Some(name) = schema["$ref"].as_str() {
        let schema = document.pointer(name.trim_start_matches('#'));
        add_fields(document, schema.expect("a schema"), path, found);
    }
    // The schema of a nullable field is an `anyOf` of the field's type and null, or lists both as its `type`.
    let either = schema["anyOf"].as_array().into_iter().flatten();
    for schema in either.filter(|schema| schema["type"] != "null") {
        add_fields(document, schema, path, found);
    }
    for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
        add_fields(document, schema, &format!("{path}.{name}"), found);
    }
    match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("array") => add_fields(document, &schema["items"], &format!("{path}[]"), found),
        Some(kind) => {
            found.insert(format!("{path} {kind}"));
        }
        None => {}
    }
}

/// Reads the paths and fields of the API from `openapi.json`, which another test compares with actual responses.
#[test]
fn the_api_is_compatible() {
    let daemon = Daemon::with("store = \"memory\"\n");
    let (_, text) = daemon.http("GET", "/api/v1/openapi.json", "");
    let document = json(&text);
    let mut found = BTreeSet::new();
    for (path, operations) in document["paths"].as_object().expect("paths") {
        let path = path.trim_start_matches("/api/v1/");
        for (method, operation) in operations.as_object().expect("operations") {
            let request = format!("{} {path}", method.to_uppercase());
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let parameters = parameters.filter(|parameter| parameter["in"] == "query");
            let names = parameters.filter_map(|parameter| parameter["name"].as_str());
            found.extend(names.map(|name| format!("{request}?{name}")));
            let answers = operation["responses"].as_object().expect("answers");
            for (status, answer) in answers.iter().filter(|(status, _)| *status != "default") {
                found.insert(format!("{request} {status}"));
                let schema = &answer["content"]["application/json"]["schema"];
                add_fields(&document, schema, &format!("{request} "), &mut found);
            }
            let body = &operation["requestBody"]["content"]["application/json"]["schema"];
            for name in body["properties"].as_object().into_iter().flatten() {
                found.insert(format!("{request} with {}", name.0));
            }
        }
    }
    expect_all("api", &found);
}
