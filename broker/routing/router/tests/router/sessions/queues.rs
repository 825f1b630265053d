//! Full queues and slow subscribers.

use super::*;

#[tokio::test]
async fn expired_messages_free_space_in_a_full_queue() {
    let broker = Broker::new(Settings {
        workers: 2,
        queue: QueueLimits {
            messages: 3,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let offline = broker.attach("away", true).await.unwrap().session;
    broker.subscribe(&offline, "t");
    broker.detach(&offline, 60);
    broker.publish(&broker.dispatch, "t", b"1");
    for _ in 0..2 {
        assert_eq!(broker.publish_expired("t", b"old").full, 0);
    }
    for payload in [b"2", b"3"] {
        assert_eq!(broker.publish(&broker.dispatch, "t", payload).full, 0);
    }
    assert_eq!(broker.publish(&broker.dispatch, "t", b"4").full, 1);
    assert_eq!(queued(&offline), [b"1", b"2", b"3"]);
    // Publishers on other threads also notice that expired messages free space.
    for _ in 0..3 {
        broker.publish_expired("t", b"old");
    }
    let other_worker = RefCell::new(broker.router.dispatch(Some(1), Arc::default()));
    for payload in [b"5", b"6"] {
        assert_eq!(broker.publish(&other_worker, "t", payload).full, 0);
    }
    let mut mail = broker.dispatch.borrow_mut();
    assert!(
        mail.poll_mailboxes(&mut Context::from_waker(Waker::noop()))
            .is_pending()
    );
    other_worker.borrow_mut().flush();
    assert!(
        mail.poll_mailboxes(&mut Context::from_waker(Waker::noop()))
            .is_ready()
    );
    assert_eq!(queued(&offline), [b"5", b"6"]);
}

#[tokio::test]
async fn publishers_wait_for_a_slow_subscriber_until_one_times_out() {
    let broker = Broker::new(Settings {
        workers: 2,
        clean_when_full: WhenFull::DropNew,
        queue: QueueLimits {
            messages: 10,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let limits = broker.router.settings().queue;
    let slow = broker.attach("slow", false).await.unwrap().session;
    broker.subscribe(&slow, "t");
    let other_worker = RefCell::new(broker.router.dispatch(Some(1), Arc::default()));
    let is_slow = |dispatch| broker.publish(dispatch, "t", b"").slow_consumer.is_some();
    let now = broker.router.now().monotonic;
    // The first message counts, although it is still in a mailbox.
    assert!(!is_slow(&other_worker));
    assert_eq!(
        [(); 5].map(|()| is_slow(&broker.dispatch)),
        [false, false, false, false, true]
    );
    // Publishers on other threads must also wait for the slow subscriber.
    assert!(is_slow(&other_worker));
    assert!(slow.wait_until_drained(&limits, now, Waker::noop()));
    slow.set_lagging();
    assert!(!is_slow(&broker.dispatch) && !is_slow(&other_worker));
    assert!(!slow.wait_until_drained(&limits, now, Waker::noop()));
    // An emptied queue enables back-pressure again.
    other_worker.borrow_mut().flush();
    let context = &mut std::task::Context::from_waker(Waker::noop());
    assert!(
        broker
            .dispatch
            .borrow_mut()
            .poll_mailboxes(context)
            .is_ready()
    );
    queued(&slow);
    assert_eq!(
        [(); 6].map(|()| is_slow(&broker.dispatch)).last(),
        Some(&true)
    );
    // Dropping the queue to save memory also resets back-pressure and wakes waiting publishers.
    let woken = Arc::new(WakeFlag::default());
    assert!(slow.wait_until_drained(&limits, now, &woken.clone().into()));
    broker
        .router
        .shed_largest_queues(broker.dispatch.borrow().counters());
    assert!(woken.0.load(Ordering::Relaxed));
    assert!(!slow.wait_until_drained(&limits, now, Waker::noop()));
    // Removing expired messages also resets back-pressure and wakes waiting publishers.
    for _ in 0..10 {
        broker.publish_expired("t", b"old");
    }
    let woken = Arc::new(WakeFlag::default());
    assert!(slow.wait_until_drained(&limits, now, &woken.clone().into()));
    assert_eq!(broker.publish(&broker.dispatch, "t", b"new").full, 0);
    assert!(woken.0.load(Ordering::Relaxed));
}

#[tokio::test]
async fn the_copies_for_subscription_identifiers_count_towards_the_queue_limit() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            bytes: 1500,
            when_full: dunlin_router::WhenFull::DropNew,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    // Subscribes to 256 filters that all match the topic below: each of the 8 levels is either "l" or a wildcard.
    for wildcards in 0..1_u32 << 8 {
        let level = |at: u32| {
            if wildcards >> at & 1_u32 == 0 {
                "l"
            } else {
                "+"
            }
        };
        let filter = [0, 1, 2, 3, 4, 5, 6, 7].map(level).join("/");
        broker.subscribe_as(&session, &filter, false, NonZeroU32::new(wildcards + 1));
    }
    let publish = || {
        let published = broker.publish(&broker.dispatch, "l/l/l/l/l/l/l/l", b"");
        published.reason()
    };
    assert_eq!(publish(), ReasonCode::Success);
    assert_eq!(publish(), ReasonCode::QuotaExceeded);
    assert!(session.queued_bytes() <= 1500);
    assert!((2..256).contains(&queued(&session).len()));
    assert_eq!(session.queued_bytes(), 0);
}

#[tokio::test]
async fn a_retained_message_succeeds_if_a_queue_is_full() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            messages: 1,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    broker.publish(&broker.dispatch, "t", b"1");
    let reason = |retain| {
        let published = broker.publish_as(&broker.dispatch, "t", b"2", retain);
        published.reason()
    };
    assert_eq!(reason(false), ReasonCode::QuotaExceeded);
    assert_eq!(reason(true), ReasonCode::Success);
}

#[tokio::test]
async fn another_node_gets_success_if_a_queue_is_full() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            messages: 1,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    broker.publish(&broker.dispatch, "t", b"1");
    let from_node = Publication {
        origin: Origin::Node {
            packet_id: None,
            recipients: Recipients::Unshared,
            number: None,
        },
        ..publication("t", b"2")
    };
    let published = broker.dispatch.borrow_mut().publish(from_node).unwrap();
    assert_eq!(published.reason(), ReasonCode::Success);
    assert_eq!(queued(&session), [b"1"]);
}
