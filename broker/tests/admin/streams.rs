//! Event streams for the dashboard: statistics, topics and traces.

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, Events};
use serde_json::{Value, json};

#[test]
fn events_contain_statistics_and_drops() {
    let daemon = Daemon::with("");
    let mut events = Events::open(&daemon, "events");
    assert_eq!(events.next("overview")["attention"], json!([]));
    let mut client = daemon.client("one");
    client.subscribe("a", Qos::AtMostOnce);
    client.publish("$SYS/mine", b"x", Qos::AtLeastOnce);
    let drop = events.next("drop");
    assert_eq!(
        (&drop["client_id"], &drop["topic"]),
        (&json!("one"), &json!("$SYS/mine"))
    );
    let figures = loop {
        let figures = events.next("figures");
        if figures["clients"] == 1 {
            break figures;
        }
    };
    assert!(
        figures["at"]
            .as_u64()
            .is_some_and(|at| at > 1_600_000_000_000)
    );
    // The statistics sent in the event stream are also part of the history in the API path `overview`.
    let (_, overview) = daemon.http("GET", "/api/v1/overview", "");
    let overview: Value = serde_json::from_str(&overview).expect("JSON");
    let clients = overview["figures"]["clients"].as_array().expect("samples");
    assert!(clients.contains(&json!(1)), "{overview}");
    assert_eq!(overview["nodes"][0]["clients"], 1);
}

#[test]
fn topics_are_streamed_with_their_latest_message() {
    let daemon = Daemon::with("");
    let mut topics = Events::open(&daemon, "topics?filter=a/%23");
    let mut client = daemon.client("one");
    client.publish("b", b"not this", Qos::AtMostOnce);
    for payload in [&b"1"[..], b"2", &[0, 255]] {
        client.publish("a/x", payload, Qos::AtLeastOnce);
    }
    let last = loop {
        let shown = topics.next("topics");
        let [topic] = &shown.as_array().expect("a list")[..] else {
            panic!("more than one topic: {shown}");
        };
        if topic["count"] == 3 {
            break topic.clone();
        }
    };
    assert_eq!(last["topic"], "a/x");
    assert_eq!(last["payload_base64"], "AP8=");
    assert_eq!((&last["bytes"], &last["qos"]), (&json!(2), &json!(1)));
    assert_eq!(daemon.http("GET", "/api/v1/topics?filter=a%23", "").0, 400);
}

#[test]
fn a_trace_contains_packets_and_optionally_payloads() {
    let daemon = Daemon::with("");
    let mut one = Events::open(&daemon, "trace?client=one");
    let mut topic = Events::open(&daemon, "trace?topic=a/%2B&payloads=true");
    let mut client = daemon.client("one");
    client.subscribe("a/b", Qos::AtMostOnce);
    let mut other = daemon.client("other");
    other.publish("a/b", b"hello", Qos::AtLeastOnce);
    client.expect_message("a/b", b"hello");
    let next_packet = |events: &mut Events| {
        let packet = events.next("packet");
        let text = |key: &str| packet[key].as_str().unwrap_or("-").to_owned();
        ["client_id", "direction", "packet", "topic", "payload"]
            .map(text)
            .join(" ")
    };
    assert_eq!(next_packet(&mut one), "one in SUBSCRIBE a/b -");
    assert_eq!(next_packet(&mut one), "one out SUBACK - -");
    assert_eq!(next_packet(&mut one), "one out PUBLISH a/b -");
    assert_eq!(next_packet(&mut topic), "other in PUBLISH a/b hello");
    assert_eq!(next_packet(&mut topic), "one out PUBLISH a/b hello");
    for bad in [
        "trace",
        "trace?client=a&topic=b",
        "trace?topic=a%23",
        "trace?client=",
    ] {
        assert_eq!(
            daemon.http("GET", &format!("/api/v1/{bad}"), "").0,
            400,
            "{bad}"
        );
    }
}
