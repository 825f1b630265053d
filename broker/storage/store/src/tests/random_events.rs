//! Tests that a store contains the same data after it was reopened, with random changes and compaction.

use proptest::prelude::*;

use super::*;

fn will() -> Will {
    Will {
        delay: Duration::from_secs(9),
        expiry: Some(0),
        qos: Qos::AtLeastOnce,
        retain: true,
        topic: "wills".into(),
        forwarded: [1, 0].into(),
        payload: (*b"gone").into(),
    }
}

/// A random event: its kind, the session it affects, and a number that determines its details.
type Event = (u8, usize, usize);

/// Sessions and queued messages that a real broker would keep in memory.
#[derive(Default)]
struct Broker {
    sessions: Vec<SessionId>,
    last_session: u64,
    queued: Vec<(SessionId, Delivery)>,
}

impl Broker {
    /// Returns the ID of an existing session, or an unused one for a new session if `kind` is 0.
    fn session(&mut self, kind: u8, which: usize) -> SessionId {
        if kind == 0 || self.sessions.is_empty() {
            self.last_session += 1;
            return SessionId::new(0, self.last_session);
        }
        self.sessions[which % self.sessions.len()]
    }
}

/// Writes a random event to the store. If the broker has no sessions, creates one instead.
fn record_event(disk: &DiskStore, broker: &mut Broker, (kind, which, n): Event) {
    let kind = if broker.sessions.is_empty() { 0 } else { kind };
    let session = broker.session(kind, which);
    let Broker {
        sessions, queued, ..
    } = broker;
    let packet_id = NonZeroU16::new(n as u16 % 9 + 1).unwrap();
    let will = will();
    let expiry = n as u32;
    let will = n.is_multiple_of(2).then_some(Cow::Borrowed(&will));
    let filter = ["a", "b/+", "$share/g/c/#"][n % 3];
    let topic = ["a", "b/1", "c"][n % 3];
    let record = |changes: &[Change<'_>]| {
        disk.record(changes, Urgency::Now);
    };
    let at = (!queued.is_empty()).then(|| n % queued.len().max(1));
    match kind {
        0 => {
            record(&[Change::SessionCreated {
                session,
                client_id: "client".into(),
                expiry,
                will,
            }]);
            sessions.push(session);
        }
        1 => record(&[Change::SessionResumed {
            session,
            expiry,
            will,
        }]),
        2 => record(&[Change::SessionDisconnected {
            session,
            at: WallTime(n as u64),
            expiry: 5,
            will: n % 2 == 0,
        }]),
        3 => {
            record(&[Change::SessionEnded { session }]);
            queued.retain(|(other, _)| *other != session);
            sessions.retain(|other| *other != session);
        }
        4 => record(&[Change::Subscribed {
            session,
            filter: filter.into(),
            subscription: SubscriptionState {
                flags: SubscriptionFlags::new(Qos::AtLeastOnce, n % 2 == 0, false, true),
                identifier: NonZeroU32::new(n as u32 % 3),
            },
        }]),
        5 => record(&[Change::Unsubscribed {
            session,
            filter: filter.into(),
        }]),
        6 => record(&[Change::RetainedCleared {
            topic: topic.into(),
        }]),
        7 => record(&[Change::PublishReceived { session, packet_id }]),
        8 => record(&[Change::PubrelReceived { session, packet_id }]),
        9 => record(&[Change::PubrecReceived { session, packet_id }]),
        10 => record(&[Change::PubcompReceived { session, packet_id }]),
        11 => record(&[Change::WillCleared { session }]),
        12 => {
            if let Some((session, delivery)) = at.map(|at| &queued[at]) {
                record(&[Change::Sent {
                    session: *session,
                    entry: EntryKey::from_delivery(delivery),
                    packet_id,
                }]);
            }
        }
        13 => {
            if let Some((session, delivery)) = at.map(|at| queued.swap_remove(at)) {
                let entry = EntryKey::from_delivery(&delivery);
                record(&[Change::Dequeued { session, entry }]);
            }
        }
        _ => publish(disk, broker, topic, n),
    }
}

fn publish(disk: &DiskStore, broker: &mut Broker, topic: &str, n: usize) {
    let Broker {
        sessions, queued, ..
    } = broker;
    let again = queued.get(n / 2).filter(|_| n.is_multiple_of(5));
    let new = message(topic, &vec![n as u8; n % 300], Some(WallTime(n as u64)));
    let message = again
        .map_or(&new, |(_, delivery)| &delivery.message)
        .clone();
    let to = |session| {
        let qos = [Qos::AtLeastOnce, Qos::ExactlyOnce][n % 2];
        (session, delivery(&message, qos, n.is_multiple_of(7)))
    };
    let targets: Vec<_> = sessions.iter().copied().take(n % 5).map(to).collect();
    let retained = match again {
        Some(_) => RetainedChange::Untouched,
        None => [
            RetainedChange::Untouched,
            RetainedChange::Set,
            RetainedChange::Cleared,
        ][n % 3],
    };
    let entries = targets
        .iter()
        .map(|(session, delivery)| QueuedDelivery::new(*session, delivery));
    let change = Change::Published {
        message: Cow::Borrowed(&message),
        retained,
        queued: entries.collect(),
    };
    disk.record(&[change], Urgency::Later);
    queued.extend(targets);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn reopening_restores_the_same_state(
        events in prop::collection::vec((0u8..20, 0usize..8, 0usize..1000), 1..200),
    ) {
        let files = MemoryDisk::default();
        let disk = open(&files);
        let mut broker = Broker::default();
        for (count, event) in events.into_iter().enumerate() {
            record_event(&disk, &mut broker, event);
            if count % 3 == 0 {
                commit(&disk);
                while disk.compact().unwrap() {
                    commit(&disk);
                }
            }
        }
        commit(&disk);
        let before = snapshot(&disk);
        drop(disk);
        let disk = open(&files);
        let after = snapshot(&disk);
        for (before, after) in before.0.lines().zip(after.0.lines()) {
            prop_assert_eq!(before, after);
        }
        prop_assert_eq!(before.0.len(), after.0.len());
        prop_assert_eq!(before.1, after.1);
    }

    #[test]
    fn a_preloaded_store_has_the_same_state_and_keeps_it(
        events in prop::collection::vec((0u8..20, 0usize..8, 0usize..1000), 1..200),
        followed in 0usize..200,
    ) {
        let compact = |disk: &DiskStore| {
            commit(disk);
            while disk.compact().unwrap() {
                commit(disk);
            }
        };
        let files = MemoryDisk::default();
        let disk = open(&files);
        let (mut broker, mut preload) = (Broker::default(), Preload::default());
        let is_followed_to_the_end = followed >= events.len();
        for (count, event) in events.into_iter().enumerate() {
            record_event(&disk, &mut broker, event);
            compact(&disk);
            if count < followed && preload.advance(&files).is_err() {
                preload = Preload::default();
                preload.advance(&files).unwrap();
            }
        }
        let before = snapshot(&disk);
        drop(disk);
        let disk = open_preloaded(&files, preload);
        prop_assert!(!is_followed_to_the_end || disk.log().recovery_report().records == 0);
        prop_assert_eq!(&snapshot(&disk), &before);
        compact(&disk);
        drop(disk);
        prop_assert_eq!(snapshot(&open(&files)), before);
    }
}

#[test]
fn files_are_at_most_twice_as_large_as_live_data() {
    let files = MemoryDisk::default();
    let disk = open(&files);
    let mut broker = Broker::default();
    record_event(&disk, &mut broker, (0, 1, 3));
    for n in 0..5_000 {
        record_event(&disk, &mut broker, (19, 1, n));
        while broker.queued.len() > 20 {
            record_event(&disk, &mut broker, (13, 1, 0));
        }
        commit(&disk);
        while disk.compact().unwrap() {
            commit(&disk);
        }
        let (files, live_bytes) = disk.bytes();
        assert!(
            files <= 2 * live_bytes + 3 * 2048 + 2048,
            "{n}: {files} {live_bytes}"
        );
    }
}
