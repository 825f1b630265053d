//! Comparisons of two nodes' messages, checked against a comparison of each message.

use std::collections::BTreeSet;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_router::Router;
use dunlin_router::ports::NoStore;
use dunlin_session::{Message, MessageParts, SessionId};
use dunlin_time::{Clock, WallTime};

use super::*;
use crate::formats::golden::golden;

const COUNT: usize = 6_000;
const LOCAL_STORE: Option<NonZeroU16> = NonZeroU16::new(1);
const SOURCE_STORE: Option<NonZeroU16> = NonZeroU16::new(2);

fn message(topic: &str, stamp: u64, payload: &[u8], expires: Option<WallTime>) -> Message {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtMostOnce,
        retain: true,
        expires,
        topic,
        forwarded: &[],
        provenance: &[],
        payload,
    };
    let message = Message::new(parts, &mut Vec::new());
    message.set_stamp(stamp);
    message
}

/// Returns a topic. The order by level of these topics differs from the order of their bytes.
fn topic(number: usize) -> String {
    let separator = ["/", "-", "//"][number % 3];
    format!("devices/{}{separator}state", number / 3)
}

/// Returns the messages of a node with the store `own`. Three stores keep them in turn.
fn fleet(own: Option<NonZeroU16>) -> Vec<RetainedCopy> {
    let copy = |number: usize| RetainedCopy {
        message: message(&topic(number), 5, &[1; 100], None),
        stored_in: NonZeroU16::new(1 + (number % 3) as u16).filter(|store| Some(*store) != own),
    };
    (0..COUNT).map(copy).collect()
}

/// Returns a router with the messages, which names their stores.
fn router_with(copies: &[RetainedCopy]) -> Arc<Router> {
    let store = Arc::new(NoStore);
    let router = Router::new(
        Default::default(),
        Clock::start(),
        store,
        Default::default(),
    );
    let stores: Vec<_> = (1..=3).filter_map(NonZeroU16::new).collect();
    router.set_remote_retained_stores(&stores);
    router.apply_retained(copies);
    router
}

fn topics<'c>(copies: impl IntoIterator<Item = &'c RetainedCopy>) -> BTreeSet<&'c str> {
    let copies = copies.into_iter();
    copies.map(|copy| copy.message.topic()).collect()
}

/// Returns the topics whose message in `first` is missing or outdated in `second`.
fn newer_in<'c>(first: &'c [RetainedCopy], second: &[RetainedCopy]) -> BTreeSet<&'c str> {
    let keys: BTreeMap<_, _> = second
        .iter()
        .map(|copy| (copy.message.topic(), copy.order_key()))
        .collect();
    topics(first.iter().filter(|copy| {
        let key = keys.get(copy.message.topic());
        key.is_none_or(|key| *key < copy.order_key())
    }))
}

/// Compares all messages, and checks that exactly the missing ones are found. Returns those that the source has sent.
fn compare(local: &[RetainedCopy], source: &[RetainedCopy]) -> Vec<RetainedCopy> {
    let local_router = router_with(local);
    let source_router = router_with(source);
    let mut sent = Vec::new();
    let mut missing = Vec::new();
    let mut cache = DigestCache::default();
    let mut next = Some(String::new());
    while let Some(after) = next {
        let read = |router: &Router| {
            Window::read(&after, |topic, bytes| router.retained_after(topic, bytes))
        };
        let local_window = read(&local_router);
        let source_window = read(&source_router);
        let (comparison, request) =
            Comparison::start(1, after, local_window, LOCAL_STORE, &mut cache);
        let differences = Differences::find(&request, source_window, SOURCE_STORE);
        assert_ne!(differences.last.as_ref(), Some(&request.after));
        missing.extend(comparison.into_missing(&differences));
        sent.extend(differences.copies);
        next = differences.last;
    }
    assert_eq!(topics(&missing), newer_in(local, source));
    assert_eq!(topics(&missing).len(), missing.len());
    assert!(topics(&sent).is_superset(&newer_in(source, local)));
    assert_eq!(topics(&sent).len(), sent.len());
    sent
}

#[test]
fn equal_nodes_transfer_nothing() {
    assert!(compare(&fleet(LOCAL_STORE), &fleet(SOURCE_STORE)).is_empty());
    assert!(compare(&[], &[]).is_empty());
}

#[test]
fn a_restarted_node_gets_only_the_messages_of_other_stores() {
    let mut local = fleet(LOCAL_STORE);
    local.retain(|copy| copy.stored_in.is_none());
    let mut source = fleet(SOURCE_STORE);
    assert_eq!(compare(&local, &source).len(), COUNT - local.len());
    source.retain(|copy| copy.stored_in.is_none());
    assert_eq!(compare(&local, &source).len(), source.len());
}

#[test]
fn a_restarted_node_does_not_get_its_own_large_messages() {
    for bytes in [2_000, 2 * RANGE_BYTES] {
        let large_fleet = |own: Option<NonZeroU16>| {
            let mut copies = fleet(own);
            copies.truncate(300);
            for copy in &mut copies {
                copy.message = message(copy.message.topic(), 5, &vec![1; bytes], None);
            }
            copies
        };
        let mut local = large_fleet(LOCAL_STORE);
        local.retain(|copy| copy.stored_in.is_none());
        let source = large_fleet(SOURCE_STORE);
        assert_eq!(compare(&local, &source).len(), source.len() - local.len());
    }
}

#[test]
fn a_node_without_messages_gets_all() {
    assert_eq!(compare(&[], &fleet(SOURCE_STORE)).len(), COUNT);
    assert!(compare(&fleet(LOCAL_STORE), &[]).is_empty());
}

#[test]
fn each_difference_costs_at_most_one_range() {
    let mut local = fleet(LOCAL_STORE);
    let mut source = fleet(SOURCE_STORE);
    for (copies, start) in [(&mut local, 0), (&mut source, 3_001)] {
        // A newer stamp, a tombstone, another payload with the same stamp, and a missing message.
        copies[start].message = message(&topic(start), 6, &[1; 100], None);
        copies[start + 700].message = message(&topic(start + 700), 6, &[], None);
        copies[start + 1_400].message = message(&topic(start + 1_400), 5, &[2; 100], None);
        copies.remove(start + 2_100);
    }
    assert!(compare(&local, &source).len() <= 8 * RANGE_MESSAGES);
}

#[test]
fn windows_of_any_length_cover_all_differences() {
    let thin_out = |own: Option<NonZeroU16>, step: usize, bytes: usize| {
        let copies = fleet(own).into_iter().step_by(step);
        let mut copies: Vec<_> = copies.collect();
        for copy in copies.iter_mut().step_by(50) {
            copy.message = message(copy.message.topic(), 5, &vec![3; bytes], None);
        }
        copies
    };
    for (step, bytes) in [(2, 1), (7, 20_000), (500, 2 * WINDOW_BYTES)] {
        compare(&thin_out(LOCAL_STORE, step, bytes), &fleet(SOURCE_STORE));
        compare(&fleet(LOCAL_STORE), &thin_out(SOURCE_STORE, step, bytes));
    }
}

#[test]
fn an_equal_message_in_another_store_is_transferred() {
    let mut source = fleet(SOURCE_STORE);
    source[2].stored_in = None;
    let sent = compare(&fleet(LOCAL_STORE), &source);
    assert!(topics(&sent).contains(topic(2).as_str()));
}

#[test]
fn messages_that_all_nodes_record_are_equal_in_different_stores() {
    let expiring = |at| {
        [RetainedCopy::from(message(
            "t",
            5,
            b"on",
            Some(WallTime(at)),
        ))]
    };
    assert!(compare(&expiring(1_000), &expiring(1_001)).is_empty());
}

#[test]
fn the_digest_of_a_bucket_has_fixed_bytes() {
    let copy = RetainedCopy::from(message("t/1", 300, b"on", None));
    let expected = golden("60 29 27 7f 9a 76 9b 4e e5 56 80 c0 4c fb 42 a1");
    assert_eq!(digest_of(2, &[copy]).to_vec(), expected);
}

#[test]
fn a_single_message_is_only_hashed_again_after_a_change() {
    let large = |byte: u8| {
        let payload = vec![byte; 2 * WINDOW_BYTES];
        [RetainedCopy::from(message("t", 5, &payload, None))]
    };
    let mut cache = DigestCache::default();
    let first = large(1);
    assert_eq!(cache.digest_of(1, &first), digest_of(1, &first));
    // Only a result from the cache can have this value.
    let marker = BucketDigest::default();
    cache.0.as_mut().expect("a cached digest").digest = marker;
    assert_eq!(cache.digest_of(1, &first), marker);

    assert_eq!(cache.digest_of(2, &first), digest_of(2, &first));
    let second = large(2);
    assert_eq!(cache.digest_of(2, &second), digest_of(2, &second));
}
