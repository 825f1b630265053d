//! Merges of stores whose logs end at different moments.

use std::borrow::Cow;
use std::num::{NonZeroU16, NonZeroU32};

use dunlin_backup::{BackupPart, Locations};
use dunlin_codec::Qos;
use dunlin_journal::{
    Change, DeliveryState, EntryKey, ProgressChange, QueueEntry, QueuedDelivery, RetainedChange,
};
use dunlin_router::group_identifier;
use dunlin_session::{Identifiers, Message, MessageParts, SessionId};
use dunlin_time::{ClockReading, WallTime};
use proptest::prelude::*;
use sha2::{Digest, Sha256};

use crate::stores::{DAMAGED, NOW_MS, Store, message, queue_of, restore, restore_part};

#[test]
fn sessions_and_messages_with_the_same_ids_stay_separate() {
    let (mut one, mut two) = (Store::new(1), Store::new(2));
    let (a, b) = (one.session("a", &["t"]), two.session("b", &["t"]));
    assert_eq!(
        one.queue(a, 1),
        two.queue_as(b, &message(2, b), Identifiers::None, false)
    );
    let (entry, packet_id) = (two.queue(b, 3), NonZeroU16::MIN);
    two.record(Change::Sent {
        session: b,
        entry,
        packet_id,
    });
    two.record(Change::PublishReceived {
        session: b,
        packet_id,
    });
    let state = restore(&[&one, &two]);
    assert_eq!(
        (queue_of(&state, "a"), queue_of(&state, "b")),
        (vec![1], vec![2, 3])
    );
    let (id, b) = state.sessions.iter().next_back().expect("two sessions");
    assert_eq!(
        b.queue[1].state,
        dunlin_journal::DeliveryState::Sent(packet_id)
    );
    // The client may have used any packet IDs since the backup.
    assert!(b.received.is_empty() && b.has_lost_packet_ids);
    let own = b.queue[0].message.and_then(|id| state.message(id));
    assert_eq!(own.map(Message::publisher), Some(*id));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// Each message takes three steps: it is queued for the other node, arrives there, and leaves the queue.
    #[test]
    fn a_message_between_nodes_is_restored_once_wherever_the_logs_end(
        begins in [0u64..12, 0u64..12],
        ends in [12u64..24, 12u64..24],
    ) {
        let (mut from, mut to) = (Store::new(1), Store::new(2));
        let (queue, client) = (from.session("$node.2", &[]), to.session("client", &["#"]));
        from.session("elsewhere", &["t"]);
        let mut entry = None;
        for step in 0..24 {
            for (store, begin) in [&mut from, &mut to].into_iter().zip(begins) {
                if step == begin {
                    store.begin();
                }
            }
            match step % 3 {
                0 if step < ends[0] => entry = Some(from.queue(queue, step / 3 + 1)),
                1 if step < ends[1] => drop(to.queue(client, step / 3 + 1)),
                2 if step < ends[0] => from.dequeue(queue, entry.expect("it was queued")),
                _ => {}
            }
        }
        let state = restore(&[&from, &to]);
        let last = ends[0].div_ceil(3).max((ends[1] - 1).div_ceil(3));
        prop_assert_eq!(queue_of(&state, "client"), Vec::from_iter(1..=last));
        prop_assert!(queue_of(&state, "elsewhere").is_empty());
        prop_assert_eq!(state.sessions.len(), 2);
    }
}

#[test]
fn a_message_between_nodes_that_its_client_already_has_is_not_delivered_again() {
    let (mut from, mut to) = (Store::new(1), Store::new(2));
    let (queue, client) = (
        from.session("$node.2", &[]),
        to.session("client", &["t", "+"]),
    );
    from.queue(queue, 1);
    to.dequeue(client, to.queue(client, 1));
    // This message has no global ID, but its packet ID is known to the other node.
    let (entry, packet_id) = (from.queue(queue, 0), NonZeroU16::MIN);
    from.record(Change::Sent {
        session: queue,
        entry,
        packet_id,
    });
    let session = to.session("$node.1", &[]);
    to.record(Change::PublishReceived { session, packet_id });
    from.queue(queue, 2);
    let state = restore(&[&from, &to]);
    // The client gets the new message once for each of its Subscription Identifiers.
    assert_eq!(queue_of(&state, "client"), [2, 2]);
    let entries = state.sessions.values().next().expect("a session").entries();
    let identifiers = entries.flat_map(|entry| entry.identifiers.as_slice());
    assert_eq!(Vec::from_iter(identifiers.map(|id| id.get())), [1, 2]);
}

#[test]
fn a_retained_copy_does_not_replace_a_message_between_nodes() {
    let (mut from, mut to) = (Store::new(1), Store::new(2));
    let (queue, session) = (from.session("$node.2", &[]), to.session("client", &["t"]));
    from.queue(queue, 1);
    let entry = QueueEntry {
        message: None,
        identifiers: Identifiers::None,
        state: DeliveryState::Pending,
        qos: Qos::ExactlyOnce,
        retain: true,
        group: None,
    };
    to.record(Change::Published {
        message: Cow::Owned(message(1, SessionId::SERVER)),
        retained: RetainedChange::Untouched,
        queued: vec![QueuedDelivery { session, entry }].into(),
    });
    assert_eq!(queue_of(&restore(&[&from, &to]), "client"), [1, 1]);
}

#[test]
fn a_message_for_a_shared_subscription_goes_to_one_member() {
    let (mut from, mut to) = (Store::new(1), Store::new(2));
    let (queue, group) = (from.session("$node.2", &[]), "$share/g/t");
    let a = to.session("a", &[group]);
    to.session("b", &[group]);
    to.session("other", &["t", "$share/other/t"]);
    for number in 1..=5 {
        let identifier = Identifiers::One(group_identifier(group));
        from.queue_as(
            queue,
            &message(number, SessionId::SERVER),
            identifier,
            false,
        );
    }
    to.queue_as(a, &message(1, SessionId::SERVER), Identifiers::None, true);
    let unshared = Identifiers::One(NonZeroU32::MIN);
    from.queue_as(queue, &message(1, SessionId::SERVER), unshared, false);
    let state = restore(&[&from, &to]);
    let queues = ["a", "b", "other"].map(|client| queue_of(&state, client));
    assert_eq!(queues, [vec![1, 3, 5], vec![2, 4], vec![1]]);
}

#[test]
fn a_message_that_has_arrived_for_one_shared_subscription_is_restored_for_another() {
    let mut from = Store::new(1);
    let mut to = Store::new(2);
    let job = || message(1, SessionId::SERVER);
    let groups = ["$share/g/t", "$share/other/t"];
    let queue = from.session("$node.2", &[]);
    for group in groups {
        from.queue_as(
            queue,
            &job(),
            Identifiers::One(group_identifier(group)),
            false,
        );
    }
    let both = to.session("both", &groups);
    to.queue_as(both, &job(), Identifiers::None, true);
    assert_eq!(queue_of(&restore(&[&from, &to]), "both"), [1, 1]);
}

#[test]
fn a_shared_message_that_is_lent_or_moves_to_another_node_returns_to_a_member() {
    for queue in ["$node.0", "$node.2"] {
        let (mut store, group) = (Store::new(1), "$share/g/t");
        let (queue, donor) = (store.session(queue, &[]), store.session("donor", &[group]));
        let job = || message(1, SessionId::SERVER);
        let entry = store.queue_as(donor, &job(), Identifiers::None, true);
        store.queue_as(
            queue,
            &job(),
            Identifiers::One(group_identifier(group)),
            false,
        );
        store.dequeue(donor, entry);
        assert_eq!(queue_of(&restore(&[&store, &Store::new(2)]), "donor"), [1]);
    }
}

/// Loads the messages `number` and 2 from a page of `donor`, hands the first over to `recipient`, and empties the queue
/// of `donor`. Returns the entry of `recipient`.
fn hand_over_from_page(
    store: &Store,
    donor: SessionId,
    recipient: SessionId,
    number: u64,
) -> EntryKey {
    let messages = store.queue_from_page(donor, [number, 2]);
    let handed_over = store.queue_as(recipient, &messages[0], Identifiers::None, false);
    for message in messages {
        let entry = EntryKey {
            message: message.id(),
            group: None,
        };
        store.dequeue(donor, entry);
    }
    handed_over
}

#[test]
fn a_message_that_goes_from_a_page_to_another_node_during_the_backup_is_restored() {
    let mut from = Store::new(1);
    let mut to = Store::new(2);
    let donor = from.session("donor", &[]);
    let queue = from.session("$node.2", &[]);
    to.session("client", &["t"]);
    from.begin();
    let entry = hand_over_from_page(&from, donor, queue, 1);
    from.dequeue(queue, entry);
    assert_eq!(queue_of(&restore(&[&from, &to]), "client"), [1]);
}

#[test]
fn a_session_that_ends_during_the_backup_keeps_a_message_from_the_page_of_another() {
    let mut store = Store::new(1);
    let donor = store.session("donor", &[]);
    let session = store.session("moved", &[]);
    store.begin();
    hand_over_from_page(&store, donor, session, 1);
    store.record(Change::SessionEnded { session });
    assert_eq!(queue_of(&restore(&[&store]), "moved"), [1]);
}

#[test]
fn a_damaged_message_that_goes_to_another_node_during_the_backup_is_counted() {
    let mut from = Store::new(1);
    let mut to = Store::new(2);
    let donor = from.session("donor", &[]);
    let queue = from.session("$node.2", &[]);
    to.session("client", &["t"]);
    from.begin();
    let entry = hand_over_from_page(&from, donor, queue, DAMAGED);
    from.dequeue(queue, entry);
    from.queue(queue, 3);
    let (state, summary) = restore_part(&[&from, &to], &Locations::default(), BackupPart::WHOLE);
    assert_eq!((queue_of(&state, "client"), summary.damaged), (vec![3], 1));
}

#[test]
fn a_damaged_message_of_a_session_that_ends_during_the_backup_is_counted() {
    let mut store = Store::new(1);
    let donor = store.session("donor", &[]);
    let session = store.session("moved", &[]);
    store.queue(session, 3);
    store.begin();
    hand_over_from_page(&store, donor, session, DAMAGED);
    store.record(Change::SessionEnded { session });
    let (state, summary) = restore_part(&[&store], &Locations::default(), BackupPart::WHOLE);
    assert_eq!((queue_of(&state, "moved"), summary.damaged), (vec![3], 1));
}

#[test]
fn messages_for_a_missing_store_are_counted() {
    let mut store = Store::new(1);
    let queue = store.session("$node.2", &[]);
    store.queue(queue, 1);
    let (state, summary) = restore_part(&[&store], &Locations::default(), BackupPart::WHOLE);
    assert_eq!((state.sessions.len(), summary.undeliverable), (0, 1));
}

#[test]
fn a_session_that_moves_between_two_ends_is_kept_with_the_messages_for_it() {
    let (mut old, mut new, mut third) = (Store::new(1), Store::new(2), Store::new(3));
    let (ended, moved) = (old.session("ended", &[]), old.session("moved", &["t"]));
    old.queue(moved, 1);
    old.record(Change::SessionEnded { session: ended });
    let queue = third.session("$node.1", &[]);
    third.queue(queue, 2);
    [&mut old, &mut new, &mut third]
        .into_iter()
        .for_each(Store::begin);
    old.record(Change::SessionEnded { session: moved });
    let state = restore(&[&old, &new, &third]);
    assert_eq!(
        (queue_of(&state, "moved"), state.sessions.len()),
        (vec![1, 2], 1)
    );
}

#[test]
fn the_metadata_log_decides_between_two_copies_of_a_session() {
    let mut stores = [Store::new(1), Store::new(2)];
    for (store, number) in stores.iter_mut().zip(1..) {
        let session = store.session("client", &[]);
        store.queue(session, number);
    }
    let key = [7; 16];
    let hash = Sha256::digest([&key[..], b"client"].concat());
    for store in [1, 2] {
        let client = *hash.first_chunk().expect("32 bytes");
        let locations = Locations {
            key,
            stores: [(client, store)].into(),
        };
        let (state, _) = restore_part(&stores.each_ref(), &locations, BackupPart::WHOLE);
        assert_eq!(queue_of(&state, "client"), [u64::from(store)]);
    }
}

#[test]
fn a_backlog_that_moves_during_the_backup_is_restored() {
    for client_id in ["$stream.log", "$queue.jobs", "client"] {
        let mut from = Store::new(1);
        let mut to = Store::new(2);
        let session = from.session(client_id, &[]);
        from.queue(session, 1);
        from.add_page(session, 0, [2, 3]);
        from.begin();
        to.begin();
        from.add_page(session, 1, [4, 5]);
        // The log of the target ends before its copy is complete.
        to.session(client_id, &[]);
        from.record(Change::SessionEnded { session });
        let key = [7; 16];
        let hash = Sha256::digest([&key[..], client_id.as_bytes()].concat());
        let stores = [(*hash.first_chunk().expect("32 bytes"), 1)].into();
        let (state, _) = restore_part(&[&from, &to], &Locations { key, stores }, BackupPart::WHOLE);
        let restored = state.sessions.values().next().expect("a session");
        assert_eq!(restored.queued_messages(), 5, "{client_id}");
    }
}

#[test]
fn a_stream_has_gaps_for_damaged_messages_and_before_those_between_nodes() {
    let mut from = Store::new(1);
    let mut to = Store::new(2);
    let session = to.session("$stream.log", &["t"]);
    let change = ProgressChange::Numbered { epoch: 1, first: 0 };
    to.record(Change::Progressed { session, change });
    to.add_page(session, 0, [1, 2]);
    to.add_page(session, 1, [DAMAGED, 3]);
    let queue = from.session("$node.2", &[]);
    from.queue(queue, 4);
    let state = restore(&[&from, &to]);
    let stream = state.sessions.values().next().expect("a session");
    let gaps = &stream.progress.as_ref().expect("offsets").gaps;
    let offsets =
        (0..stream.queued_messages() as u64).map(|number| gaps.reader_offset_of_message(number));
    assert_eq!(Vec::from_iter(offsets), [0, 1, 3, NOW_MS * 1000]);
}

#[test]
fn a_moving_session_keeps_the_shared_messages_of_both_copies() {
    let mut stores = [Store::new(1), Store::new(2)];
    for (store, numbers) in stores.iter_mut().zip([[1, 2], [2, 3]]) {
        let session = store.session("client", &["$share/g/t"]);
        for number in numbers {
            store.queue_as(
                session,
                &message(number, SessionId::SERVER),
                Identifiers::None,
                true,
            );
        }
    }
    assert_eq!(queue_of(&restore(&stores.each_ref()), "client"), [1, 2, 3]);
}

fn retain(store: &Store, topic: &str, payload: &[u8], stamp: u64, expires: Option<WallTime>) {
    let template = message(0, SessionId::SERVER);
    let parts = MessageParts {
        topic,
        payload,
        expires,
        retain: true,
        ..template.parts()
    };
    let message = Message::new(parts, &mut Vec::new());
    message.set_stamp(stamp);
    store.record(Change::Published {
        message: Cow::Owned(message),
        retained: RetainedChange::Set,
        queued: Cow::default(),
    });
}

#[test]
fn the_newest_retained_message_of_any_store_wins_and_keeps_its_lifetime() {
    let (one, two) = (Store::new(1), Store::new(2));
    let large = vec![7; 600_000];
    retain(&one, "a", b"old", 1, None);
    retain(&two, "a", &large, 2, Some(WallTime(1_500)));
    retain(&one, "cleared", b"", 4, None);
    retain(&two, "cleared", b"old", 3, None);
    one.record(Change::Clock(ClockReading {
        wall: WallTime(9_000),
        system_ms: 9_000,
    }));
    // The clock of this store lags behind the system clock.
    two.record(Change::Clock(ClockReading {
        wall: WallTime(1_000),
        system_ms: 9_000,
    }));
    let state = restore(&[&one, &two]);
    let kept = state
        .message(state.retained.get("a").expect("an ID"))
        .expect("a message");
    assert!(kept.payload() == large);
    assert_eq!((state.retained.len(), kept.stamp()), (1, 2));
    let now = state.clock().expect("a time").wall;
    assert_eq!(
        (now, kept.expires()),
        (WallTime(9_000), Some(WallTime(9_500)))
    );
}

#[test]
fn each_session_is_in_one_part_and_each_part_has_the_retained_messages() {
    let mut store = Store::new(1);
    for number in 0..500 {
        let session = store.session(&format!("sensor-{number}"), &[]);
        store.queue(session, number);
    }
    let bridge = format!("{}cloud", dunlin_router::BRIDGE_CLIENT_ID_PREFIX);
    store.session(&bridge, &[]);
    retain(&store, "a", b"1", 1, None);
    let mut clients = Vec::new();
    for number in 1..=5 {
        let part = format!("{number}/5").parse().expect("a part");
        let (state, summary) = restore_part(&[&store], &Locations::default(), part);
        assert!((100..=101).contains(&summary.sessions), "{summary:?}");
        assert_eq!(
            (summary.retained, state.messages.len()),
            (1, summary.queued + 1)
        );
        clients.extend(state.sessions.values().map(|it| it.client_id.clone()));
        assert!(clients.contains(&bridge.as_str().into()));
    }
    assert_eq!(clients.len(), 501);
    assert_eq!(std::collections::BTreeSet::from_iter(clients).len(), 501);
    for invalid in ["0/3", "4/3", "1", "1/0", "a/b"] {
        assert!(invalid.parse::<BackupPart>().is_err(), "{invalid}");
    }
}

#[test]
fn the_backlog_for_another_node_is_restored_once_and_in_order() {
    let (mut from, mut to) = (Store::new(1), Store::new(2));
    let (queue, client) = (from.session("$node.2", &[]), to.session("client", &["t"]));
    from.queue(queue, 1);
    from.add_page(queue, 0, [2, 3]);
    from.add_page(queue, 1, [4, 5]);
    from.begin();
    from.record(Change::SessionEnded { session: queue });
    to.queue(client, 1);
    to.queue(client, 2);
    assert_eq!(queue_of(&restore(&[&from, &to]), "client"), [1, 2, 3, 4, 5]);
}

#[test]
fn the_wrong_clock_of_one_store_changes_no_lifetime() {
    let stores = [Store::new(1), Store::new(2)];
    for (store, (topic, system_ms)) in stores.iter().zip([("a", 1 << 40), ("b", 1 << 41)]) {
        retain(store, topic, b"x", 1, Some(WallTime(system_ms + 500)));
        let wall = WallTime(system_ms);
        store.record(Change::Clock(ClockReading { wall, system_ms }));
    }
    let state = restore(&[&stores[0], &stores[1]]);
    let now = state.clock().expect("a time").wall;
    for topic in ["a", "b"] {
        let kept = state
            .message(state.retained.get(topic).expect("an ID"))
            .expect("a message");
        assert_eq!(kept.expires(), Some(now.shifted(500)), "{topic}");
    }
}
