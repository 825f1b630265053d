//! Tests of a broker that serves before it has loaded all stored sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_journal::{Change, SubscriptionFlags, SubscriptionState};
use dunlin_log::{MemoryDisk, Options};
use dunlin_metrics::Registry;
use dunlin_router::ports::{Store, Urgency};
use dunlin_router::{Listing, Publication, Router, Session, Settings};
use dunlin_session::SessionId;
use dunlin_time::Clock;
use dunlin_topic::TopicName;

use crate::DiskStore;

/// Stores a session for each pair of client ID and topic filter, and restores as few of them as possible.
fn start(sessions: &[(&str, &str)]) -> Arc<Router> {
    let files = Arc::new(MemoryDisk::default());
    let disk = Arc::new(DiskStore::open(files, Options::default(), &mut |_| ()).unwrap());
    for (number, &(client_id, filter)) in (1..).zip(sessions) {
        let session = SessionId::new(0, number);
        let created = Change::SessionCreated {
            session,
            client_id: client_id.into(),
            expiry: 3600,
            will: None,
        };
        let subscribed = Change::Subscribed {
            session,
            filter: filter.into(),
            subscription: SubscriptionState {
                flags: SubscriptionFlags::from_byte(1),
                identifier: None,
            },
        };
        disk.record(&[created, subscribed], Urgency::Now);
    }
    let clock = Clock::start();
    let metrics = Arc::new(Registry::default());
    let router = Router::new(Settings::default(), clock, disk.clone(), metrics.clone());
    disk.restore_partly(&router, 0, clock.now(), &metrics.register_thread())
        .expect("threads can be started");
    router
}

fn publish(router: &Arc<Router>, topic: &str) {
    let topic = TopicName::new_bounded(topic, usize::MAX).unwrap();
    let publication = Publication::from_server(topic, Qos::AtLeastOnce, false, b"on");
    let mut dispatch = router.dispatch(None, router.metrics().register_thread());
    assert!(dispatch.publish(publication).is_ok());
    dispatch.flush();
}

fn loaded(router: &Router) -> Vec<String> {
    let sessions = router.list_sessions(usize::MAX);
    let mut client_ids: Vec<_> = sessions
        .iter()
        .map(|session| session.client_id.to_string())
        .collect();
    client_ids.sort();
    client_ids
}

#[test]
fn a_lookup_loads_the_session_of_its_client() {
    let router = start(&[("a", "devices/a"), ("b", "devices/b")]);
    assert!(loaded(&router).is_empty());
    let session = router.session("b").unwrap();
    assert_eq!(router.subscription_count(&session), 1);
    assert_eq!(loaded(&router), ["b"]);
    assert_eq!(router.unloaded_client_ids(), [Arc::<str>::from("a")]);
}

#[test]
fn closing_all_connections_leaves_nothing_for_the_next_connection_of_an_offline_client() {
    let router = start(&[("a", "a")]);
    let session = router.session("a").unwrap();
    router.close_connections(ReasonCode::UseAnotherServer, "isolated");
    assert!(session.next_control().is_none());
    assert!(router.connected_sessions().is_empty());
}

#[test]
fn a_message_loads_its_subscribers_and_is_queued_for_them() {
    let router = start(&[("a", "devices/a"), ("b", "devices/b"), ("c", "devices/+")]);
    publish(&router, "devices/a");
    assert_eq!(loaded(&router), ["a", "c"]);
    let queued = |client_id: &str| router.session(client_id).unwrap().queued_and_reserved();
    assert_eq!(["a", "b", "c"].map(queued), [1, 0, 1]);
}

#[tokio::test]
async fn a_session_is_loaded_before_it_expires() {
    let router = start(&[("a", "devices/a")]);
    let now = router.now().wall;
    for (seconds, is_loaded) in [(3500, false), (3700, true)] {
        let deadline = now + Duration::from_secs(seconds);
        router.load_sessions_expiring_before(deadline).await;
        assert_eq!(router.session_if_loaded("a").is_some(), is_loaded);
    }
}

#[test]
fn sessions_count_the_same_before_and_after_they_are_loaded() {
    let router = start(&[("$tenant/north/a", "$tenant/north/a"), ("b", "b")]);
    let counts = || {
        let of_tenant = router.tenants().account("north").sessions.get();
        let listed = Listing::of(&router).sessions();
        (listed, router.total_subscriptions(), of_tenant)
    };
    assert_eq!(counts(), (2, 2, 1));
    assert!(router.load_sessions(1));
    assert_eq!(counts(), (2, 2, 1));
    assert!(!router.load_sessions(1));
    assert!(router.are_all_sessions_loaded());
    assert_eq!(counts(), (2, 2, 1));
}

#[test]
fn special_sessions_and_those_with_a_common_filter_are_loaded_at_once() {
    let mut sessions = vec![
        ("$bridge.cloud", "a"),
        ("member", "$share/group/b"),
        ("twice", "c"),
        ("twice", "d"),
        ("plain", "e"),
    ];
    let crowd = ["1", "2", "3", "4", "5", "6", "7", "8", "9"];
    sessions.extend(crowd.map(|client_id| (client_id, "all/#")));
    let router = start(&sessions);
    let mut unloaded = Vec::new();
    router.for_each_unloaded_session(|id, _| unloaded.push(id));
    assert_eq!(unloaded, [SessionId::new(0, 5)]);
    assert_eq!(router.total_sessions(), sessions.len() - 1);
}

#[test]
fn the_hook_gets_each_session_once_and_before_its_first_message() {
    let router = start(&[("a", "a"), ("b", "b")]);
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    let weak = Arc::downgrade(&router);
    router.set_load_hook(Box::new(move |session: &Arc<Session>| {
        // The hook may look up the session that is being loaded.
        let found = weak.upgrade().unwrap().session(&session.client_id);
        assert_eq!(found.unwrap().queued_and_reserved(), 0);
        counted.fetch_add(1, Ordering::Relaxed);
    }));
    publish(&router, "a");
    assert_eq!(calls.load(Ordering::Relaxed), 1);
    assert!(!router.load_sessions(usize::MAX));
    assert_eq!(calls.load(Ordering::Relaxed), 2);
}

#[test]
fn threads_that_need_the_same_sessions_all_find_them() {
    let names: Vec<_> = (0..500).map(|number| format!("device-{number}")).collect();
    let sessions: Vec<_> = names.iter().map(|name| (&**name, &**name)).collect();
    let router = start(&sessions);
    std::thread::scope(|scope| {
        scope.spawn(|| while router.load_sessions(7) {});
        for name in &names {
            let session = router.session(name).unwrap();
            assert_eq!(router.subscription_count(&session), 1);
        }
    });
    assert_eq!(loaded(&router).len(), names.len());
}
