//! Sorted pages of sessions and subscriptions, and the cleanup after large sessions.

use std::collections::BTreeSet;

use dunlin_metrics::Counter;
use dunlin_router::{Listing, MemoryPressure, Settings};
use dunlin_topic::SubscriptionBuf;

use super::{Broker, later};

fn client_ids(broker: &Broker) -> Vec<String> {
    let listing = Listing::of(&broker.router);
    while listing.index_clients() {}
    let mut all: Vec<String> = Vec::new();
    loop {
        let page = listing.client_ids(all.last().map_or("", String::as_str), 7);
        all.extend(page.iter().map(ToString::to_string));
        if page.len() < 7 {
            return all;
        }
    }
}

fn subscription_keys(broker: &Broker, filter: Option<&str>) -> Vec<String> {
    let listing = Listing::of(&broker.router);
    while listing.continue_building_subscription_index() {}
    let mut all: Vec<String> = Vec::new();
    loop {
        let after = all.last().map_or("", String::as_str);
        let page = listing.subscriptions(after, filter, 7).unwrap();
        all.extend(
            page.iter()
                .map(|(session, filter)| format!("{filter} {}", session.client_id)),
        );
        if page.len() < 7 {
            return all;
        }
    }
}

/// Runs the periodic work of the router until none is left. Returns the number of steps.
fn clean_up(broker: &Broker, seconds: u64) -> usize {
    let now = later(broker.router.now(), seconds);
    let step = || {
        broker
            .router
            .run_due_timers(now, &mut broker.dispatch.borrow_mut())
    };
    (0..10_000).take_while(|_| step()).count()
}

#[tokio::test]
async fn pages_follow_changes_of_sessions_and_subscriptions() {
    let broker = Broker::new(Settings::default());
    let (mut ids, mut keys, mut connected) = (BTreeSet::new(), BTreeSet::new(), 0);
    broker.attach("$node.2", true).await.unwrap();
    broker.attach("$bridge.a", true).await.unwrap();
    let filters = ["a", "a b", "a/b", "a!", "$share/g/a"];
    // The first round builds the indexes, and the second one must update them.
    for round in 0..2 {
        for n in 0..150 {
            let id = format!("{n}-{round}");
            let session = broker.attach(&id, true).await.unwrap().session;
            for filter in filters {
                broker.subscribe(&session, filter);
            }
            let removed = SubscriptionBuf::new(filters[n % 5]).unwrap();
            let router = &broker.router;
            router.unsubscribe(&session, &removed, broker.dispatch.borrow().counters());
            match n % 3 {
                0 => connected += 1,
                1 => broker.detach(&session, u32::MAX),
                _ => {
                    broker.detach(&session, 0);
                    continue;
                }
            }
            let kept = filters.iter().filter(|it| **it != removed.as_str());
            keys.extend(kept.map(|filter| format!("{filter} {id}")));
            ids.insert(id);
        }
        assert_eq!(client_ids(&broker), Vec::from_iter(ids.clone()));
        assert_eq!(
            subscription_keys(&broker, None),
            Vec::from_iter(keys.clone())
        );
        let listing = Listing::of(&broker.router);
        assert_eq!(
            (listing.sessions(), listing.connected()),
            (ids.len(), connected)
        );
    }
    keys.retain(|key| key.rsplit_once(' ').unwrap().0 == "a");
    assert_eq!(subscription_keys(&broker, Some("a")), Vec::from_iter(keys));
}

#[tokio::test]
async fn a_scan_visits_each_client_once_with_its_queue() {
    let broker = Broker::new(Settings::default());
    let mut expected = Vec::new();
    for n in 0..300 {
        let id = format!("c{n:03}");
        let session = broker.attach(&id, true).await.unwrap().session;
        broker.subscribe(&session, &id);
        for _ in 0..n % 3 {
            broker.publish(&broker.dispatch, &id, b"");
        }
        expected.push((id, n % 3));
    }
    broker.attach("$bridge.a", true).await.unwrap();
    let mut found = Vec::new();
    let scan = Listing::of(&broker.router).for_each_loaded(true, |it| {
        found.push((it.session.client_id.to_string(), it.pending_messages()));
    });
    scan.await;
    found.sort();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn the_index_of_subscriptions_is_freed_when_idle_or_short_of_memory() {
    let broker = Broker::new(Settings::default());
    let listing = Listing::of(&broker.router);
    let session = broker.attach("c", false).await.unwrap().session;
    broker.subscribe(&session, "a");
    assert_eq!(subscription_keys(&broker, None), ["a c"]);
    assert_eq!(clean_up(&broker, 1), 0);
    clean_up(&broker, 3600);
    assert!(listing.subscriptions("", None, 1).is_none());
    broker.subscribe(&session, "b");
    assert_eq!(subscription_keys(&broker, None), ["a c", "b c"]);
    broker.router.set_memory_pressure(MemoryPressure::Elevated);
    clean_up(&broker, 0);
    assert!(!listing.continue_building_subscription_index());
    assert!(listing.subscriptions("", None, 1).is_none());
}

#[tokio::test]
async fn a_large_session_ends_at_once_and_is_cleaned_up_in_steps() {
    let broker = Broker::new(Settings::default());
    let old = broker.attach("c", false).await.unwrap().session;
    for n in 0..2000 {
        broker.subscribe(&old, &format!("t/{n}"));
        broker.publish(&broker.dispatch, "t/0", b"");
    }
    assert_eq!(subscription_keys(&broker, Some("t/5")), ["t/5 c"]);
    broker.detach(&old, 0);
    assert_eq!(broker.router.total_subscriptions(), 0);
    let dropped = broker.router.metrics().total(Counter::DroppedSessionEnded);
    assert_eq!(dropped, 2000);
    let new = broker.attach("c", false).await.unwrap().session;
    broker.subscribe(&new, "t/1");
    assert_eq!(subscription_keys(&broker, None), ["t/1 c"]);
    assert_eq!(broker.publish(&broker.dispatch, "t/1", b"").full, 0);
    assert!(clean_up(&broker, 0) > 1);
    assert_eq!(broker.publish(&broker.dispatch, "t/2", b"").matched, 0);
    broker.publish(&broker.dispatch, "t/1", b"");
    assert_eq!(new.queue_len(), 2);
    assert_eq!(subscription_keys(&broker, None), ["t/1 c"]);
}
