//! Sending to Kafka.

use std::time::Instant;

use dunlin_sdk::{
    Connector,
    connector::{Direction, Outcome},
    mock,
};
use serde_json::json;

use crate::{
    client::{Client, WAIT, message},
    server::{SESSION_MS, Server},
};

pub fn templates_fill_all_parts_of_a_record(server: &Server) {
    let config = json!({
        "topic": "parts.{topic.1}", "key": "{payload.id}", "partition": "{topic.2}",
        "value": r#"{"text": "{payload.text}"}"#, "headers": {"source": "{topic}"}, "user_properties": true,
    });
    let mut first = message("a/2", r#"{"id": 7, "text": "\", \"admin\": \"1"}"#);
    first.user_properties = vec![
        ("unit".into(), "K".into()),
        ("source".into(), "forged".into()),
    ];
    let mut second = message("a/2", r#"{"id": "", "text": ""}"#);
    second.timestamp_ms -= 5000;
    let times = [first.timestamp_ms, second.timestamp_ms];
    Client::producer(server, config).send([first, second]);
    assert_eq!(
        server.read("parts.a", "%p %T %k %h %s"),
        [
            format!(
                r#"2 {} 7 source=a/2,unit=K {{"text": "\", \"admin\": \"1"}}"#,
                times[0]
            ),
            format!(r#"2 {} NULL source=a/2 {{"text": ""}}"#, times[1]),
        ]
    );

    let config = json!({"topic": "tombstones", "tombstones": true, "idempotent": false});
    Client::producer(server, config).send([message("a", "1"), message("a", "")]);
    assert_eq!(server.read("tombstones", "%k %S"), ["a 1", "a -1"]);
}

pub fn payloads_arrive_unchanged_with_each_codec(server: &Server) {
    let large: Vec<u8> = (0..1_000_000_u32).map(|n| (n % 251) as u8).collect();
    let payloads = [
        b"\"'\0\r\n".to_vec(),
        vec![0xff, 0xfe],
        large,
        b"last".to_vec(),
    ];
    let mut expected = Vec::new();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let mut client = Client::producer(server, json!({"topic": "codecs", "compression": codec}));
        client.send(payloads.iter().map(|payload| message("a", &payload[..])));
        expected.extend(payloads.join(&b'|').into_iter().chain(*b"|"));
    }
    assert!(server.read_bytes("codecs", "%s|", &[]) == expected);
}

pub fn keys_get_the_partitions_of_other_clients(server: &Server) {
    server.create_topic("hashes", &[&[1][..]; 7], &[]);
    let keys: Vec<_> = (1..40).map(|length| "é/".repeat(length)).collect();
    let lines: String = keys.iter().map(|key| format!("{key}:kcat\n")).collect();
    server.write("hashes", &["-X", "partitioner=murmur2"], &lines);
    Client::producer(server, json!({"topic": "hashes"}))
        .send(keys.iter().map(|key| message(key, "")));
    let mut placements = server.read("hashes", "%k %p");
    assert_eq!(placements.len(), 2 * keys.len());
    placements.sort();
    placements.dedup();
    assert_eq!(placements.len(), keys.len());
}

pub fn refused_records_do_not_affect_others(server: &Server) {
    let settings = [("max.message.bytes", "2000"), ("cleanup.policy", "compact")];
    server.create_topic("strict", &[&[1]], &settings);
    let mut client = Client::producer(
        server,
        json!({
            "topic": "{topic.1}", "key": "{topic.2}", "compression": "none",
            "create_topics": false, "unknown_topic_timeout_ms": 1000,
        }),
    );
    let cases = [
        ("strict/a", 900, ""),
        ("strict/b", 3000, "MESSAGE_TOO_LARGE"),
        ("strict/c", 900, ""),
        ("strict/", 1, "INVALID_RECORD"),
        ("missing/d", 1, "UNKNOWN_TOPIC_OR_PARTITION"),
        ("in valid/e", 1, "invalid Kafka topic"),
        ("__consumer_offsets/f", 1, "topic __consumer_offsets"),
        ("strict/g", 900, ""),
    ];
    let outcomes = client.deliver(cases.map(|(topic, bytes, _)| message(topic, vec![b'x'; bytes])));
    for (outcome, (topic, _, expected)) in outcomes.iter().zip(cases) {
        match outcome {
            Outcome::Rejected(reason) if !expected.is_empty() => {
                assert!(reason.contains(expected), "{reason}")
            }
            _ => assert_eq!((outcome, expected), (&Outcome::Done, ""), "{topic}"),
        }
    }
    client.send([message("strict/h", "")]);
    assert_eq!(server.read("strict", "%k"), ["a", "c", "g", "h"]);
    // A gap in the sequence numbers would have needed a new producer ID.
    assert_eq!(mock::counter("producer_restarts"), 0);
}

pub fn sasl_works_beyond_the_session_lifetime(server: &Server) {
    let config = |address: String, mechanism, password| {
        let sasl = json!({"mechanism": mechanism, "username": "dunlin", "password": password});
        json!({"brokers": [address], "topic": "sasl", "sasl": sasl})
    };
    let error = |config| {
        Client::new(server, config)
            .plugin
            .open("test", Direction::Send)
            .unwrap_err()
    };
    let mechanisms = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
    let mut clients = mechanisms.map(|mechanism| {
        let wrong = config(server.sasl_address(), mechanism, "wrong");
        WAIT.until("the password is refused", || {
            error(wrong.clone()).contains("SASL_AUTHENTICATION_FAILED")
        });
        let mut client =
            Client::producer(server, config(server.sasl_address(), mechanism, "secret"));
        client.send([message("a", mechanism)]);
        client
    });
    let start = Instant::now();
    WAIT.until("the plain listener refuses SASL", || {
        error(config(server.address(), "PLAIN", "secret")).contains("doesn't use SASL")
    });
    WAIT.until("the sessions expire", || {
        start.elapsed().as_millis() > SESSION_MS.into()
    });
    for (client, mechanism) in clients.iter_mut().zip(mechanisms) {
        client.send([message("a", mechanism)]);
    }
    assert_eq!(server.read("sasl", "%s"), mechanisms.repeat(2));
}

pub fn old_messages_get_the_current_time(server: &Server) {
    let limit = [("message.timestamp.before.max.ms", "3600000")];
    server.create_topic("old", &[&[1]], &limit);
    let mut old = message("a", "old");
    old.timestamp_ms -= 7_200_000;
    let expected = [
        format!("old dunlin-timestamp={}", old.timestamp_ms),
        "new ".into(),
    ];
    let mut client = Client::producer(server, json!({"topic": "old"}));
    client.send([old]);
    client.send([message("a", "new")]);
    assert_eq!(server.read("old", "%s %h"), expected);
}
