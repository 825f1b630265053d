use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_session::{MessageParts, SessionId};
use dunlin_time::ManualClock;

use super::*;
use crate::retained::limits::MemoryRoom;
use crate::retained::stamp_floor;
use crate::{RetainedCopy, RetainedLimit};

static CLOCK: LazyLock<ManualClock> = LazyLock::new(ManualClock::default);

fn retained() -> RetainedMessages {
    let (messages, bytes) = (10, 10_000);
    let limits = RetainedLimits { messages, bytes };
    let mut retained = RetainedMessages::new(limits, Clock::manual(&CLOCK), Arc::default());
    retained.join_cluster();
    retained
}

fn message(topic: &str, payload: &str, stamp: u64) -> Message {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtLeastOnce,
        retain: true,
        expires: None,
        topic,
        forwarded: &[],
        provenance: &[],
        payload: payload.as_bytes(),
    };
    let message = Message::new(parts, &mut Vec::new());
    message.set_stamp(stamp);
    message
}

fn set(retained: &mut RetainedMessages, message: &Message) -> RetainedChange {
    let topic = TopicName::new(message.topic()).unwrap();
    retained
        .set(topic, message, None)
        .unwrap_or(RetainedChange::Untouched)
}

fn values(retained: &RetainedMessages) -> Vec<String> {
    let everything = TopicFilter::new("#").unwrap();
    let found = retained.scan(everything, None, usize::MAX).matches;
    let payload = |message: &Message| String::from_utf8(message.payload().into()).unwrap();
    found.iter().map(|(_, message)| payload(message)).collect()
}

#[test]
fn the_newest_message_wins_in_any_order() {
    let messages = [
        message("a", "1", 2),
        message("a", "", 3),
        message("b", "1", 4),
        message("b", "2", 4),
        message("c", "", 6),
        message("c", "1", 7),
    ];
    let (mut one, mut other) = (retained(), retained());
    for (first, last) in messages.iter().zip(messages.iter().rev()) {
        set(&mut one, first);
        set(&mut other, last);
    }
    for retained in [&one, &other] {
        assert_eq!(values(retained), ["2", "1"]);
        assert_eq!((retained.len(), retained.newest_stamp()), (2, 7));
    }
}

#[test]
fn a_local_message_gets_a_greater_stamp_than_all_seen_ones() {
    let mut retained = retained();
    set(&mut retained, &message("a", "theirs", 9));
    let newest = message("a", "ours", 0);
    assert_eq!(set(&mut retained, &newest), RetainedChange::Set);
    assert!(newest.stamp() > 9);
    assert_eq!(values(&retained), ["ours"]);
}

#[test]
fn later_messages_get_greater_stamps_on_all_nodes() {
    let (mut one, mut other) = (retained(), retained());
    for _ in 0..5 {
        set(&mut one, &message("a", "earlier", 0));
    }
    CLOCK.advance(Duration::from_millis(1));
    let later = message("a", "later", 0);
    set(&mut other, &later);
    assert_eq!(set(&mut one, &later), RetainedChange::Set);
}

#[test]
fn tombstones_are_purged_when_all_nodes_have_them() {
    let mut retained = retained();
    for (topic, payload, stamp) in [("a", "", 2), ("b", "", 3), ("a", "1", 4), ("c", "", 5)] {
        set(&mut retained, &message(topic, payload, stamp));
    }
    let mut removed = Vec::new();
    assert!(!retained.purge_tombstones(4, |topic| removed.push(topic.to_owned())));
    assert_eq!(removed, ["b"]);
    assert_eq!(retained.copies_after(None).count(), 2);
    // A message that arrives late is ignored if it is older than the tombstone of its topic.
    assert_eq!(
        set(&mut retained, &message("c", "1", 4)),
        RetainedChange::Untouched
    );
}

#[test]
fn a_topic_has_at_most_one_tombstone() {
    let mut retained = retained();
    for stamp in 2..1000 {
        let cleared = set(&mut retained, &message("a", "", stamp));
        assert_eq!(cleared, RetainedChange::Set);
    }
    assert_eq!(retained.tombstones.len(), 1);
    assert_eq!(retained.bytes(), message("a", "", 1).memory_bytes());
    retained.purge_tombstones(999, |_| ());
    assert_eq!((retained.values.len(), retained.bytes()), (0, 0));
}

/// Sets a message if the limits allow it.
fn publish(
    retained: &mut RetainedMessages,
    topic: &str,
    payload: &str,
) -> Result<(), RetainedLimit> {
    let message = message(topic, payload, 0);
    retained.check(&message.parts(), MemoryRoom::NewTopics)?;
    set(retained, &message);
    Ok(())
}

#[test]
fn an_accepted_clear_holds_and_new_topics_wait_for_the_purge() {
    let mut retained = retained();
    retained.limits.bytes = usize::MAX;
    set(&mut retained, &message("old", "1", 2));
    let mut cleared = 0;
    let limit = loop {
        let topic = format!("short-lived/{cleared}");
        if let Err(limit) = publish(&mut retained, &topic, "1") {
            break limit;
        }
        publish(&mut retained, &topic, "").unwrap();
        cleared += 1;
    };
    assert_eq!((limit, cleared), (RetainedLimit::Tombstones, 100_009));
    assert_eq!(
        publish(&mut retained, "unknown", ""),
        Err(RetainedLimit::Tombstones)
    );
    publish(&mut retained, "old", "").unwrap();
    set(&mut retained, &message("old", "1", 2));
    assert_eq!(retained.len(), 0);
    while retained.purge_tombstones(u64::MAX, |_| ()) {}
    publish(&mut retained, "new", "1").unwrap();
}

#[test]
fn a_tenant_keeps_its_share_of_the_tombstones() {
    let mut retained = retained();
    let tenants = [("acme", None), ("zenith", None)];
    retained.tenants.set_configured_tenants(tenants.into_iter());
    for number in 0..40 {
        let topic = format!("$tenant/acme/{number}");
        publish(&mut retained, &topic, "1").ok();
        publish(&mut retained, &topic, "").ok();
    }
    assert!(retained.tombstone_bytes > retained.limits.bytes / 4);
    let mut clear =
        |number: &usize| publish(&mut retained, &format!("$tenant/zenith/{number}"), "");
    let accepted = (0..40).take_while(|number| clear(number).is_ok()).count();
    assert!((1..40).contains(&accepted), "{accepted}");
}

#[test]
fn tombstones_leave_room_for_values_and_stay_within_the_quota_of_their_tenant() {
    let mut retained = retained();
    retained
        .tenants
        .set_configured_tenants([("acme", Some(1000))].into_iter());
    let mut flood = |prefix| {
        let mut results =
            (0..1000).map(|number| publish(&mut retained, &format!("{prefix}/{number}"), ""));
        (results.find_map(Result::err), retained.bytes() / 500)
    };
    assert_eq!(
        flood("$tenant/acme"),
        (Some(RetainedLimit::TenantTombstones), 2)
    );
    assert_eq!(flood("outside"), (Some(RetainedLimit::Tombstones), 5));
    assert_eq!(
        publish(&mut retained, "$tenant/acme/a", "1"),
        Err(RetainedLimit::TenantTombstones)
    );
    publish(&mut retained, "a", "1").unwrap();

    let clear = message("a", "", 0);
    let large = MessageParts {
        forwarded: &[0; 1000],
        ..clear.parts()
    };
    let before = retained.bytes();
    assert_eq!(retained.check(&large, MemoryRoom::None), Ok(()));
    set(&mut retained, &Message::new(large, &mut Vec::new()));
    assert!(retained.bytes() < before);

    retained.purge_tombstones(u64::MAX, |_| ());
    publish(&mut retained, "$tenant/acme/a", "1").unwrap();
}

#[test]
fn stamps_from_the_future_stay_ascending_after_a_restart_without_their_store() {
    let mut before = retained();
    set(&mut before, &message("a", "1", 0));
    assert!(stamp_floor::next_record(&mut before).is_none());
    set(&mut before, &message("a", "from a wrong clock", 1 << 60));
    let Some(dunlin_journal::Change::Published {
        message: record, ..
    }) = stamp_floor::next_record(&mut before)
    else {
        panic!("no floor is recorded");
    };
    let unrecorded = message("b", "old", 0);
    set(&mut before, &unrecorded);
    assert!(stamp_floor::next_record(&mut before).is_none());

    let mut after = retained();
    stamp_floor::restore(&mut after, &record);
    set(&mut after, &message("b", "new", 0));
    set(&mut after, &unrecorded);
    assert_eq!(values(&after), ["new"]);
}

#[test]
fn a_message_is_checked_once_when_a_subscription_first_matches_it() {
    let mut retained = retained();
    for (topic, payload) in [("a/1", "hidden"), ("a/2", "shown"), ("b", "hidden")] {
        set(&mut retained, &message(topic, payload, 1));
    }
    let checks = Arc::new(AtomicUsize::new(0));
    let check = || -> Option<WithholdCheck> {
        let checks = checks.clone();
        Some(Box::new(move |message| {
            checks.fetch_add(1, Ordering::Relaxed);
            message.payload() == b"hidden"
        }))
    };
    let expect = |retained: &RetainedMessages, topics: &[&str], total_checks| {
        let filter = TopicFilter::new("a/#").expect("a valid filter");
        let page = retained.scan_for_subscriber(filter, None, 10);
        let visible: Vec<_> = page
            .matches
            .iter()
            .map(|(topic, _)| topic.as_str())
            .collect();
        assert_eq!(
            (&visible[..], checks.load(Ordering::Relaxed)),
            (topics, total_checks)
        );
    };
    retained.replace_visibility_check(check());
    expect(&retained, &["a/2"], 2);
    expect(&retained, &["a/2"], 2);
    // A new message was authorized when it was published, so only the next check applies to it.
    set(&mut retained, &message("a/1", "hidden", 2));
    expect(&retained, &["a/1", "a/2"], 2);
    retained.replace_visibility_check(check());
    expect(&retained, &["a/2"], 4);
    retained.replace_visibility_check(None);
    expect(&retained, &["a/1", "a/2"], 4);
}

#[test]
fn an_expired_message_frees_its_quota_before_all_nodes_have_it() {
    let mut retained = retained();
    let account = retained.tenants.account("acme");
    let lasting = message("$tenant/acme/a", "1", 2);
    let parts = MessageParts {
        expires: Some(WallTime(5)),
        ..lasting.parts()
    };
    let expiring = Message::new(parts, &mut Vec::new());
    expiring.set_stamp(1);
    set(&mut retained, &expiring);
    for _ in 0..2 {
        retained.sweep(WallTime(5), None, |topic| panic!("{topic} is removed"));
        assert_eq!(account.retained_bytes.get(), 0);
    }
    set(&mut retained, &lasting);
    assert_eq!(account.retained_bytes.get(), lasting.memory_bytes() as u64);
}

#[test]
fn expired_messages_are_removed() {
    let mut retained = retained();
    for topic in ["$fleet/a", "a"] {
        let message = message(topic, "1", 1);
        let expires = Some(WallTime(5));
        let parts = MessageParts {
            expires,
            ..message.parts()
        };
        set(&mut retained, &Message::new(parts, &mut Vec::new()));
    }
    retained.purge_tombstones(u64::MAX, |_| ());
    let mut removed = Vec::new();
    let next = retained
        .sweep(WallTime(5), None, |topic| removed.push(topic.to_owned()))
        .next;
    assert_eq!(
        (removed, next),
        (vec!["$fleet/a".to_owned(), "a".to_owned()], None)
    );
}

const OTHER_STORE: NonZeroU16 = NonZeroU16::MIN;

/// Sets a message that is in another store, and returns whether this node records it too.
fn records_remote(retained: &mut RetainedMessages, message: &Message) -> bool {
    let topic = TopicName::new(message.topic()).unwrap();
    retained.set(topic, message, Some(OTHER_STORE)).unwrap() == RetainedChange::Set
}

#[test]
fn a_message_is_recorded_unless_a_reliable_store_has_it() {
    let mut retained = retained();
    assert!(records_remote(&mut retained, &message("a", "1", 2)));
    retained.set_remote_stores(&[OTHER_STORE]);
    assert!(!records_remote(&mut retained, &message("b", "2", 3)));
    assert!(records_remote(
        &mut retained,
        &message("$SYS/clients/c", "{}", 4)
    ));
    assert_eq!(values(&retained), ["1", "2"]);
}

#[test]
fn a_record_follows_its_topic_until_the_other_store_must_have_synced() {
    let mut retained = retained();
    retained.set_remote_stores(&[OTHER_STORE]);
    set(&mut retained, &message("a", "own", 2));
    let mut deleted = 0;
    for stamp in 3..11 {
        assert!(records_remote(
            &mut retained,
            &message("a", "theirs", stamp)
        ));
        assert_eq!(deleted, 0);
        retained.purge_tombstones(0, |_| ());
        retained.sweep(WallTime(0), None, |_| deleted += 1);
    }
    assert_eq!(deleted, 1);
    assert_eq!(values(&retained), ["theirs"]);
    assert!(!records_remote(&mut retained, &message("a", "", 11)));
}

#[test]
fn a_message_of_a_lost_store_is_recorded_once_and_stays_here() {
    let mut retained = retained();
    retained.set_remote_stores(&[OTHER_STORE]);
    let topic = TopicName::new("a").unwrap();
    let copy = RetainedCopy {
        message: message("a", "1", 3),
        stored_in: Some(OTHER_STORE),
    };
    records_remote(&mut retained, &copy.message);
    assert!(retained.relocate(topic, &copy).is_none());
    retained.set_remote_stores(&[]);
    assert!(
        retained
            .relocate(topic, &message("a", "older", 2).into())
            .is_none()
    );
    assert_eq!(retained.relocate(topic, &copy).unwrap().stamp(), 3);
    retained.set_remote_stores(&[OTHER_STORE]);
    assert!(retained.relocate(topic, &copy).is_none());
    assert_eq!(retained.copies_after(None).next().unwrap().stored_in, None);
}

#[test]
fn a_topic_that_the_node_may_lack_is_cleared_once_on_a_low_disk() {
    let mut retained = retained();
    let topic = TopicName::new("a").unwrap();
    assert!(!retained.may_clear_on_low_disk(topic, false));
    assert!(retained.may_clear_on_low_disk(topic, true));
    set(&mut retained, &message("a", "", 2));
    assert!(!retained.may_clear_on_low_disk(topic, true));

    for number in 0..6000 {
        set(&mut retained, &message(&format!("{number:0200}"), "", 3));
    }
    assert!(!retained.may_clear_on_low_disk(TopicName::new("b").unwrap(), true));
}
