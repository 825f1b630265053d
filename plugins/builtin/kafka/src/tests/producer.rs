//! Reactions of the producer to errors.

use std::time::Duration;

use dunlin_sdk::{
    Connector, clock,
    connector::{Batch, Direction, Message, Metadata, Outcome},
    mock,
};
use serde_json::{Value, json};

use super::{configure, fake};
use crate::{
    Kafka,
    protocol::{code::Code, records::Header, wire::Reader},
};

fn open(config: Value) -> Kafka {
    let mut kafka = configure(config).unwrap();
    kafka.open("test", Direction::Send).unwrap();
    kafka
}

/// Delivers one message per topic. Returns `d` for done, `r` for retry and `x` for rejected.
fn deliver(kafka: &mut Kafka, id: u64, topics: &[&str]) -> String {
    let mut batch = Batch::new(topics.iter().map(|topic| Message::new(*topic, "1")));
    batch.id = id;
    let letter = |outcome| match outcome {
        Outcome::Done => 'd',
        Outcome::Retry(_) => 'r',
        Outcome::Rejected(_) => 'x',
    };
    kafka
        .deliver(&batch)
        .unwrap()
        .into_iter()
        .map(letter)
        .collect()
}

#[test]
fn headers_can_contain_the_message_id() {
    let _fake = fake::start();
    let mut kafka = open(json!({"topic": "t", "headers": {"id": "{message_id}"}}));
    mock::metadata([(1, Metadata::MessageId, "0b")]);
    // The first message has no ID.
    assert_eq!(deliver(&mut kafka, 1, &["a", "b"]), "xd");
}

#[test]
fn retry_repeats_the_identical_record_batch_at_the_new_leader() {
    let fake = fake::start();
    let mut kafka = open(json!({"topic": "t"}));
    fake.borrow_mut().answers = [None].into();
    assert_eq!(deliver(&mut kafka, 1, &["a", "b"]), "rr");
    fake.borrow_mut().brokers.reverse();
    fake.borrow_mut().answers = [Some(Code::DUPLICATE_SEQUENCE_NUMBER)].into();
    assert_eq!(deliver(&mut kafka, 1, &["a", "b"]), "dd");
    assert_eq!(deliver(&mut kafka, 2, &["c"]), "d");
    let fake = fake.borrow();
    assert_eq!(fake.sequences(), [(1, 0, 2), (1, 0, 2), (1, 2, 1)]);
    assert_eq!(fake.produced[0].2, fake.produced[1].2);
    assert_eq!((fake.produced[0].0, fake.produced[1].0), (1, 2));
}

#[test]
fn broken_sequence_changes_the_producer_id_of_one_partition() {
    for code in [
        Code::OUT_OF_ORDER_SEQUENCE_NUMBER,
        Code::UNKNOWN_PRODUCER_ID,
        Code::INVALID_PRODUCER_EPOCH,
    ] {
        let fake = fake::start();
        let mut kafka = open(json!({"topic": "{topic}"}));
        assert_eq!(deliver(&mut kafka, 1, &["a", "b"]), "dd");
        fake.borrow_mut().answers = [Some(code), Some(Code::REQUEST_TIMED_OUT)].into();
        assert_eq!(deliver(&mut kafka, 2, &["a", "b"]), "dd");
        assert_eq!(
            fake.borrow().sequences()[2..],
            [(1, 1, 1), (1, 1, 1), (2, 0, 1), (1, 1, 1)]
        );
    }
}

#[test]
fn refused_record_is_isolated_without_a_sequence_gap() {
    let fake = fake::start();
    let mut kafka = open(json!({"topic": "t"}));
    let (no, yes) = (Some(Code::INVALID_RECORD), Some(Code::NONE));
    fake.borrow_mut().answers = [no, no, yes, no, no].into();
    assert_eq!(deliver(&mut kafka, 1, &["a", "b", "c", "d"]), "dxdd");
    let expected = [(0, 4), (0, 2), (0, 1), (1, 2), (1, 1), (1, 1), (2, 1)];
    assert_eq!(
        fake.borrow().sequences(),
        expected.map(|(number, count)| (1, number, count))
    );
}

#[test]
fn sequence_numbers_of_a_possibly_written_batch_are_not_reused() {
    let fake = fake::start();
    let mut kafka = open(json!({"topic": "t"}));
    fake.borrow_mut().answers = [None, Some(Code::MESSAGE_TOO_LARGE), None].into();
    assert_eq!(deliver(&mut kafka, 1, &["a"]), "r");
    assert_eq!(deliver(&mut kafka, 1, &["a"]), "x");
    assert_eq!(deliver(&mut kafka, 2, &["b"]), "r");
    assert_eq!(deliver(&mut kafka, 3, &["c"]), "d");
    assert_eq!(
        fake.borrow().sequences(),
        [(1, 0, 1), (1, 0, 1), (2, 0, 1), (3, 0, 1)]
    );
}

#[test]
fn errors_that_an_operator_can_fix_are_never_final() {
    for code in [
        Code::TOPIC_AUTHORIZATION_FAILED,
        Code::NOT_ENOUGH_REPLICAS,
        Code::INVALID_TIMESTAMP,
        Code(999),
    ] {
        let fake = fake::start();
        let mut kafka = open(json!({"topic": "t"}));
        fake.borrow_mut().answers = [Some(code); 20].into();
        for _ in 0..2 {
            assert_eq!(deliver(&mut kafka, 1, &["a"]), "r");
            mock::pass(Duration::from_secs(3600));
        }
        fake.borrow_mut().answers.clear();
        assert_eq!(deliver(&mut kafka, 1, &["a"]), "d");
    }
}

#[test]
fn refused_timestamps_are_replaced_unless_the_option_forbids_it() {
    for (timestamp, is_replaced, has_header) in [
        ("auto", true, true),
        ("now", true, false),
        ("message", false, false),
    ] {
        let fake = fake::start();
        let mut kafka = open(json!({"topic": "t", "timestamp": timestamp}));
        let refused = Some(Code::INVALID_TIMESTAMP);
        fake.borrow_mut().answers = [None, refused, refused].into();
        let batch = Batch::new([Message {
            timestamp_ms: 7,
            ..Message::new("a", "1")
        }]);
        assert!(matches!(
            kafka.deliver(&batch).unwrap()[..],
            [Outcome::Retry(_)]
        ));
        mock::pass(Duration::from_secs(3600));
        let now = clock::wall().as_millis() as i64;
        assert_eq!(kafka.deliver(&batch), Ok(vec![Outcome::Done]));

        // Kafka may have written the first attempt, and recognizes it by these numbers.
        let fake = fake.borrow();
        assert_eq!(fake.sequences(), [(1, 0, 1); 4]);
        let bytes = &fake.produced[3].2;
        let header = Header::decode(bytes).unwrap().unwrap();
        let records = header.records(bytes).unwrap();
        let record = header.record(&mut Reader(&records)).unwrap();
        assert_eq!(record.timestamp, if is_replaced { now } else { 7 });
        assert_eq!(
            (record.key, record.value),
            (Some(&b"a"[..]), Some(&b"1"[..]))
        );
        let original = (&b"dunlin-timestamp"[..], &b"7"[..]);
        assert_eq!(
            record.headers,
            Vec::from_iter(has_header.then_some(original))
        );
    }
}

#[test]
fn a_long_timeout_reaches_kafka_and_stays_within_the_deadline() {
    let fake = fake::start();
    let mut kafka = open(json!({"topic": "t", "timeout_ms": 30_000}));
    assert_eq!(deliver(&mut kafka, 1, &["a"]), "d");
    assert_eq!(fake.borrow().produce_timeout_ms, 24_000);

    // Each address drops all packets.
    mock::tcp(|_, _| Ok(mock::Server::answering(|_| Vec::new()).accept()));
    let mut kafka = configure(json!({"topic": "t", "timeout_ms": 30_000})).unwrap();
    let start = clock::monotonic();
    assert!(kafka.open("test", Direction::Send).is_err());
    assert_eq!((clock::monotonic() - start).as_secs(), 55);
}

#[test]
fn only_destinations_from_messages_time_out() {
    let unknown = Code::UNKNOWN_TOPIC_OR_PARTITION;
    for (config, code, first, later) in [
        (json!({"topic": "{topic}"}), unknown, "rd", "xd"),
        (
            json!({"topic": "{topic}"}),
            Code::TOPIC_AUTHORIZATION_FAILED,
            "rd",
            "xd",
        ),
        (
            json!({"topic": "{topic}"}),
            Code::LEADER_NOT_AVAILABLE,
            "rd",
            "rd",
        ),
        (json!({"topic": "1"}), unknown, "rr", "rr"),
        (
            json!({"topic": "t", "partition": "{topic}"}),
            unknown,
            "rd",
            "xd",
        ),
        (json!({"topic": "t", "partition": "1"}), unknown, "rr", "rr"),
    ] {
        fake::start().borrow_mut().topic_errors.insert("1", code);
        let mut kafka = open(config);
        assert_eq!(deliver(&mut kafka, 1, &["1", "0"]), first);
        mock::pass(Duration::from_secs(30));
        assert_eq!(deliver(&mut kafka, 1, &["1", "0"]), later);
        assert_eq!(deliver(&mut kafka, 2, &["1", "0"]), later);
    }
}

#[test]
fn closed_connections_and_replaced_brokers_need_no_retry() {
    let fake = fake::start();
    let mut kafka = open(json!({"topic": "t"}));
    fake.borrow_mut().generation += 1;
    assert_eq!(deliver(&mut kafka, 1, &["a"]), "d");
    // Only the configured list contains the new broker.
    fake.borrow_mut().brokers = vec![3];
    assert_eq!(deliver(&mut kafka, 2, &["a"]), "d");
    assert_eq!(fake.borrow().sequences(), [(1, 0, 1), (1, 1, 1)]);
}

#[test]
fn missing_grant_names_the_advertised_address() {
    fake::start().borrow_mut().brokers = vec![9092, 1];
    let outcomes = open(json!({"topic": "t"})).deliver(&Batch::new([Message::new("a", "1")]));
    assert!(
        format!("{outcomes:?}").contains(r#"add \"kafka:9092\" to grants.tcp"#),
        "{outcomes:?}"
    );
}

#[test]
fn throttle_time_is_respected() {
    for throttle_ms in [500, 100_000] {
        let fake = fake::start();
        fake.borrow_mut().throttle_ms = throttle_ms;
        let mut kafka = open(json!({"topic": "t"}));
        assert_eq!(deliver(&mut kafka, 1, &["a"]), "d");
        assert!((0..20).any(|_| deliver(&mut kafka, 2, &["a"]) == "d"));
        let produced = &fake.borrow().produced;
        assert_eq!(
            (produced[1].1 - produced[0].1).as_millis(),
            throttle_ms as u128
        );
    }
}

#[test]
fn large_batches_are_split_and_oversized_records_rejected() {
    let fake = fake::start();
    let mut kafka = open(json!({"topic": "t", "max_record_bytes": 1_500_000}));
    let sizes = [400_000, 400_000, 400_000, 1_500_000, 1_200_000];
    let outcomes = kafka
        .deliver(&Batch::new(
            sizes.map(|size| Message::new("a", vec![0; size])),
        ))
        .unwrap();
    assert!(
        matches!(&outcomes[3], Outcome::Rejected(reason) if reason.contains("max_record_bytes"))
    );
    assert_eq!(fake.borrow().sequences(), [(1, 0, 2), (1, 2, 1), (1, 3, 1)]);
}

#[test]
fn outage_restarts_the_timeout_of_unknown_destinations() {
    let unknown = Code::UNKNOWN_TOPIC_OR_PARTITION;
    for (config, brokers_stop) in [
        (json!({"topic": "{topic}"}), true),
        (json!({"topic": "t", "partition": "{topic}"}), true),
        (json!({"topic": "{topic}"}), false),
    ] {
        let fake = fake::start();
        fake.borrow_mut().topic_errors.insert("1", unknown);
        let mut kafka = open(config);
        assert_eq!(deliver(&mut kafka, 1, &["1"]), "r");
        if brokers_stop {
            fake.borrow_mut().brokers.clear();
        } else {
            fake.borrow_mut()
                .topic_errors
                .insert("1", Code::LEADER_NOT_AVAILABLE);
        }
        assert_eq!(deliver(&mut kafka, 1, &["1"]), "r");
        mock::pass(Duration::from_secs(3600));
        fake.borrow_mut().brokers = vec![1, 2];
        fake.borrow_mut().topic_errors.insert("1", unknown);
        assert_eq!(deliver(&mut kafka, 1, &["1"]), "r");
        mock::pass(Duration::from_secs(30));
        assert_eq!(deliver(&mut kafka, 1, &["1"]), "x");
    }
}

#[test]
fn values_are_escaped_in_templates_that_look_like_json() {
    for (template, expected) in [
        (r#"{"a": "{payload}"}"#, r#"{"a": "x\"y"}"#),
        (r#"{{"a": "{payload}"}"#, r#"{"a": "x\"y"}"#),
        ("\n {{\n\"a\": \"{payload}\"}", r#""a": "x\"y"}"#),
        (r#" [{{"a": "{payload}"}]"#, r#"[{"a": "x\"y"}]"#),
        (r#""{payload}""#, r#""x\"y""#),
        (r#""{topic}","{payload}""#, r#""a","x"y""#),
        ("{topic}: {payload}", r#"a: x"y"#),
        ("{{{payload}}", r#"{x"y}"#),
    ] {
        let fake = fake::start();
        let mut kafka = open(json!({
            "topic": "t", "compression": "none", "key": template, "value": template, "headers": {"h": template},
        }));
        let outcomes = kafka.deliver(&Batch::new([Message::new("a", r#"x"y"#)]));
        assert_eq!(outcomes, Ok(vec![Outcome::Done]));
        let batch = String::from_utf8_lossy(&fake.borrow().produced[0].2).into_owned();
        assert_eq!(batch.matches(expected).count(), 3, "{template}: {batch:?}");
    }
}
