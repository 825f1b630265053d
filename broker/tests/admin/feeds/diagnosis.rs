//! Metrics, problems, explanations and traces of queues and streams.

use dunlin_codec::Qos;
use dunlin_testkit::managed::{get, succeed};
use dunlin_testkit::{Daemon, Events, LISTENER, families};
use serde_json::{Value, json};

use super::{WAIT, column, declare, expect_field, fill_dead_letters, publish, reject, worker};

/// Declares the queue `small`, and fills it.
fn fill_queue(daemon: &Daemon) {
    declare(
        daemon,
        "queues/small",
        json!({ "topics": ["small"], "max_bytes": "1 KiB" }),
    );
    let message = json!({ "topic": "small", "payload": "x".repeat(600), "qos": 1 });
    WAIT.until("a full queue", || {
        succeed(daemon, "POST", "publish", &message)["reason_code"] == 0x97
    });
}

/// Checks whether a message arrives, and that the steps of its explanation contain `text`.
#[track_caller]
fn expect_explanation(daemon: &Daemon, query: &str, arrives: bool, text: &str) {
    let answer = get(daemon, &format!("explain?{query}"));
    let steps = answer["steps"].as_array().expect("a list").iter();
    let steps =
        steps.map(|it| format!("{}: {}\n", it["title"], it["text"]).replace(['"', '\\'], ""));
    let steps = String::from_iter(steps);
    assert!(
        answer["arrives"] == arrives && steps.contains(text),
        "{query}: {steps}"
    );
}

#[test]
fn metrics_are_documented_and_follow_the_messages() {
    let daemon = Daemon::with("");
    declare(&daemon, "streams/log", json!({ "topics": ["jobs/#"] }));
    let mut worker = fill_dead_letters(&daemon, &["poison"]);
    publish(&daemon, "jobs/1", &["done", "open"]);
    worker.expect_message("jobs/1", b"done");
    for (name, value) in [
        ("acknowledged_total", 1),
        ("delivered_total", 3),
        ("messages", 1),
        ("inflight_messages", 1),
        ("workers", 1),
        ("dead_letters", 1),
        ("full", 0),
    ] {
        daemon.expect_metric(&format!("queue_{name}{{queue=\"jobs\"}}"), value);
    }
    daemon.expect_metric("stream_messages{stream=\"log\"}", 3);
    assert_eq!(daemon.metric("queued_messages"), 0);
    let (_, scraped) = daemon.http("GET", "/metrics", "");
    families::expect_clean(&scraped);
    let mut rows = families::rows(&scraped);
    rows.retain(|row| row.contains("| `queue` |") || row.contains("| `stream` |"));
    assert_eq!(rows, families::table("Queues and streams"));
}

#[test]
fn problems_last_until_their_cause_is_gone() {
    let daemon = Daemon::with("streams = [{ name = \"old\", topics = [\"jobs/#\"] }]\n");
    fill_dead_letters(&daemon, &["poison"]);
    fill_queue(&daemon);
    daemon.configure(LISTENER);
    succeed(&daemon, "POST", "reload", &Value::Null);
    let expect = |kinds: Value| {
        let problems = || get(&daemon, "overview")["attention"].take();
        WAIT.matching(problems, |it| column(it, "kind") == kinds)
    };
    let problems = expect(json!([
        "work_queue_dead_letters",
        "work_queue_full",
        "stream_undeclared"
    ]));
    assert_eq!(problems[1]["page"], json!(["queues", "small"]));
    succeed(
        &daemon,
        "POST",
        "queues/jobs/dead-letters/delete",
        &json!({ "all": true }),
    );
    succeed(&daemon, "POST", "queues/small/purge", &Value::Null);
    succeed(&daemon, "DELETE", "streams/old", &Value::Null);
    expect(json!([]));
}

#[test]
fn explanations_name_the_queues_and_streams_that_store_a_message() {
    let daemon = Daemon::with("");
    declare(&daemon, "queues/jobs", json!({ "topics": ["jobs/#"] }));
    declare(
        &daemon,
        "streams/log",
        json!({ "topics": ["jobs/#", "small"] }),
    );
    let _device = daemon.client("device");
    let query = "client=device&topic=jobs/1";
    expect_explanation(
        &daemon,
        query,
        true,
        "Matching subscribers: queue jobs (no workers), stream log.",
    );
    let _worker = worker(&daemon, "jobs");
    WAIT.until("the worker", || {
        get(&daemon, "queues/jobs")["workers"] != json!([])
    });
    expect_explanation(
        &daemon,
        query,
        true,
        "Queue jobs stores the message. Workers: 1.",
    );
    fill_queue(&daemon);
    expect_explanation(
        &daemon,
        "client=device&topic=small",
        false,
        "has reached 1 KiB (max_bytes), and refuses",
    );
}

#[test]
fn explanations_check_the_permission_to_consume_and_that_for_the_topic() {
    let daemon = Daemon::with("");
    for path in ["queues/jobs", "streams/log"] {
        declare(&daemon, path, json!({ "topics": ["jobs/#"] }));
    }
    for topic in ["$queue/jobs", "jobs/open"] {
        let rule = json!({ "clients": "all", "access": "read", "topic": topic });
        succeed(&daemon, "POST", "acl?confirm=true", &rule);
    }
    let _worker = worker(&daemon, "jobs");
    let consumes = "The subscription $queue/jobs consumes the queue jobs.";
    for (topic, arrives, text) in [
        ("$queue/jobs", true, consumes),
        ("$queue/jobs/jobs/open", true, consumes),
        ("jobs/open", true, consumes),
        ("$queue/jobs/jobs/secret", false, "\nPermission: "),
        ("$queue/jobs/other", false, "takes only jobs/#"),
        ("$stream/log", false, "must be allowed to read $stream/log"),
        ("$queue/typo", false, "No queue is called typo"),
    ] {
        let query = format!("client=worker&action=receive&topic={topic}");
        expect_explanation(&daemon, &query, arrives, text);
    }
}

#[test]
fn a_trace_follows_a_message_until_it_is_a_dead_letter() {
    let daemon = Daemon::with("");
    let settings = json!({ "topics": ["jobs/#"], "max_deliveries": 2, "retry_delay": "0s" });
    declare(&daemon, "queues/jobs", settings);
    declare(&daemon, "streams/log", json!({ "topics": ["jobs/#"] }));
    let mut trace = Events::open(&daemon, "trace?topic=jobs/%23");
    let mut expect = |expected: &str| {
        let packet = trace.next("packet");
        let fields = ["client_id", "packet", "note"].map(|it| packet[it].as_str().unwrap_or("-"));
        assert_eq!(fields.join(" | "), expected);
    };
    publish(&daemon, "jobs/1", &["poison"]);
    expect("publisher | PUBLISH | stored in queue jobs, stream log");
    let mut worker = worker(&daemon, "jobs");
    let explanation = "rejected by the worker: Unspecified error (0x80)";
    for (delivery, outcome) in [(1, "RETRY"), (2, "DEAD LETTER")] {
        expect(&format!(
            "worker | PUBLISH | from queue jobs, delivery {delivery}"
        ));
        reject(&mut worker);
        expect(&format!(
            "worker | {outcome} | queue jobs, delivery {delivery} failed: {explanation}"
        ));
    }
    expect_field(&daemon, "queues/jobs", "dead_letters", 1);
    let letter = get(&daemon, "queues/jobs/dead-letters")["dead_letters"][0].take();
    assert_eq!(letter["reason"], "rejected with 0x80");
    assert_eq!(letter["explanation"], explanation);
    let offset = expect_field(&daemon, "streams/log", "messages", 1)["first_offset"].take();
    let mut reader = daemon.client("reader");
    reader.subscribe("$stream/log@earliest", Qos::AtMostOnce);
    expect(&format!(
        "reader | PUBLISH | from stream log, offset {offset}"
    ));
}
