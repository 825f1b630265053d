//! Refused logins and messages: in `drops`, in traces, as problems, and in the output of commands.

use std::time::{SystemTime, UNIX_EPOCH};

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::{Daemon, Events, LISTENER, Wait};
use serde_json::{Value, json};

use crate::commands::dunlin;

const ACL: &str = "topic readwrite water/#\ntopic deny water/valve\n";

fn daemon() -> Daemon {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("acl"), ACL).expect("a file");
    Daemon::prepared(directory, &format!("access.acl_file = \"acl\"\n{LISTENER}"))
}

fn get(daemon: &Daemon, path: &str) -> Value {
    let (status, text) = daemon.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{text}");
    serde_json::from_str(&text).expect("JSON")
}

/// Waits until the overview has a problem of this kind, and returns it.
fn expect_problem(daemon: &Daemon, kind: &str) -> Value {
    Wait::seconds(30).every_ms(50).ok(|| {
        let overview = get(daemon, "overview");
        let mut problems = overview["attention"].as_array().expect("a list").iter();
        if let Some(problem) = problems.find(|problem| problem["kind"] == kind) {
            return Ok(problem.clone());
        }
        Err(format!("{}", overview["attention"]))
    })
}

#[test]
fn all_reasons_are_listed_with_their_latest_time() {
    let daemon = daemon();
    let mut pump = daemon.client("pump");
    pump.publish("water/valve", b"x", Qos::AtLeastOnce);
    for n in 0..20 {
        pump.publish(&format!("oil/{n}"), b"x", Qos::AtLeastOnce);
    }
    let mut other = daemon.client("other");
    other.publish("$SYS/mine", b"x", Qos::AtLeastOnce);
    let before = SystemTime::now().duration_since(UNIX_EPOCH);
    pump.publish("water/valve", b"x", Qos::AtLeastOnce);
    let all = get(&daemon, "drops?limit=5");
    assert_eq!((&all["total"], &all["omitted"]), (&json!(22), &json!(0)));
    assert_eq!(all["reasons"], json!(["Publish denied", "Publish refused"]));
    let latest = &all["drops"][0];
    assert_eq!(latest["text"], "acl:2: this rule denies it");
    assert_eq!(latest["count"], 2);
    assert_eq!(latest["address"], "127.0.0.1");
    let at = latest["at"].as_u64().expect("a time");
    assert!(u128::from(at) >= before.expect("a time").as_millis());
    let node = latest["node"].as_str().expect("a name");
    for (query, total) in [
        ("client=PUMP", 21),
        ("client=127.0.0.1", 22),
        ("reason=publish+refused", 1),
        ("reason=acl:2", 1),
        ("client=other&reason=denied", 0),
        (&format!("node={node}"), 22),
    ] {
        let found = get(&daemon, &format!("drops?{query}"));
        assert_eq!(found["total"], total, "{query}");
    }
    let (_, output) = dunlin(&daemon, &["drops", "--client", "pump", "--limit", "1"]);
    for part in ["ADDRESS", "127.0.0.1", "acl:2", "1 of 21 shown"] {
        assert!(output.contains(part), "{output}");
    }
}

#[test]
fn denied_deliveries_are_counted_with_their_own_topic() {
    let directory = tempfile::tempdir().expect("a directory");
    let acl = "topic readwrite water/#\ntopic write oil/#\ntopic write gas/#\n";
    std::fs::write(directory.path().join("acl"), acl).expect("a file");
    let daemon = Daemon::prepared(directory, &format!("access.acl_file = \"acl\"\n{LISTENER}"));
    let mut reader = daemon.client("reader");
    reader.subscribe("#", Qos::AtLeastOnce);
    let mut pump = daemon.client("pump");
    for topic in ["oil/1", "gas/1", "gas/1", "water/1"] {
        pump.publish(topic, b"x", Qos::AtLeastOnce);
    }
    reader.expect_message("water/1", b"x");
    let found = get(&daemon, "drops?reason=delivery+denied");
    let drops = found["drops"].as_array().expect("a list");
    assert_eq!(drops.len(), 2, "{found}");
    for (topic, count) in [("oil/1", 1), ("gas/1", 2)] {
        let is_listed = |entry: &Value| entry["topic"] == topic && entry["count"] == count;
        assert!(drops.iter().any(is_listed), "{found}");
    }
}

#[test]
fn a_trace_shows_refusals_that_mqtt_3_hides() {
    let daemon = daemon();
    let mut pump = daemon.client_with(&Connect {
        version: Version::Mqtt311,
        client_id: "pump",
        clean_start: true,
        ..Connect::default()
    });
    let mut trace = Events::open(&daemon, "trace?client=pump");
    let mut expect = |packets: &[&str], note: Option<&str>| {
        for name in packets {
            let packet = trace.next("packet");
            assert_eq!(packet["packet"], *name, "{packet}");
            assert_eq!(packet["note"].as_str(), note, "{packet}");
        }
    };
    let denied = Some("denied: acl:2: this rule denies it");
    pump.publish("water/valve", b"x", Qos::AtLeastOnce);
    expect(&["PUBLISH", "PUBACK"], denied);
    pump.publish("water/valve", b"x", Qos::ExactlyOnce);
    expect(&["PUBLISH", "PUBREC"], denied);
    expect(&["PUBREL", "PUBCOMP"], None);
    // Two messages with QoS 0 in one write, of which only the second is denied.
    pump.send_bytes(b"\x30\x09\0\x07water/a\x30\x0d\0\x0bwater/valve");
    expect(&["PUBLISH"], Some("no matching subscribers"));
    expect(&["PUBLISH"], denied);
    pump.subscribe("water/valve", Qos::AtMostOnce);
    let unreadable = "denied: acl:2: this rule denies it (water/valve)";
    expect(&["SUBSCRIBE", "SUBACK"], Some(unreadable));
    let mut wall = daemon.client("wall");
    wall.subscribe("water/a", Qos::AtMostOnce);
    pump.publish("water/a", b"x", Qos::AtLeastOnce);
    expect(&["PUBLISH", "PUBACK"], None);
}

#[test]
fn steps_after_the_stop_are_not_reached() {
    let daemon = daemon();
    let mut pump = daemon.client("pump");
    pump.subscribe("water/#", Qos::AtMostOnce);
    let (_, output) = dunlin(&daemon, &["explain", "pump", "water/valve"]);
    assert!(output.contains("STOP  Permission"), "{output}");
    assert!(output.ends_with("Subscribers: not reached\n"), "{output}");
}

#[test]
fn a_shared_client_id_is_a_problem() {
    let daemon = Daemon::with("");
    let mut clients = vec![daemon.client("twin"), daemon.client("twin")];
    assert_eq!(get(&daemon, "overview")["attention"], json!([]));
    clients.extend((0..4).map(|_| daemon.client("twin")));
    let problem = expect_problem(&daemon, "shared_client_id");
    assert_eq!(problem["title"], "Several devices use the client ID twin");
    assert_eq!(problem["page"][0], "refused");
    let listed = &get(&daemon, "drops?client=twin")["drops"][0];
    assert_eq!(listed["reason"], "Connection taken over");
    assert_eq!(listed["count"], 5);
}

#[test]
fn repeated_login_failures_are_a_problem() {
    let daemon = Daemon::with("access.allow_anonymous = false\n");
    for n in 0..10 {
        let (_, reason) = daemon.ask(&Connect {
            version: Version::Mqtt5,
            client_id: &format!("sensor-{n}"),
            ..Connect::default()
        });
        assert_eq!(reason, ReasonCode::NotAuthorized);
    }
    let problem = expect_problem(&daemon, "login_failures");
    assert_eq!(problem["title"], "Logins from 127.0.0.1 keep failing");
    assert_eq!(get(&daemon, "drops?reason=client+refused")["total"], 10);
}
