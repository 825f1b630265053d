//! Receiving from Kafka.

use std::{io::Write, process::Stdio};

use dunlin_sdk::{Qos, connector::Message, mock};
use serde_json::json;

use crate::{
    client::{Client, WAIT, payloads},
    server::Server,
};

pub fn records_become_messages(server: &Server) {
    server.create_topic("in", &[&[1], &[1]], &[]);
    let options = ["-p", "1", "-Z", "-H", "site=north", "-H", "binary=\x01"];
    server.write("in", &options, "a/b:1\nc:\n#:wildcard\n:no key\n");
    let consume = json!({
        "mqtt_topic": "{topic}/{partition}/{offset}/{property.site}/{key}",
        "start": "earliest", "qos": 0, "retain": true, "user_properties": true,
    });
    let expected = [
        ("in/1/0/north/a/b", "1"),
        ("in/1/1/north/c", ""),
        ("", "wildcard"),
        ("", "no key"),
    ];
    let expected = expected.map(|(topic, payload)| Message {
        qos: Qos::AtMostOnce,
        retain: true,
        user_properties: vec![("site".into(), "north".into())],
        ..Message::new(topic, payload)
    });
    assert_eq!(Client::consumer(server, "in", consume).receive(4), expected);

    let mut client = Client::consumer(server, "in", json!({"skip_tombstones": true}));
    server.write("in", &["-p", "1", "-Z"], "a:\na:2\n");
    assert_eq!(payloads(&client.receive(1)), ["2"]);
}

pub fn each_codec_is_read(server: &Server) {
    let values: Vec<_> = (0..1000).map(|n| format!("{n:0100}")).collect();
    let lines: String = values.iter().map(|value| format!("a:{value}\n")).collect();
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        // Kafka's Java code compresses the records in one topic, and kcat those in the other.
        for (by_kafka, by_kcat) in [(codec, "none"), ("producer", codec)] {
            let topic = format!("{by_kafka}-{by_kcat}");
            server.create_topic(&topic, &[&[1]], &[("compression.type", by_kafka)]);
            server.write(&topic, &["-z", by_kcat], &lines);
            let messages =
                Client::consumer(server, &topic, json!({"start": "earliest"})).receive(1000);
            assert!(payloads(&messages) == values, "{topic}");
        }
    }
}

pub fn only_committed_messages_are_not_repeated(server: &Server) {
    server.create_topic("commits", &[&[1]], &[]);
    server.write("commits", &["-z", "lz4"], "a:1\na:2\na:3\na:4\n");
    let consumer = || Client::consumer(server, "commits", json!({"start": "earliest"}));
    let mut first = consumer();
    assert_eq!(payloads(&first.receive(2)), ["1", "2"]);
    assert_eq!(payloads(&first.poll(1)), ["3"]);
    assert_eq!(payloads(&consumer().receive(1)), ["3"]);
    let stored = ["-o", "stored", "-X", "group.id=commits"];
    assert_eq!(server.read_bytes("commits", "%s", &stored), b"4");
}

pub fn latest_loses_nothing_after_the_first_start(server: &Server) {
    server.create_topic("latest", &[&[1]], &[]);
    server.write("latest", &[], "a:old\n");
    drop(Client::consumer(server, "latest", json!({})));
    server.add_partitions("latest", 2);
    server.write("latest", &["-p", "0"], "a:0\n");
    server.write("latest", &["-p", "1"], "a:1\n");
    let mut client = Client::consumer(server, "latest", json!({}));
    server.add_partitions("latest", 3);
    server.write("latest", &["-p", "2"], "a:2\n");
    let mut messages = client.receive(3);
    messages.sort_by(|a, b| a.payload.cmp(&b.payload));
    assert_eq!(payloads(&messages), ["0", "1", "2"]);
}

pub fn deleted_records_are_skipped(server: &Server) {
    server.create_topic("deleted", &[&[1]], &[]);
    let mut client = Client::consumer(server, "deleted", json!({}));
    server.write("deleted", &[], "a:0\na:1\na:2\na:3\n");
    server.delete_records("deleted", 2);
    assert_eq!(payloads(&client.receive(2)), ["2", "3"]);
    assert_eq!(mock::counter("offset_resets"), 1);
}

pub fn aborted_transactions_are_skipped(server: &Server) {
    server.create_topic("transactions", &[&[1]], &[]);
    let id = ["-X", "transactional.id=test", "-m", "120"];
    server.write("transactions", &id, "a:first\n");
    let mut kcat = server.kcat(&["-P", "-t", "transactions"]);
    let mut kcat = kcat.args(id).stdin(Stdio::piped()).spawn().unwrap();
    // kcat reads its input in blocks.
    kcat.stdin
        .as_ref()
        .unwrap()
        .write_all(&b"aborted\n".repeat(2000))
        .unwrap();
    WAIT.until("the transaction has records", || {
        let options = ["-X", "isolation.level=read_uncommitted"];
        server
            .read_bytes("transactions", "%s", &options)
            .ends_with(b"aborted")
    });
    kcat.kill().unwrap();
    kcat.wait().unwrap();
    // A new producer with the same ID aborts the open transaction.
    server.write("transactions", &id, "a:second\n");
    server.write("transactions", &[], "a:third\n");
    let messages =
        Client::consumer(server, "transactions", json!({"start": "earliest"})).receive(3);
    assert_eq!(payloads(&messages), ["first", "second", "third"]);
}
