//! By default, no subscriber misses a message unnoticed: its queue refuses the message, or it is disconnected.

use dunlin_metrics::Counter;
use dunlin_router::{MemoryPressure, REFUSAL_EVENT, SliceOutcome};

use super::*;

/// Returns settings with queues for two messages, for which no publisher waits.
fn short_queues() -> Settings {
    Settings {
        queue: QueueLimits {
            messages: 2,
            ..QueueLimits::default()
        },
        back_pressure_timeout: Duration::ZERO,
        ..Settings::default()
    }
}

async fn subscribed(
    broker: &Broker,
    client_id: &str,
    persistent: bool,
    filter: &str,
) -> Arc<Session> {
    let session = broker.attach(client_id, persistent).await.unwrap().session;
    broker.subscribe(&session, filter);
    if persistent {
        broker.detach(&session, 60);
    }
    session
}

fn is_disconnected(session: &Session) -> bool {
    matches!(
        session.next_control(),
        Some(Control::Close {
            reason: ReasonCode::QuotaExceeded,
            ..
        })
    )
}

#[tokio::test]
async fn a_clean_subscriber_is_disconnected_once_and_gets_nothing_after_the_gap() {
    for filter in ["t", "$share/g/t"] {
        let broker = Broker::new(short_queues());
        let slow = subscribed(&broker, "slow", false, filter).await;
        for payload in [b"1", b"2", b"3"] {
            assert!(!is_disconnected(&slow));
            assert!(!broker.publish(&broker.dispatch, "t", payload).is_refused);
        }
        assert!(is_disconnected(&slow));
        assert_eq!(queued(&slow), [b"1", b"2"]);
        broker.publish(&broker.dispatch, "t", b"4");
        assert!(queued(&slow).is_empty() && !is_disconnected(&slow));
        assert_eq!(
            broker.router.metrics().total(Counter::SlowConsumersClosed),
            1
        );
    }
}

#[tokio::test]
async fn a_subscription_with_qos_0_only_loses_messages() {
    for persistent in [false, true] {
        let broker = Broker::new(short_queues());
        let slow = broker.attach("slow", persistent).await.unwrap().session;
        let request = SubscribeRequest {
            subscription: SubscriptionBuf::new("t").unwrap(),
            options: SubscriptionOptions {
                qos: Qos::AtMostOnce,
                ..SubscriptionOptions::default()
            },
            identifier: None,
            unchecked: false,
        };
        broker
            .router
            .subscribe(&slow, request, broker.dispatch.borrow().counters());
        for _ in 0..4 {
            assert!(!broker.publish(&broker.dispatch, "t", b"").is_refused);
        }
        assert!(!is_disconnected(&slow));
        assert_eq!(slow.queue_len(), 2);
    }
}

#[tokio::test]
async fn a_full_persistent_session_refuses_only_its_topics_and_is_named() {
    let broker = Broker::new(short_queues());
    let away = subscribed(&broker, "away", true, "t").await;
    let refusals = ["t", "t", "t", "other"]
        .map(|topic| broker.publish(&broker.dispatch, topic, b"").is_refused);
    assert_eq!(refusals, [false, false, true, false]);
    assert_eq!(away.queue_len(), 2);
    let records = broker.router.metrics().incidents().recent(0);
    let incident = &records[0].incident;
    assert_eq!(incident.event, REFUSAL_EVENT);
    assert!(
        incident.cause.contains("`dunlin purge away`"),
        "{incident:?}"
    );
}

#[tokio::test]
async fn a_large_fan_out_is_refused_after_a_queue_has_exceeded_its_limit() {
    let broker = Broker::new(Settings {
        large_fan_out: 10,
        ..short_queues()
    });
    let mut sessions = Vec::new();
    for number in 0..20 {
        sessions.push(subscribed(&broker, &format!("c{number}"), true, "t").await);
    }
    let mut accepted = 0;
    for _ in 0..5 {
        accepted += usize::from(!broker.publish(&broker.dispatch, "t", b"").is_refused);
        while broker.dispatch.borrow_mut().run_large_fan_out_step() == SliceOutcome::More {}
    }
    assert!((2..=3).contains(&accepted), "{accepted}");
    assert!(
        sessions
            .iter()
            .all(|session| session.queue_len() == accepted)
    );
}

#[tokio::test]
async fn a_refusal_is_known_before_the_message_is_published() {
    let broker = Broker::new(short_queues());
    let away = subscribed(&broker, "away", true, "t").await;
    for is_refused in [false, false, true] {
        let message = publication("t", b"");
        let would_refuse = broker.dispatch.borrow_mut().would_refuse(&message);
        assert_eq!(would_refuse, is_refused);
        broker.publish(&broker.dispatch, "t", b"");
    }
    assert_eq!(away.queue_len(), 2);
}

#[tokio::test]
async fn memory_pressure_deletes_no_acknowledged_message_unnoticed() {
    let broker = Broker::new(Settings::default());
    let away = subscribed(&broker, "away", true, "t").await;
    let slow = subscribed(&broker, "slow", false, "t").await;
    let small = subscribed(&broker, "small", true, "other").await;
    for _ in 0..10 {
        broker.publish(&broker.dispatch, "t", &vec![0; 100_000]);
    }
    broker.router.set_memory_pressure(MemoryPressure::Over);
    broker
        .router
        .shed_largest_queues(broker.dispatch.borrow().counters());
    assert_eq!(away.queue_len(), 10);
    assert!(is_disconnected(&slow));
    assert!(broker.publish(&broker.dispatch, "other", b"").is_refused);

    // One stage earlier, only long queues are full.
    broker.router.set_memory_pressure(MemoryPressure::High);
    broker.publish(&broker.dispatch, "t", b"");
    assert!(broker.publish(&broker.dispatch, "t", b"").is_refused);
    assert!(!broker.publish(&broker.dispatch, "other", b"").is_refused);
    assert_eq!(small.queue_len(), 1);
}

#[tokio::test]
async fn other_nodes_refuse_messages_for_any_number_of_full_queues() {
    let broker = Broker::new(short_queues());
    let counters = broker.router.metrics().register_thread();
    let peers = RefCell::new(broker.router.dispatch_for_peers(counters));
    let topics = Vec::from_iter((0..5000).map(|number| format!("devices/{number}")));
    for topic in &topics {
        subscribed(&broker, topic, true, topic).await;
        for _ in 0..3 {
            broker.publish(&peers, topic, b"");
        }
        peers.borrow_mut().flush();
    }
    let refused = broker.router.refused_filters();
    let filters = Vec::from_iter(refused.iter().map(|refused| &*refused.filter));
    assert!(filters.len() <= 4096, "{}", filters.len());
    assert!(filters.contains(&"devices/#"));
}

#[tokio::test]
async fn a_refusal_is_known_although_another_queue_makes_the_message_wait() {
    let broker = Broker::new(Settings {
        back_pressure_timeout: Duration::from_secs(3600),
        ..short_queues()
    });
    subscribed(&broker, "slow", false, "t").await;
    subscribed(&broker, "away", true, "t").await;
    for _ in 0..2 {
        broker.publish(&broker.dispatch, "t", b"");
    }
    let message = publication("t", b"");
    assert!(broker.dispatch.borrow_mut().would_refuse(&message));
}
