//! Tests with a simulated cluster. `tests/kafka` uses a real one.

use std::time::Duration;

use dunlin_sdk::{
    Connector, cases,
    connector::{Batch, Direction, Message, PollLimits},
    mock, tcp,
};
use serde_json::{Value, json};

use crate::{
    Kafka,
    protocol::{
        code::Code,
        compression::Compression,
        records::{self, Sequence},
    },
};

mod fake;
mod producer;
mod wire;

const LIMITS: PollLimits = PollLimits {
    max_messages: 10,
    max_bytes: 100,
    wait: Duration::ZERO,
};

fn configure(mut config: Value) -> Result<Kafka, String> {
    if config["brokers"].is_null() {
        config["brokers"] = json!(["kafka:3", "kafka:1"]);
    }
    cases::configure(&config.to_string())
}

fn consumer() -> Kafka {
    configure(json!({"consume": {"topics": ["in"], "mqtt_topic": "{key}"}})).unwrap()
}

/// Returns a record batch with three records that have the key `k` and the value `value`.
fn log() -> Vec<u8> {
    let records = [(0, &b"\x02k\x0avalue\0"[..]); 3].into_iter();
    records::encode(records, Sequence::NONE, Compression::None).unwrap()
}

#[test]
fn test_cases_pass() {
    cases::connector::<Kafka>(
        include_str!("../../config.json"),
        include_str!("../../cases.jsonl"),
    );
}

#[test]
fn invalid_configurations_name_the_option() {
    for (config, expected) in [
        (json!({"brokers": []}), "brokers"),
        (json!({"brokers": ["kafka"]}), "HOST:PORT"),
        (json!({"topic": "a/b"}), "topic: invalid Kafka topic"),
        (json!({"partition": "-1"}), "partition"),
        (json!({"key": "{{{topic}: 1}"}), "key: "),
        (json!({"headers": {"a": "{'a': '{topic}'}"}}), "headers: "),
        (json!({"value": "\u{feff}{\"a\": \"{topic}\"}"}), "value: "),
        (json!({"key": "{key}"}), "unknown placeholder"),
        (json!({"value": "{\"a\": {payload}"}), "value: "),
        (
            json!({"consume": {"topics": ["a"], "mqtt_topic": "a/#"}}),
            "consume.mqtt_topic",
        ),
        (
            json!({"consume": {"topics": ["a"], "mqtt_topic": "{ky}"}}),
            "expected key, partition, offset",
        ),
        (
            json!({"consume": {"topics": ["a"], "mqtt_topic": "{client_id}"}}),
            "only available for messages that connectors and webhooks send",
        ),
    ] {
        let error = configure(config).err().unwrap();
        assert!(error.contains(expected), "{error}");
    }
    assert!(
        consumer()
            .check(Direction::Send)
            .unwrap_err()
            .contains("`topic`")
    );
    assert_eq!(consumer().check(Direction::Receive), Ok(()));
}

#[test]
fn offsets_are_committed_only_by_commit_and_at_the_new_coordinator() {
    let fake = fake::start();
    fake.borrow_mut().log = log();
    let mut kafka = consumer();
    kafka.open("test", Direction::Receive).unwrap();
    assert_eq!(
        kafka.poll(LIMITS).unwrap(),
        vec![Message::new("k", "value"); 3]
    );
    assert_eq!(kafka.poll(LIMITS).unwrap(), []);
    assert_eq!(fake.borrow().committed, Some(0));
    fake.borrow_mut().brokers.reverse();
    kafka.commit().unwrap();
    assert_eq!(fake.borrow().committed, Some(3));

    // Kafka deletes offsets that are never committed again.
    fake.borrow_mut().committed = None;
    mock::pass(Duration::from_secs(3600));
    assert_eq!(kafka.poll(LIMITS).unwrap(), []);
    assert_eq!(fake.borrow().committed, Some(3));
}

#[test]
fn commit_for_an_unknown_partition_is_repeated() {
    let fake = fake::start();
    let refuse = |on: bool| {
        fake.borrow_mut().commit_error = on.then_some(Code::UNKNOWN_TOPIC_OR_PARTITION);
    };
    fake.borrow_mut().log = log();
    let mut kafka = consumer();
    refuse(true);
    let error = kafka.open("test", Direction::Receive).unwrap_err();
    assert!(
        error.contains("cannot commit the offset of topic in"),
        "{error}"
    );
    refuse(false);
    kafka.open("test", Direction::Receive).unwrap();
    assert_eq!(fake.borrow().committed, Some(0));

    assert_eq!(kafka.poll(LIMITS).unwrap().len(), 3);
    refuse(true);
    kafka.commit().unwrap();
    assert_eq!(fake.borrow().committed, Some(0));
    refuse(false);
    assert_eq!(kafka.poll(LIMITS).unwrap(), []);
    assert_eq!(fake.borrow().committed, Some(3));
}

#[test]
fn a_missing_topic_is_read_again_only_if_its_offsets_are_gone() {
    let fake = fake::start();
    fake.borrow_mut().log = log();
    let mut kafka = consumer();
    kafka.open("test", Direction::Receive).unwrap();
    assert_eq!(kafka.poll(LIMITS).unwrap().len(), 3);
    kafka.commit().unwrap();
    fake.borrow_mut().end = Some(3);
    for (committed, expected) in [(Some(3), 0), (None, 3)] {
        fake.borrow_mut().topic_errors = [("in", Code::UNKNOWN_TOPIC_OR_PARTITION)].into();
        fake.borrow_mut().committed = committed;
        mock::pass(Duration::from_secs(2));
        assert!(kafka.poll(LIMITS).unwrap_err().contains("UNKNOWN_TOPIC"));
        fake.borrow_mut().topic_errors.clear();
        assert_eq!(kafka.poll(LIMITS).unwrap().len(), expected);
    }
}

#[test]
fn a_shorter_log_is_read_again_only_if_its_offsets_are_gone() {
    for (committed, expected) in [(Some(4), 0), (None, 3)] {
        let fake = fake::start();
        (fake.borrow_mut().log, fake.borrow_mut().end) = (log(), Some(3));
        fake.borrow_mut().committed = Some(4);
        let mut kafka = consumer();
        kafka.open("test", Direction::Receive).unwrap();
        fake.borrow_mut().committed = committed;
        assert_eq!(kafka.poll(LIMITS).unwrap(), []);
        assert_eq!(kafka.poll(LIMITS).unwrap().len(), expected);
        kafka.commit().unwrap();
        assert_eq!(fake.borrow().committed, Some(3));
    }
    assert_eq!(mock::counter("offset_resets"), 2);
}

#[test]
fn connection_errors_name_the_operation_and_each_address_once() {
    let refused = tcp::Error::Failed("cannot connect to 127.0.0.1:1: refused".into());
    for (address, error, expected) in [
        ("127.0.0.1:1", refused.clone(), "cannot connect: refused"),
        ("kafka:1", refused, "cannot connect to 127.0.0.1:1: refused"),
        ("kafka:1", tcp::Error::TimedOut, "cannot connect: timed out"),
    ] {
        mock::tcp(move |_, _| Err(error.clone()));
        let mut kafka = configure(json!({"brokers": [address], "topic": "t"})).unwrap();
        let expected = format!("Kafka broker {address}: {expected}");
        assert_eq!(kafka.open("test", Direction::Send), Err(expected));
    }
}

#[test]
fn poll_respects_the_size_limit_but_returns_a_larger_message() {
    fake::start().borrow_mut().log = log();
    let mut kafka = consumer();
    kafka.open("test", Direction::Receive).unwrap();
    let counts = [1, 12, 12].map(|max_bytes| {
        kafka
            .poll(PollLimits {
                max_bytes,
                ..LIMITS
            })
            .unwrap()
            .len()
    });
    assert_eq!(counts, [1, 2, 0]);
}

#[test]
fn damaged_record_batch_is_not_skipped() {
    let fake = fake::start();
    fake.borrow_mut().log = log();
    fake.borrow_mut().log[70] ^= 1;
    let mut kafka = consumer();
    kafka.open("test", Direction::Receive).unwrap();
    let error = kafka.poll(LIMITS).unwrap_err();
    assert_eq!(
        error,
        "cannot read topic in, partition 0 at offset 0: wrong checksum"
    );
    fake.borrow_mut().log = log();
    assert_eq!(kafka.poll(LIMITS).unwrap().len(), 3);
}

#[test]
fn damaged_responses_cause_no_panic() {
    let run = |damage| {
        let fake = fake::start();
        (fake.borrow_mut().log, fake.borrow_mut().damage) = (log(), damage);
        let mut sender = configure(json!({"topic": "out"})).unwrap();
        let mut receiver = consumer();
        let results = [
            sender.open("test", Direction::Send),
            sender
                .deliver(&Batch::new([Message::new("a", "1")]))
                .map(drop),
            receiver.open("test", Direction::Receive),
            receiver.poll(LIMITS).map(drop),
            receiver.commit(),
        ];
        (
            results.iter().all(Result::is_ok),
            fake.borrow().response_bytes,
        )
    };
    let (works, bytes) = run(None);
    assert!(works);
    let damages =
        (0..bytes).flat_map(|position| [1, 0x7f, 0x80, 0xff].map(|mask| (position, mask)));
    assert!(damages.filter(|damage| !run(Some(*damage)).0).count() > 0);
}
