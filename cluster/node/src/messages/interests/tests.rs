use dunlin_journal::{Change, SubscriptionFlags, SubscriptionState};
use dunlin_session::SessionId;

use super::*;
use crate::messages::delayed_removals::DELAY;
use crate::testing::Broker;

fn clean(qos: Qos) -> LocalSubscriptionAnnouncement {
    LocalSubscriptionAnnouncement {
        qos,
        is_persistent: false,
        replaces: false,
    }
}

fn persistent(qos: Qos) -> LocalSubscriptionAnnouncement {
    LocalSubscriptionAnnouncement {
        is_persistent: true,
        ..clean(qos)
    }
}

/// Returns a table in which the only subscriber of `a` has left. The route was announced with barrier 1, and the
/// delay of its removal has started at `now`.
fn with_delayed_removal(now: Instant) -> InterestTable {
    let interests = InterestTable::new();
    interests.announce_missing(|_| Interest::default());
    interests.add(&"a".into(), clean(Qos::AtLeastOnce));
    interests.take_changes(10);
    assert!(!interests.remove("a", false));
    interests.complete_removals(true, now);
    interests
}

fn expect_removal(interests: &InterestTable) {
    assert_eq!(
        interests.take_changes(10).1,
        [("a".into(), Interest::default())]
    );
    assert!(interests.filters.is_empty());
}

#[test]
fn only_the_first_and_last_subscriber_are_announced() {
    let interests = InterestTable::new();
    interests.announce_missing(|_| Interest::default());
    assert_eq!(
        interests.add(&"a".into(), clean(Qos::AtLeastOnce)),
        (true, Barrier(1))
    );
    // The second subscriber waits for the same announcement as the first.
    assert_eq!(
        interests.add(&"a".into(), clean(Qos::AtMostOnce)),
        (false, Barrier(1))
    );
    let (barrier, changes) = interests.take_changes(10);
    let interest = Interest {
        clean: Some(1),
        persistent: None,
    };
    assert_eq!(
        (barrier, &changes[..]),
        (Barrier(1), &[("a".into(), interest)][..])
    );
    assert!(!interests.remove("a", false));
    assert!(!interests.remove("a", false));
    let now = Instant::now();
    interests.complete_removals(true, now);
    assert!(interests.take_changes(10).1.is_empty());
    interests.complete_removals(true, now + DELAY);
    expect_removal(&interests);
}

#[test]
fn a_reconnect_announces_nothing_and_restarts_the_delay() {
    let mut now = Instant::now();
    let interests = with_delayed_removal(now);
    for _ in 0..5 {
        // The client waits for the first announcement, which other nodes may not have applied yet.
        let added = interests.add(&"a".into(), clean(Qos::AtLeastOnce));
        assert_eq!(added, (false, Barrier(1)));
        assert!(!interests.remove("a", false));
        now += DELAY / 2;
        interests.complete_removals(true, now);
        assert_eq!(interests.last_subscription_change_number(), Barrier(1));
    }
    interests.complete_removals(true, now + DELAY);
    expect_removal(&interests);
    let added = interests.add(&"a".into(), clean(Qos::AtLeastOnce));
    assert_eq!(added, (true, Barrier(3)));
}

#[test]
fn a_subscriber_with_a_higher_qos_gets_a_new_barrier_and_keeps_the_route() {
    let now = Instant::now();
    let interests = with_delayed_removal(now);
    let added = interests.add(&"a".into(), clean(Qos::ExactlyOnce));
    assert_eq!(added, (true, Barrier(2)));
    interests.complete_removals(true, now + DELAY);
    let (barrier, changes) = interests.take_changes(10);
    assert_eq!((barrier, changes[0].1.clean), (Barrier(2), Some(2)));
}

#[test]
fn a_persistent_route_is_independent_of_a_delayed_removal() {
    let now = Instant::now();
    let interests = with_delayed_removal(now);
    let added = interests.add(&"a".into(), persistent(Qos::AtLeastOnce));
    assert_eq!(added, (true, Barrier(2)));
    assert!(interests.remove("a", true));
    assert_eq!(interests.take_changes(10).1[0].1.persistent, None);
    interests.complete_removals(true, now + DELAY);
    expect_removal(&interests);
}

#[test]
fn routes_of_shared_subscriptions_and_partitions_are_removed_at_once() {
    let interests = InterestTable::new();
    interests.announce_missing(|_| Interest::default());
    let partition = RouteName::of_partition("a", "client");
    for name in ["$share/group/a", partition.as_str()] {
        interests.add(&name.into(), clean(Qos::AtLeastOnce));
        assert!(interests.remove(name, false));
    }
    assert!(interests.filters.is_empty());
}

#[test]
fn a_node_that_is_down_keeps_no_unused_routes() {
    let now = Instant::now();
    let interests = with_delayed_removal(now);
    for _ in 0..1000 {
        interests.add(&"a".into(), clean(Qos::AtLeastOnce));
        assert!(!interests.remove("a", false));
    }
    interests.complete_removals(false, now);
    expect_removal(&interests);
}

#[test]
fn routes_that_the_log_has_share_one_announcement() {
    let interests = InterestTable::new();
    let logged_filters = ["a", "b", "c"];
    for filter in logged_filters {
        interests.add(&filter.into(), persistent(Qos::AtLeastOnce));
    }
    interests.add(&"higher".into(), persistent(Qos::ExactlyOnce));
    interests.announce_missing(|_| Interest {
        clean: None,
        persistent: Some(1),
    });
    let (last, changes) = interests.take_changes(10);
    assert_eq!(changes.len(), 2);
    assert_eq!([&*changes[0].0, &*changes[1].0], ["a", "higher"]);
    for filter in logged_filters {
        let (is_new, barrier) = interests.add(&filter.into(), persistent(Qos::AtLeastOnce));
        assert!(!is_new && Barrier::default() < barrier && barrier <= last);
    }
}

#[test]
fn a_filter_that_is_loaded_late_is_announced_for_its_next_subscriber() {
    let interests = InterestTable::new();
    interests.announce_missing(|_| Interest::default());
    interests.add_loaded(&"a".into(), Qos::ExactlyOnce);
    assert!(interests.take_changes(10).1.is_empty());
    let added = interests.add(&"a".into(), persistent(Qos::ExactlyOnce));
    assert_eq!(added, (true, Barrier(1)));
    assert!(!interests.remove("a", true));
    assert!(interests.remove("a", true));
    expect_removal(&interests);
}

#[test]
fn a_subscription_that_ends_before_the_comparison_with_the_log_loses_its_route() {
    let interests = InterestTable::new();
    interests.add_loaded(&"a".into(), Qos::AtLeastOnce);
    interests.start_announcing();
    assert!(interests.remove("a", true));
    interests.announce_missing(|_| Interest::default());
    expect_removal(&interests);
}

#[tokio::test]
async fn a_route_stays_for_a_subscriber_that_is_not_loaded_yet() {
    let mut stored = Vec::new();
    for (number, client_id) in [(1, "leaving"), (2, "staying")] {
        let session = SessionId::new(0, number);
        stored.push(Change::SessionCreated {
            session,
            client_id: client_id.into(),
            expiry: 3600,
            will: None,
        });
        stored.push(Change::Subscribed {
            session,
            filter: "a".into(),
            subscription: SubscriptionState {
                flags: SubscriptionFlags::from_byte(1),
                identifier: None,
            },
        });
    }
    let broker = Broker::with_stored(&stored);
    let interests = broker.node.interests();
    interests.start_announcing();
    assert!(broker.router.session("leaving").is_some());
    assert!(interests.remove("a", true));
    assert!(broker.router.session_if_loaded("staying").is_none());
    let interest = Interest {
        clean: None,
        persistent: Some(1),
    };
    assert_eq!(interests.take_changes(10).1, [("a".into(), interest)]);
}

#[test]
fn the_entry_of_a_filter_is_small() {
    assert_eq!(size_of::<FilterInterest>(), 24);
}

#[test]
fn the_text_of_a_filter_is_not_copied() {
    let interests = InterestTable::new();
    let subscription = SubscriptionBuf::new("a").expect("a filter");
    let name = route_name("client", &subscription);
    interests.add(&name, persistent(Qos::AtLeastOnce));
    interests.announce_missing(|_| Interest::default());
    let (_, changes) = interests.take_changes(10);
    assert!(Arc::ptr_eq(&changes[0].0, subscription.shared_text()));
}

#[test]
fn a_single_node_announces_its_subscriptions_later() {
    let interests = InterestTable::new();
    assert_eq!(
        interests.add(&"a".into(), clean(Qos::AtMostOnce)),
        (true, Barrier(0))
    );
    assert!(interests.take_changes(10).1.is_empty());
    interests.announce_missing(|_| Interest::default());
    assert_eq!(interests.take_changes(10).1.len(), 1);
}
