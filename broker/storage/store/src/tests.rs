//! Tests of the store on a disk in memory.

mod random_events;

use std::borrow::Cow;
use std::fmt::Write as _;
use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_journal::{
    Change, EncodedDeliveries, EntryKey, QueuedDelivery, RetainedChange, StoreState,
    SubscriptionFlags, SubscriptionState,
};
use dunlin_log::{FaultyDisk, MemoryDisk, Options};
use dunlin_router::ports::{Store, Urgency};
use dunlin_session::{Delivery, Identifiers, Message, MessageId, MessageParts, SessionId, Will};
use dunlin_time::WallTime;

use crate::{DiskStore, Preload};

fn open(files: &MemoryDisk) -> DiskStore {
    open_preloaded(files, Preload::default())
}

fn open_preloaded(files: &MemoryDisk, preload: Preload) -> DiskStore {
    let options = Options {
        segment_bytes: 2048,
        low_space_bytes: 0,
        ..Options::default()
    };
    DiskStore::open_preloaded(
        Arc::new(files.clone()),
        options,
        preload,
        dunlin_time::Clock::start(),
        &mut |_| (),
    )
    .unwrap()
}

fn commit(disk: &DiskStore) {
    while disk.commit().unwrap() {}
}

fn message(topic: &str, payload: &[u8], expires: Option<WallTime>) -> Message {
    let parts = MessageParts {
        publisher: SessionId::new(0, 3),
        qos: Qos::ExactlyOnce,
        retain: true,
        expires,
        topic,
        // Encoded MQTT 5 property: Payload Format Indicator 1.
        forwarded: &[1, 1],
        provenance: &[],
        payload,
    };
    Message::new(parts, &mut Vec::new())
}

fn delivery(message: &Message, qos: Qos, shared: bool) -> Delivery {
    let one = |number| NonZeroU32::new(number).unwrap();
    Delivery {
        message: message.clone(),
        identifiers: match qos {
            Qos::AtMostOnce => Identifiers::None,
            Qos::AtLeastOnce => Identifiers::One(one(7)),
            Qos::ExactlyOnce => vec![one(7), one(8)].into(),
        },
        group: shared.then_some(NonZeroU32::MIN),
        qos,
        retain: shared,
        unchecked: false,
        stored: true,
    }
}

/// Describes the sessions and messages of a store as text, so that two stores can be compared.
fn describe(state: &StoreState) -> String {
    let mut describe = String::new();
    let payload = |id: Option<MessageId>| {
        let message = id.and_then(|id| state.message(id));
        message.map(|message| (message.topic().to_owned(), message.payload().to_vec()))
    };
    for (id, session) in &state.sessions {
        let terms = (session.expiry, session.disconnected_at(), &session.will);
        let open = (&session.subscriptions, &session.received);
        writeln!(describe, "{id} {} {terms:?} {open:?}", session.client_id).unwrap();
        for entry in &session.queue {
            let flags = (entry.qos, entry.retain, entry.group.is_some(), entry.state);
            let what = (payload(entry.message), &entry.identifiers, flags);
            writeln!(describe, "  {what:?}").unwrap();
        }
    }
    let retained = state.retained.ids();
    let mut retained: Vec<_> = retained.map(|id| payload(Some(id))).collect();
    retained.sort();
    writeln!(describe, "{retained:?} {}", state.messages.len()).unwrap();
    describe
}

fn snapshot(disk: &DiskStore) -> (String, u64) {
    let journal = disk.journal.lock();
    (describe(&journal.state), journal.state.live_bytes)
}

fn begin(disk: &DiskStore, number: u64) -> SessionId {
    let session = SessionId::new(0, number);
    let client_id = "client".into();
    let session_created = Change::SessionCreated {
        session,
        client_id,
        expiry: 9,
        will: None,
    };
    disk.record(&[session_created], Urgency::Now);
    session
}

fn queue<'a>(session: SessionId, delivery: &'a Delivery) -> Change<'a> {
    Change::Published {
        message: Cow::Borrowed(&delivery.message),
        retained: RetainedChange::Untouched,
        queued: vec![QueuedDelivery::new(session, delivery)].into(),
    }
}

#[test]
fn messages_stay_while_any_queue_contains_them() {
    let files = MemoryDisk::default();
    let disk = open(&files);
    let ended = SessionId::new(0, 1);
    let session = begin(&disk, 2);
    let delivery = delivery(&message("a", b"1", None), Qos::AtLeastOnce, true);
    disk.record(
        &[queue(ended, &delivery), queue(session, &delivery)],
        Urgency::Now,
    );
    commit(&disk);
    assert_eq!(snapshot(&disk), snapshot(&open(&files.copy())));
    assert_eq!(disk.message_count(), 1);
}

#[test]
fn a_large_record_survives_compaction_and_crashes_while_it_is_applied() {
    let files = MemoryDisk::default();
    let disk = open(&files);
    let sessions = [1, 2, 3].map(|number| begin(&disk, number));
    // These records make the store worth compacting.
    for number in 10..1000 {
        let session = begin(&disk, number);
        disk.record(&[Change::SessionEnded { session }], Urgency::Now);
        commit(&disk);
    }
    let delivery = delivery(&message("a", b"1", None), Qos::AtLeastOnce, false);
    let queued = sessions.map(|session| QueuedDelivery::new(session, &delivery));
    let published = Change::Published {
        message: Cow::Borrowed(&delivery.message),
        retained: RetainedChange::Untouched,
        queued: Cow::default(),
    };
    let mut encoded = EncodedDeliveries::default();
    queued.chunks(2).for_each(|some| encoded.extend(some));
    disk.record_large(&[published], &encoded, Urgency::Now);
    disk.apply_queued(&queued[..1], false);
    let session = sessions[0];
    disk.record(&[Change::SessionEnded { session }], Urgency::Now);
    let compact = || {
        commit(&disk);
        while disk.compact().unwrap() {
            commit(&disk);
        }
    };
    compact();
    let after_crash = snapshot(&open(&files.copy()));
    disk.apply_queued(&queued[1..], true);
    assert_eq!(snapshot(&disk), after_crash);
    let segments = disk.segment_count();
    compact();
    compact();
    assert!(disk.segment_count() < segments);
    assert_eq!(snapshot(&open(&files.copy())), after_crash);
    assert_eq!(disk.message_count(), 1);
}

#[test]
fn a_dropped_copy_does_not_remove_the_copy_that_is_in_flight_with_qos_2() {
    let files = MemoryDisk::default();
    let disk = open(&files);
    let session = begin(&disk, 1);
    let message = message("a", b"1", None);
    let copies = [Qos::ExactlyOnce, Qos::AtLeastOnce].map(|qos| delivery(&message, qos, false));
    let queued = copies.iter().map(|copy| QueuedDelivery::new(session, copy));
    let published = Change::Published {
        message: Cow::Borrowed(&message),
        retained: RetainedChange::Untouched,
        queued: Vec::from_iter(queued).into(),
    };
    disk.record(&[published], Urgency::Now);
    let entry = EntryKey::from_delivery(&copies[0]);
    let packet_id = NonZeroU16::MIN;
    let sent = Change::Sent {
        session,
        entry,
        packet_id,
    };
    disk.record(&[sent, Change::Dequeued { session, entry }], Urgency::Now);
    commit(&disk);
    let reopened = open(&files.copy());
    assert_eq!(snapshot(&disk), snapshot(&reopened));
    assert_eq!(disk.message_count(), 1);
    disk.record(
        &[Change::PubcompReceived { session, packet_id }],
        Urgency::Now,
    );
    commit(&disk);
    assert_eq!(open(&files.copy()).message_count(), 0);
}

#[test]
fn subscription_identifiers_count_as_live_data() {
    let disk = open(&MemoryDisk::default());
    let session = begin(&disk, 1);
    let before = disk.bytes().1;
    let mut delivery = delivery(&message("a", b"1", None), Qos::ExactlyOnce, false);
    delivery.identifiers = vec![NonZeroU32::MIN; 1000].into();
    let packet_id = NonZeroU16::MIN;
    disk.record(&[queue(session, &delivery)], Urgency::Now);
    assert!(disk.bytes().1 > before + 4000);
    let entry = EntryKey::from_delivery(&delivery);
    let sent = Change::Sent {
        session,
        entry,
        packet_id,
    };
    disk.record(
        &[sent, Change::PubrecReceived { session, packet_id }],
        Urgency::Now,
    );
    assert!(disk.bytes().1 < before + 100);
    disk.record(
        &[Change::PubcompReceived { session, packet_id }],
        Urgency::Now,
    );
    assert_eq!(disk.bytes().1, before);
}

#[test]
fn pinned_segments_stay_until_they_are_released() {
    let disk = open(&MemoryDisk::default());
    for number in 1..1000 {
        let session = begin(&disk, number);
        disk.record(&[Change::SessionEnded { session }], Urgency::Now);
        commit(&disk);
    }
    let oldest_after_compaction = || {
        while disk.compact().unwrap() {}
        disk.log().segment_range().0
    };
    let pin = disk.pin_segments();
    assert_eq!(oldest_after_compaction(), 1);
    pin.release_before(3);
    assert_eq!(oldest_after_compaction(), 3);
    drop(pin);
    assert!(oldest_after_compaction() > 3);
}

#[test]
fn a_full_disk_is_reported() {
    let files = FaultyDisk::new(1);
    let disk = DiskStore::open(Arc::new(files.clone()), Options::default(), &mut |_| ()).unwrap();
    assert!(disk.unavailable_reason().is_none());
    files.set_capacity(files.used_bytes());
    disk.record(
        &[Change::RetainedCleared {
            topic: "t".repeat(2_000_000).into(),
        }],
        Urgency::Now,
    );
    assert!(!disk.commit().unwrap());
    assert!(disk.unavailable_reason().is_some());
    files.set_capacity(u64::MAX);
    commit(&disk);
    assert!(disk.unavailable_reason().is_none());
}

#[test]
fn concurrent_deliveries_and_compaction_leave_the_state_of_the_log() {
    const MESSAGES: usize = 3000;
    let files = MemoryDisk::default();
    let disk = &open(&files);
    let deliver = |session: SessionId| {
        let client_id = session.to_string().into();
        disk.record(
            &[Change::SessionCreated {
                session,
                client_id,
                expiry: 1,
                will: None,
            }],
            Urgency::Later,
        );
        for number in 1..=MESSAGES {
            // A large message bypasses the intake.
            let payload =
                format!("{session} {number}").repeat(if number % 700 == 0 { 1000 } else { 1 });
            let delivery = delivery(
                &message("t", payload.as_bytes(), None),
                Qos::AtLeastOnce,
                false,
            );
            let published = Change::Published {
                message: Cow::Borrowed(&delivery.message),
                retained: RetainedChange::Untouched,
                queued: vec![QueuedDelivery::new(session, &delivery)].into(),
            };
            disk.record(&[published], Urgency::Later);
            let (entry, packet_id) = (
                EntryKey::from_delivery(&delivery),
                NonZeroU16::new(number as u16).unwrap(),
            );
            let changes = [
                Change::Sent {
                    session,
                    entry,
                    packet_id,
                },
                Change::Dequeued { session, entry },
            ];
            disk.record(
                &changes[..if number % 100 == 0 { 1 } else { 2 }],
                Urgency::Later,
            );
            if number % 1000 == 0 && session.get() == 1 {
                commit(disk);
                while disk.compact().unwrap() {
                    commit(disk);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for number in 1..=4 {
            scope.spawn(move || deliver(SessionId::new(0, number)));
        }
    });
    commit(disk);
    let state = snapshot(disk);
    assert_eq!(disk.message_count(), 4 * MESSAGES as u64 / 100);
    assert_eq!(state.0.matches("Sent(").count(), 4 * MESSAGES / 100);
    assert_eq!(snapshot(&open(&files)), state);
}
