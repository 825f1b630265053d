//! Bytes of each frame, which later releases must keep reading.

use std::fmt::Debug;

use proptest::prelude::*;

use super::*;
use crate::definition::FeedKind;
use crate::management::{Command, ManageError, Reply, Selection};

const NOW: WallTime = WallTime(1000);

/// Checks the bytes of a frame in both directions. In `expected`, words with a `'` are texts that follow their length.
fn check<F: Frame + Debug>(frame: &F, expected: &str) {
    let mut bytes = Vec::new();
    for word in expected.split(' ') {
        match word.strip_prefix('\'') {
            Some(text) => put_bytes(&mut bytes, text.as_bytes()),
            None => bytes.extend(
                (0..word.len())
                    .step_by(2)
                    .map(|at| u8::from_str_radix(&word[at..at + 2], 16).unwrap()),
            ),
        }
    }
    let read = F::get(NOW, &mut &bytes[..]).unwrap();
    for frame in [frame, &read] {
        let mut written = Vec::new();
        frame.put(NOW, &mut written);
        assert_eq!(written, bytes, "{frame:?}");
    }
}

#[test]
fn requests_keep_their_bytes() {
    let id = FeedId::new(FeedKind::Queue, "q").unwrap();
    let consumer = || Consumer {
        client_id: "c".into(),
        filter: Some("#".into()),
        ..Consumer::default()
    };
    let (epoch, offset) = (1, 2);
    let read = |cursor| Request::Read(consumer(), cursor);
    let retry = Command::RetryDeadLetters(Selection::Ids(vec!["x".into()]));
    for (request, expected) in [
        (Request::Watch, "01"),
        (Request::Consume(consumer(), 10), r##"02 '["c","#"] 000a"##),
        (
            read(Cursor::Time(2)),
            r##"03 '["c","#"] 00 0000000000000000 0000000000000002"##,
        ),
        (
            read(Cursor::Offset { epoch, offset }),
            r##"03 '["c","#"] 01 0000000000000001 0000000000000002"##,
        ),
        (
            read(Cursor::LastValues { epoch, offset }),
            r##"03 '["c","#"] 02 0000000000000001 0000000000000002"##,
        ),
        (Request::Manage(Command::Status), r#"04 '"status""#),
        (
            Request::Manage(retry),
            r#"04 '{"retry_dead_letters":{"ids":["x"]}}"#,
        ),
    ] {
        check(&(id.clone(), request), &format!("{expected} '$queue.q"));
    }
}

#[test]
fn offers_keep_their_bytes() {
    let parts = MessageParts {
        publisher: REMOTE_PUBLISHER,
        qos: Qos::AtLeastOnce,
        retain: false,
        expires: Some(NOW + Duration::from_millis(5)),
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload: b"payload",
    };
    let items = vec![Item {
        message: Message::new(parts, &mut Vec::new()),
        number: 3,
        deliveries: 2,
        is_expired: false,
    }];
    let expired = Item {
        is_expired: true,
        ..items[0].clone()
    };
    let item = "0000000000000003 00000002 01 00 0000000000000005 't ' ' 'payload";
    check(
        &FrameToConsumer::Messages {
            items: vec![expired, items[0].clone()],
            next: 4,
        },
        &format!("09 0000000000000004 01 {item} 00 {item}"),
    );
    let opened = Opened {
        epoch: 1,
        from: 2,
        end: 3,
        has_last_values: true,
        has_expired: false,
    };
    for (offer, expected) in [
        (FrameToConsumer::Filters(vec!["a".into()]), r#"01 '["a"]"#),
        (
            FrameToConsumer::Opened(opened),
            "02 0000000000000001 0000000000000002 0000000000000003 01",
        ),
        (
            FrameToConsumer::Messages { items, next: 4 },
            "03 0000000000000004 0000000000000003 00000002 01 00 0000000000000005 't ' ' 'payload",
        ),
        (FrameToConsumer::Evicted, "04"),
        (FrameToConsumer::Recall, "06"),
        (FrameToConsumer::Suspect, "07"),
        (
            FrameToConsumer::Pulled {
                has_more: true,
                has_nearer_consumer: false,
            },
            "08 01 00",
        ),
        (
            FrameToConsumer::Reply(Reply::Count(7)),
            r#"05 '{"count":7}"#,
        ),
        (
            FrameToConsumer::Reply(Reply::Failed(ManageError::NotFound)),
            r#"05 '{"failed":"not_found"}"#,
        ),
    ] {
        check(&offer, expected);
    }
}

#[test]
fn answers_keep_their_bytes() {
    for (outcome, expected) in [
        (Outcome::Accepted, "0000"),
        (Outcome::Rejected(0x80), "0180"),
        (Outcome::Discarded(0x99), "0299"),
        (Outcome::Unreadable, "0300"),
        (Outcome::Returned, "0400"),
        (Outcome::Lost, "0500"),
        (Outcome::TooLarge, "0600"),
    ] {
        check(
            &Answer::Settled(vec![(1, outcome)]),
            &format!("01 0000000000000001 {expected}"),
        );
    }
    for (answer, expected) in [
        (Answer::Permitted, "02"),
        (Answer::Stop, "03"),
        (Answer::Next, "04"),
        (Answer::Leave, "05"),
        (Answer::Renew(1), "06 0000000000000001"),
        (Answer::Rewind(2), "07 0000000000000002"),
        (Answer::Pause, "08"),
        (Answer::Pull(3), "09 0003"),
        (
            Answer::Reached(ClientProgress {
                skipped_below: 4,
                current: 5,
            }),
            "0a 0000000000000004 0000000000000005",
        ),
    ] {
        check(&answer, expected);
    }
}

#[test]
fn a_request_starts_with_the_tenant_of_its_consumer() {
    let consumer = Consumer {
        client_id: "c".into(),
        filter: Some("f".into()),
        tenant: Some("t".into()),
        wants_expired: false,
    };
    let request = (
        FeedId::new(FeedKind::Queue, "q").unwrap(),
        Request::Consume(consumer, 10),
    );
    check(&request, r#"06 't 02 '["c","f"] 000a '$queue.q"#);
}

#[test]
fn a_last_byte_asks_for_expired_messages_and_confirms_them() {
    let consumer = Consumer {
        wants_expired: true,
        ..Consumer::default()
    };
    let id = FeedId::new(FeedKind::Stream, "s").unwrap();
    let zero = "0000000000000000";
    check(
        &(id, Request::Read(consumer, Cursor::Time(0))),
        &format!(r#"03 '["",null] 00 {zero} {zero} '$stream.s 01"#),
    );
    let opened = Opened {
        has_expired: true,
        ..Opened::default()
    };
    check(
        &FrameToConsumer::Opened(opened),
        &format!("02 {zero} {zero} {zero} 00 01"),
    );
}

/// Checks that a frame in arbitrary bytes has an encoding that can be read again.
fn check_arbitrary<F: Frame>(mut bytes: &[u8]) {
    if let Ok(frame) = F::get(NOW, &mut bytes) {
        let mut written = Vec::new();
        frame.put(NOW, &mut written);
        assert!(F::get(NOW, &mut &written[..]).is_ok());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 4096, ..ProptestConfig::default() })]

    /// Most bytes are small, because kinds and lengths are.
    #[test]
    fn random_bytes_are_decoded_safely(
        kind in 0..11_u8,
        rest in prop::collection::vec(prop_oneof![12 => Just(0), 2 => 0..6_u8, 1 => any::<u8>()], 0..80),
    ) {
        let bytes = [vec![kind], rest].concat();
        check_arbitrary::<(FeedId, Request)>(&bytes);
        check_arbitrary::<FrameToConsumer>(&bytes);
        check_arbitrary::<Answer>(&bytes);
    }
}
