//! Checks that the encoding of each kind of change never changes, because all later releases have to read it.

mod backlogs;
mod groups;

use std::borrow::Cow;
use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

use dunlin_codec::{PacketId, Qos};
use dunlin_session::{Identifiers, Message, MessageId, MessageParts, SessionId, Will};
use dunlin_time::{ClockReading, WallTime};

use super::{RecordError, RecordReader};
use crate::{
    Change, DecodedRecords, DeliveryState, EntryKey, QueueEntry, QueuedDelivery, RetainedChange,
    SessionRecord, StoreState, SubscriptionFlags, SubscriptionState,
};

const ID: PacketId = NonZeroU16::new(300).unwrap();

fn message(id: u64) -> Message {
    message_with(id, &[])
}

fn message_with(id: u64, provenance: &[u8]) -> Message {
    let parts = MessageParts {
        publisher: SessionId::new(0, 3),
        qos: Qos::ExactlyOnce,
        retain: true,
        expires: Some(WallTime(1000)),
        topic: "t/1",
        forwarded: &[1, 1],
        provenance,
        payload: b"on",
    };
    let message = Message::new(parts, &mut Vec::new());
    message.set_id(MessageId::from_u64(id).unwrap());
    message
}

fn stamped(id: u64) -> Message {
    let message = message(id);
    message.set_stamp(300);
    message
}

fn entry(message: u64, flow: DeliveryState) -> QueueEntry {
    QueueEntry {
        message: MessageId::from_u64(message),
        identifiers: Identifiers::One(NonZeroU32::new(7).unwrap()),
        state: flow,
        qos: Qos::ExactlyOnce,
        retain: true,
        group: None,
    }
}

fn queued() -> Cow<'static, [QueuedDelivery]> {
    let session = SessionId::new(0, 200);
    let entry = entry(0, DeliveryState::Pending);
    vec![QueuedDelivery { session, entry }].into()
}

fn will() -> Will {
    Will {
        delay: Duration::from_secs(9),
        expiry: Some(0),
        qos: Qos::AtLeastOnce,
        retain: true,
        topic: "w".into(),
        forwarded: [].into(),
        payload: (*b"gone").into(),
    }
}

fn subscription() -> SubscriptionState {
    SubscriptionState {
        flags: SubscriptionFlags::new(Qos::AtLeastOnce, true, false, false),
        identifier: NonZeroU32::new(5),
    }
}

fn record() -> SessionRecord {
    let mut record = SessionRecord::new("c".into(), 60, Some(will()));
    record.set_disconnected_at(Some(WallTime(4)));
    record.subscriptions.push(("a/+".into(), subscription()));
    record.received.insert(ID);
    record.queue.push_back(entry(1, DeliveryState::Pending));
    record.queue.push_back(entry(2, DeliveryState::Sent(ID)));
    record
        .queue
        .push_back(entry(0, DeliveryState::PubrecReceived(ID)));
    record
}

fn changes() -> Vec<(Change<'static>, &'static str)> {
    let session = SessionId::new(0, 200);
    let packet_id = ID;
    let entry = EntryKey {
        message: MessageId::from_u64(6),
        group: None,
    };
    vec![
        (
            Change::Identified {
                session,
                identity: "u1:a".into(),
            },
            "16c8010475313a61",
        ),
        (
            Change::SessionCreated {
                session,
                client_id: "c".into(),
                expiry: u32::MAX,
                will: Some(Cow::Owned(will())),
            },
            "01c8010163ffffffff0f0109010501770004676f6e65",
        ),
        (
            Change::SessionResumed {
                session,
                expiry: 1,
                will: None,
            },
            "02c8010100",
        ),
        (
            Change::SessionDisconnected {
                session,
                at: WallTime(128),
                expiry: 2,
                will: true,
            },
            "03c80180010201",
        ),
        (Change::SessionEnded { session }, "04c801"),
        (
            Change::Subscribed {
                session,
                filter: "a/+".into(),
                subscription: subscription(),
            },
            "05c80103612f2b0505",
        ),
        (
            Change::Unsubscribed {
                session,
                filter: "a/+".into(),
            },
            "06c80103612f2b",
        ),
        (
            Change::Published {
                message: Cow::Owned(message(6)),
                retained: RetainedChange::Set,
                queued: queued(),
            },
            "07060306e90703742f31020101026f6e0101c801060107",
        ),
        (
            Change::Enqueued {
                message: MessageId::from_u64(6).unwrap(),
                queued: queued(),
            },
            "080601c801060107",
        ),
        (
            Change::RetainedCleared {
                topic: "t/1".into(),
            },
            "0903742f31",
        ),
        (Change::PublishReceived { session, packet_id }, "0ac801ac02"),
        (Change::PubrelReceived { session, packet_id }, "0bc801ac02"),
        (
            Change::Sent {
                session,
                entry,
                packet_id,
            },
            "0cc801ac020600",
        ),
        (Change::PubrecReceived { session, packet_id }, "0dc801ac02"),
        (Change::PubcompReceived { session, packet_id }, "0ec801ac02"),
        (Change::Dequeued { session, entry }, "0fc8010600"),
        (Change::WillCleared { session }, "10c801"),
        (
            Change::MessageSnapshot {
                message: Cow::Owned(message(6)),
                retained: true,
            },
            "11060306e90703742f31020101026f6e01",
        ),
        (
            Change::Published {
                message: Cow::Owned(stamped(6)),
                retained: RetainedChange::Set,
                queued: queued(),
            },
            "14ac0207060306e90703742f31020101026f6e0101c801060107",
        ),
        (
            Change::MessageSnapshot {
                message: Cow::Owned(stamped(6)),
                retained: true,
            },
            "14ac0211060306e90703742f31020101026f6e01",
        ),
        (
            Change::SessionSnapshot {
                session,
                record: Cow::Owned(record()),
            },
            "12c80101633c0109010501770004676f6e65050103612f2b050501ac020301060107000206010701ac020006010702ac02",
        ),
        (
            Change::Clock(ClockReading {
                wall: WallTime(128),
                system_ms: 1,
            }),
            "13800101",
        ),
    ]
}

/// Returns changes that are encoded with a prefix or as several changes, and their encoding.
fn composite_changes() -> Vec<(Change<'static>, &'static str)> {
    let stamped = message_with(6, b"abc");
    stamped.set_stamp(300);
    let mut identified = SessionRecord::new("c".into(), 60, None);
    identified.identity = Some("u1:a".into());
    identified.subscriptions.push(("t".into(), subscription()));
    vec![
        (
            Change::SessionSnapshot {
                session: SessionId::new(0, 200),
                record: Cow::Owned(identified),
            },
            "12c80101633c0000010174050500 00 16c8010475313a61",
        ),
        (
            Change::Published {
                message: Cow::Owned(message_with(6, b"abc")),
                retained: RetainedChange::Set,
                queued: queued(),
            },
            "1503616263 07060306e90703742f31020101026f6e0101c801060107",
        ),
        (
            Change::MessageSnapshot {
                message: Cow::Owned(stamped),
                retained: true,
            },
            "1503616263 14ac02 11060306e90703742f31020101026f6e01",
        ),
    ]
}

#[test]
fn provenance_and_identity_have_their_own_kinds() {
    for (change, expected) in composite_changes() {
        let mut bytes = Vec::new();
        change.write(&mut bytes);
        assert_eq!(hex(&bytes), expected.replace(' ', ""), "{change:?}");
        let mut state = StoreState::recovering();
        state.read(&bytes, 1, &mut Vec::new()).unwrap();
        for message in state.messages.values().flat_map(|it| &it.message) {
            assert_eq!(message.provenance(), b"abc");
        }
        for session in state.sessions.values() {
            assert_eq!(session.identity.as_deref(), Some("u1:a"));
        }
    }
}

#[test]
fn decoded_records_have_the_effect_of_reading_them() {
    let describe = |state: &StoreState| {
        let totals = (state.live_bytes, state.retained.len());
        format!("{totals:?} {:?} {:?}", state.sessions, state.messages)
    };
    let mut expected = StoreState::recovering();
    let mut records = Vec::new();
    for (change, _) in changes() {
        let mut bytes = Vec::new();
        change.write(&mut bytes);
        expected.read(&bytes, 1, &mut Vec::new()).unwrap();
        records.push(bytes);
        let mut decoded = DecodedRecords::new(1);
        for bytes in &records {
            decoded.push(bytes, &mut Vec::new()).unwrap();
        }
        let mut state = StoreState::recovering();
        decoded.apply_to(&mut state).unwrap();
        assert_eq!(describe(&state), describe(&expected));
    }
}

const PACKET_IDS_LOST: &str = "17c801";

#[test]
fn the_mark_for_lost_packet_ids_follows_the_snapshot_of_its_session() {
    let (session, mut record) = (SessionId::new(0, 200), record());
    record.has_lost_packet_ids = true;
    let record = Cow::Owned(record);
    let snapshot = Change::SessionSnapshot { session, record };
    let mut bytes = Vec::new();
    snapshot.write(&mut bytes);
    assert!(hex(&bytes).ends_with(PACKET_IDS_LOST));
    let mut state = StoreState::recovering();
    state.read(&bytes, 1, &mut Vec::new()).unwrap();
    assert!(state.sessions[&session].has_lost_packet_ids);
}

fn stamp(change: &Change<'_>) -> u64 {
    match change {
        Change::Published { message, .. } | Change::MessageSnapshot { message, .. } => {
            message.stamp()
        }
        _ => 0,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn changes_are_written() {
    for (change, expected) in changes() {
        let mut bytes = Vec::new();
        change.write(&mut bytes);
        assert_eq!(hex(&bytes), expected, "{change:?}");
    }
}

#[test]
fn each_kind_of_change_has_expected_bytes() {
    let first = |hex: &str| u8::from_str_radix(&hex[..2], 16).unwrap();
    let mut expected: Vec<_> = changes().iter().map(|it| first(it.1)).collect();
    expected.extend(composite_changes().iter().map(|it| first(it.1)));
    expected.push(first(PACKET_IDS_LOST));
    expected.extend(backlogs::changes_of_backlogs().iter().map(|it| first(it.1)));
    expected.extend(backlogs::changes_of_progress().iter().map(|it| first(it.1)));
    expected.push(first(backlogs::DEFERRED));
    expected.push(first(groups::PREFIX));
    for kind in 0..=u8::MAX {
        let error = Change::read(&mut RecordReader(&[kind, 1]), &mut Vec::new()).err();
        let is_known = error != Some(RecordError("unknown kind of change"));
        assert_eq!(is_known, expected.contains(&kind), "kind {kind}");
    }
}

#[test]
fn changes_are_read() {
    for (change, hex) in changes() {
        let digits = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let bytes: Vec<_> = (0..hex.len()).step_by(2).map(digits).collect();
        let mut reader = RecordReader(&bytes);
        let read = Change::read(&mut reader, &mut Vec::new()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{change:?}"));
        assert_eq!(stamp(&read), stamp(&change));
        assert!(reader.is_empty());
        for end in 0..bytes.len() {
            let part = Change::read(&mut RecordReader(&bytes[..end]), &mut Vec::new());
            assert!(part.is_err(), "{end} of {hex}");
        }
    }
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig {
        failure_persistence: None,
        ..proptest::prelude::ProptestConfig::default()
    })]

    #[test]
    fn random_bytes_are_decoded_safely(
        bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..200),
    ) {
        // The result is ignored, because random bytes may happen to be a valid record. Reading them must only not
        // panic.
        let _ = StoreState::default().read(&bytes, 1, &mut Vec::new());
    }
}

#[test]
fn source_properties_are_stored_in_full() {
    let provenance = [&[0; 17][..], &b"\x04pumpann"[..]].concat();
    let source = Message::encode_source("pump", Some("ann"), false);
    let template = message(1);
    let encode = |provenance: &[u8]| {
        let parts = MessageParts {
            forwarded: &source,
            provenance,
            ..template.parts()
        };
        let mut bytes = Vec::new();
        super::parts::put_message(&mut bytes, &Message::new(parts, &mut Vec::new()));
        bytes
    };
    // Without a provenance, a message has no short form.
    let bytes = encode(&[]);
    assert_eq!(encode(&provenance), bytes);
    let read = |provenance: &[u8]| {
        super::parts::read_content(&mut RecordReader(&bytes), provenance, &mut Vec::new())
    };
    let packed = read(&provenance).unwrap();
    assert!(packed.encoded_forwarded_properties().is_empty());
    assert_eq!(packed.provenance(), provenance);
    assert!(packed.was_published_without_access_rules());
    assert!(read(packed.parts().provenance).is_err());
}
