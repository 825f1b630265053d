//! Limits of queues, sessions and retained messages, and behaviour under memory pressure.

use dunlin_router::{MemoryPressure, OnDemand, RetainedLimit, RetainedLimits};
use dunlin_session::MessageParts;

use super::*;

fn with_retained(messages: usize, bytes: usize) -> Broker {
    Broker::new(Settings {
        retained: RetainedLimits { messages, bytes },
        ..Settings::default()
    })
}

fn with_queue(messages: usize, bytes: usize, keep_qos_0: bool) -> Broker {
    Broker::new(Settings {
        queue: QueueLimits {
            messages,
            bytes,
            keep_qos_0,
            ..QueueLimits::default()
        },
        ..Settings::default()
    })
}

impl Broker {
    fn check(&self, topic: &str, payload: &[u8]) -> Result<(), RetainedLimit> {
        let publication = Publication {
            retain: true,
            ..publication(topic, payload)
        };
        self.router.check_retained(&publication.parts())
    }

    fn retain(&self, topic: &str, payload: &[u8]) -> Published {
        self.publish_as(&self.dispatch, topic, payload, true)
    }

    fn retained(&self, topic: &str) -> Option<Vec<u8>> {
        let message = self.router.retained_message(TopicName::new(topic).unwrap());
        message.map(|message| message.payload().to_vec())
    }

    fn publish_with(&self, qos: Qos, payload: &[u8]) -> ReasonCode {
        let publication = Publication {
            qos,
            ..publication("t", payload)
        };
        let published = self.dispatch.borrow_mut().publish(publication).unwrap();
        published.reason()
    }
}

#[tokio::test]
async fn above_a_limit_messages_are_delivered_but_not_retained() {
    let broker = with_retained(2, 1000);
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "#");
    for topic in ["1", "2", "3"] {
        broker.retain(topic, b"x");
    }
    assert_eq!(queued(&session).len(), 3);
    assert_eq!(broker.retained("3"), None);
    assert_eq!(broker.check("3", b"x"), Err(RetainedLimit::Messages));
    // A topic with a retained message may get a new one, and a cleared topic frees space for another. The broker's own
    // `$SYS` messages don't count towards the limit.
    assert_eq!(broker.check("1", b"y"), Ok(()));
    broker.retain("$SYS/broker/uptime", b"1");
    broker.retain("2", b"");
    broker.retain("3", b"x");
    assert_eq!(broker.retained("3").as_deref(), Some(&b"x"[..]));
}

#[tokio::test]
async fn a_retained_message_that_is_too_large_clears_the_older_one() {
    let broker = with_retained(10, 1000);
    broker.retain("1", &[1; 100]);
    broker.retain("2", &[1; 100]);
    let large = [2; 900];
    assert_eq!(broker.check("1", &large), Err(RetainedLimit::Bytes));
    assert_eq!(broker.retained("1").map(|payload| payload.len()), Some(100));
    broker.retain("1", &large);
    assert_eq!(broker.retained("1"), None);
    assert_eq!(broker.router.retained_count_and_bytes().0, 1);
}

#[tokio::test]
async fn messages_accepted_by_other_nodes_or_the_store_are_always_retained() {
    let broker = with_retained(1, 1);
    let parts = |topic| MessageParts {
        retain: true,
        ..publication(topic, b"x").parts()
    };
    let message = |topic| Message::new(parts(topic), &mut Vec::new());
    broker.router.restore_retained(&message("1"));
    broker.router.restore_retained(&message("2"));
    let mut for_peers = broker.router.dispatch_for_peers(Arc::default());
    for_peers.publish_message(&message("3"), Origin::Untracked);
    assert_eq!(broker.router.retained_count_and_bytes().0, 3);
    // Even above the limits, a retained message may be replaced by one that isn't larger.
    assert_eq!(broker.check("3", b"y"), Ok(()));
    assert_eq!(broker.check("3", b"yy"), Err(RetainedLimit::Bytes));
}

/// Makes the broker keep tombstones like a node of a cluster, and lack retained messages.
fn make_partial(broker: &Broker) {
    broker.router.purge_retained_tombstones(0);
    OnDemand(&broker.router).begin();
}

#[tokio::test]
async fn memory_pressure_does_not_clear_a_topic_that_the_node_lacks() {
    let broker = Broker::new(Settings::default());
    make_partial(&broker);
    broker.router.set_memory_pressure(MemoryPressure::High);
    broker.retain("a", b"x");
    assert_eq!(broker.retained("a").unwrap(), b"x");
    assert_eq!(broker.check("$a", b"x"), Err(RetainedLimit::Memory));

    broker.router.set_memory_pressure(MemoryPressure::Over);
    assert_eq!(broker.check("b", b"x"), Err(RetainedLimit::Memory));
    broker.retain("b", b"x");
    assert!(broker.router.retained_after("a", usize::MAX).is_empty());
}

#[tokio::test]
async fn topics_that_the_node_lacks_are_cleared_beyond_the_room_for_tombstones() {
    let broker = with_retained(1000, 10_000);
    make_partial(&broker);
    for number in 0..1000 {
        broker.retain(&format!("t/{number}"), b"");
    }
    let (_, bytes) = broker.router.retained_count_and_bytes();
    assert!((10_000..11_000).contains(&bytes), "{bytes}");
}

#[tokio::test]
async fn a_burst_of_retained_messages_stays_within_the_memory_limit() {
    const LIMIT: u64 = 1_000_000;
    const PAYLOAD: &[u8] = &[0; 10_000];
    let broker = Broker::new(Settings::default());
    broker.router.note_memory_use(LIMIT / 2, Some(LIMIT));
    for number in 0..100 {
        broker.retain(&format!("t/{number}"), PAYLOAD);
    }
    let (_, bytes) = broker.router.retained_count_and_bytes();
    assert!((350_000..450_000).contains(&bytes), "{bytes}");
    assert_eq!(broker.check("new", PAYLOAD), Err(RetainedLimit::Memory));
    assert_eq!(broker.check("t/0", PAYLOAD), Ok(()));

    broker.router.note_memory_use(LIMIT / 2, Some(LIMIT));
    assert_eq!(broker.check("new", PAYLOAD), Ok(()));
}

#[tokio::test]
async fn growing_retained_messages_stay_within_the_memory_limit() {
    const LIMIT: u64 = 1_000_000;
    const PAYLOAD: &[u8] = &[0; 10_000];
    let broker = Broker::new(Settings::default());
    for number in 0..100 {
        broker.retain(&format!("t/{number}"), b"small");
    }
    broker.router.note_memory_use(LIMIT / 10 * 9, Some(LIMIT));
    for number in 0..50 {
        broker.retain(&format!("t/{number}"), PAYLOAD);
    }
    let (_, bytes) = broker.router.retained_count_and_bytes();
    assert!((75_000..110_000).contains(&bytes), "{bytes}");
    assert_eq!(broker.check("t/99", PAYLOAD), Err(RetainedLimit::Memory));
    assert_eq!(broker.check("t/99", b"larger"), Ok(()));

    broker.router.note_memory_use(LIMIT / 2, Some(LIMIT));
    assert_eq!(broker.check("t/99", PAYLOAD), Ok(()));
}

#[tokio::test]
async fn topics_that_the_node_lacks_stay_within_the_memory_limit() {
    const LIMIT: u64 = 1_000_000;
    let broker = Broker::new(Settings::default());
    make_partial(&broker);
    broker.router.note_memory_use(LIMIT / 2, Some(LIMIT));
    for number in 0..100 {
        broker.retain(&format!("t/{number}"), &[0; 10_000]);
    }
    let (_, bytes) = broker.router.retained_count_and_bytes();
    assert!((450_000..500_000).contains(&bytes), "{bytes}");
}

#[tokio::test]
async fn under_memory_pressure_only_known_clients_and_topics_are_accepted() {
    let broker = Broker::new(Settings::default());
    broker.retain("known", b"x");
    let known = broker.attach("known", true).await.unwrap().session;
    broker.subscribe(&known, "t");
    broker.detach(&known, 60);
    let reader = broker.attach("reader", false).await.unwrap().session;
    broker.subscribe(&reader, "t");

    broker.router.set_memory_pressure(MemoryPressure::High);
    assert_eq!(broker.check("known", b"y"), Ok(()));
    assert_eq!(broker.check("new", b"y"), Err(RetainedLimit::Memory));
    let refused = broker.attach("new", true).await.unwrap_err();
    assert_eq!(refused, AttachError::ShortOfMemory);
    assert!(broker.attach("passing", false).await.is_ok());
    assert_eq!(
        broker.publish_with(Qos::AtLeastOnce, b"1"),
        ReasonCode::Success
    );
    assert_eq!((queued(&known).len(), queued(&reader).len()), (1, 1));

    broker.router.set_memory_pressure(MemoryPressure::Over);
    let refused = broker.attach("new", false).await.unwrap_err();
    assert_eq!(refused, AttachError::ShortOfMemory);
    // The offline client would have to keep the message in memory, so nobody gets it.
    assert_eq!(
        broker.publish_with(Qos::AtLeastOnce, b"2"),
        ReasonCode::QuotaExceeded
    );
    assert_eq!((queued(&known).len(), queued(&reader).len()), (0, 0));
    assert!(broker.attach("known", true).await.unwrap().state.is_some());
    // Now both clients keep up.
    assert_eq!(
        broker.publish_with(Qos::AtLeastOnce, b"2"),
        ReasonCode::Success
    );
    assert_eq!((queued(&known).len(), queued(&reader).len()), (1, 1));

    broker.router.set_memory_pressure(MemoryPressure::Exhausted);
    let refused = broker.publish_with(Qos::AtLeastOnce, b"3");
    assert_eq!(refused, ReasonCode::QuotaExceeded);
}

#[tokio::test]
async fn a_full_queue_drops_qos_0_messages_for_higher_qos() {
    let broker = with_queue(100, 1 << 20, true);
    let session = broker.attach("a", true).await.unwrap().session;
    broker.subscribe(&session, "t");
    broker.detach(&session, 60);
    for n in 0..100 {
        let qos = if n % 2 == 0 {
            Qos::AtMostOnce
        } else {
            Qos::AtLeastOnce
        };
        broker.publish_with(qos, &[n]);
    }
    let full = |qos| broker.publish_with(qos, b"x") == ReasonCode::QuotaExceeded;
    assert!(full(Qos::AtMostOnce));
    assert!((0..50).all(|_| !full(Qos::AtLeastOnce)));
    assert!(full(Qos::AtLeastOnce));
    let left = queued(&session);
    let kept = left.iter().filter(|payload| ***payload != b"x"[..]);
    let odd: Vec<_> = (0..100).filter(|n| n % 2 == 1).map(|n| vec![n]).collect();
    assert!(kept.eq(&odd));
}

#[tokio::test]
async fn a_full_queue_drops_several_qos_0_messages_for_a_large_one() {
    let broker = with_queue(1000, 20_000, false);
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    while broker.publish_with(Qos::AtMostOnce, b"small") == ReasonCode::Success {}
    let large = broker.publish_with(Qos::AtLeastOnce, &[0; 15_000]);
    assert_eq!(large, ReasonCode::Success);
    assert!(session.queued_bytes() <= 20_000);
}

#[tokio::test]
async fn a_session_that_refuses_qos_0_counts_it() {
    let broker = with_queue(10, 1 << 20, true);
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    assert_eq!(session.set_accepts_qos_0_and_count_refused(false), 0);
    for _ in 0..3 {
        broker.publish_with(Qos::AtMostOnce, b"0");
    }
    broker.publish_with(Qos::AtLeastOnce, b"1");
    assert_eq!(session.set_accepts_qos_0_and_count_refused(true), 3);
    broker.publish_with(Qos::AtMostOnce, b"0");
    assert_eq!(queued(&session), [b"1", b"0"]);
}
