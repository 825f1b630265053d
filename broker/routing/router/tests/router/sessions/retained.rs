//! Retained messages for new subscriptions.

use dunlin_router::OnDemand;

use super::*;

#[tokio::test]
async fn retained_messages_pass_through_a_queue_of_one() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            messages: 1,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    for (topic, payload) in [("r/1", b"1"), ("r/2", b"2")] {
        broker.publish_as(&broker.dispatch, topic, payload, true);
    }
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "r/+");
    let wall = broker.router.now().wall;
    let mut received = Vec::new();
    // Each step queues one retained message, because the queue has space for only one.
    for scanned in [ScanOutcome::NoRoom, ScanOutcome::Done] {
        let mut dispatch = broker.dispatch.borrow_mut();
        assert_eq!(dispatch.queue_retained(&session, wall), scanned);
        received.extend(queued(&session));
    }
    assert_eq!(received, [b"1", b"2"]);
}

#[tokio::test]
async fn large_retained_messages_wait_for_queue_space() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            bytes: 10_000,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let sizes = [4_000, 4_000, 4_000, 20_000, 4_000, 20_000];
    for (topic, size) in ["r/1", "r/2", "r/3", "r/4", "r/5", "r/6"].iter().zip(sizes) {
        broker.publish_as(&broker.dispatch, topic, &vec![0; size], true);
    }
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "r/+");
    broker.subscribe(&session, "live");
    let wall = broker.router.now().wall;
    let mut received = Vec::new();
    loop {
        // Newly published messages ensure that the queue is never empty.
        broker.publish(&broker.dispatch, "live", b"");
        let scanned = broker.dispatch.borrow_mut().queue_retained(&session, wall);
        assert!(session.queue_len() <= 2);
        let retained = queued(&session).into_iter().map(|payload| payload.len());
        received.extend(retained.filter(|size| *size > 0));
        if scanned == ScanOutcome::Done {
            break;
        }
    }
    assert_eq!(received, sizes);
}

/// Returns the number of retained messages that a session gets for a new subscription.
async fn retained_for(
    broker: &Broker,
    session: &Arc<Session>,
    options: SubscriptionOptions,
) -> usize {
    let request = SubscribeRequest {
        subscription: SubscriptionBuf::new("r/+").unwrap(),
        options,
        identifier: None,
        unchecked: false,
    };
    let mut dispatch = broker.dispatch.borrow_mut();
    broker
        .router
        .subscribe(session, request, dispatch.counters());
    let wall = broker.router.now().wall;
    assert_eq!(dispatch.queue_retained(session, wall), ScanOutcome::Done);
    queued(session).len()
}

#[tokio::test]
async fn mqtt_3_10_4_2_a_subscription_that_is_gone_gets_no_retained_message() {
    let broker = Broker::new(Settings::default());
    broker.publish_as(&broker.dispatch, "r/1", b"1", true);
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "r/+");
    let subscription = SubscriptionBuf::new("r/+").unwrap();
    let counters = WorkerCounters::default();
    assert!(
        broker
            .router
            .unsubscribe(&session, &subscription, &counters)
    );
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::DoNotSend,
    };
    assert_eq!(retained_for(&broker, &session, options).await, 0);
}

#[tokio::test]
async fn mqtt_3_8_3_3_a_client_gets_no_retained_message_of_its_earlier_session() {
    let broker = Broker::new(Settings::default());
    for (topic, client_id) in [("r/1", "a"), ("r/2", "b")] {
        let publication = Publication {
            retain: true,
            publisher: SessionId::new(0, 1000),
            forwarded: &Message::encode_source(client_id, None, true),
            ..publication(topic, b"1")
        };
        broker.dispatch.borrow_mut().publish(publication).unwrap();
    }
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        no_local: true,
        retain_as_published: false,
        retain_handling: RetainHandling::SendAtSubscribe,
    };
    let session = broker.attach("a", false).await.unwrap().session;
    assert_eq!(retained_for(&broker, &session, options).await, 1);
}

#[tokio::test]
async fn a_copy_from_another_node_is_withheld_like_a_stored_message() {
    let broker = Broker::new(Settings::default());
    let check = |message: &Message| message.topic() == "r/denied";
    broker.router.withhold_retained(Some(Box::new(check)));
    for topic in ["r/allowed", "r/denied"] {
        let publication = Publication {
            retain: true,
            ..publication(topic, b"1")
        };
        let copy = Message::new(publication.parts(), &mut Vec::new());
        broker.router.apply_retained(&[copy.into()]);
    }
    let session = broker.attach("a", false).await.unwrap().session;
    let options = SubscriptionOptions::default();
    assert_eq!(retained_for(&broker, &session, options).await, 1);
}

#[tokio::test]
async fn mqtt_3_3_1_13_a_message_that_is_not_retained_keeps_its_flag() {
    let mut settings = Settings::default();
    settings.retained.messages = 1;
    let broker = Broker::new(settings);
    broker.publish_as(&broker.dispatch, "kept", b"1", true);
    let session = broker.attach("a", false).await.unwrap().session;
    let options = SubscriptionOptions {
        retain_as_published: true,
        ..SubscriptionOptions::default()
    };
    assert_eq!(retained_for(&broker, &session, options).await, 0);
    let from_node = Origin::Forwarded {
        recipients: Recipients::All,
        is_retained: false,
        stored_in: None,
        number: None,
    };
    let mut dispatch = broker.dispatch.borrow_mut();
    for origin in [Origin::Untracked, from_node] {
        let publication = Publication {
            qos: Qos::AtMostOnce,
            retain: true,
            origin,
            ..publication("r/1", b"2")
        };
        let will = Message::new(publication.parts(), &mut Vec::new());
        assert!(!dispatch.publish(publication).unwrap().is_retained);
        assert!(!dispatch.publish_message(&will, origin).is_retained);
    }
    let mut batch = VecDeque::new();
    session.take(usize::MAX, usize::MAX, &mut batch, Waker::noop());
    assert!(batch.iter().map(|delivery| delivery.retain).eq([true; 4]));
}

#[tokio::test]
async fn a_subscription_during_a_publish_ends_with_the_new_value() {
    let broker = Broker::new(Settings {
        workers: 2,
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    let mut other_worker = broker.router.dispatch(Some(1), Arc::default());
    // Copying a large payload separates the lookup of the subscribers from the change of the retained message.
    let payload = vec![1; 200_000];
    for topic in (0..100).map(|it| format!("r/{it}")) {
        broker.publish_as(&broker.dispatch, &topic, b"old", true);
        let has_started = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let new = Publication {
                    retain: true,
                    ..publication(&topic, &payload)
                };
                has_started.store(true, Ordering::Relaxed);
                other_worker.publish(new).unwrap();
                other_worker.flush();
            });
            while !has_started.load(Ordering::Relaxed) {
                std::thread::yield_now();
            }
            broker.subscribe(&session, &topic);
            broker
                .dispatch
                .borrow_mut()
                .queue_retained(&session, broker.router.now().wall);
        });
        let _ = broker
            .dispatch
            .borrow_mut()
            .poll_mailboxes(&mut Context::from_waker(Waker::noop()));
        assert_eq!(queued(&session).last().map(Vec::len), Some(payload.len()));
    }
}

#[tokio::test]
async fn a_shortage_of_memory_drops_only_retained_messages_that_were_replaced() {
    let broker = Broker::new(Settings {
        clean_when_full: WhenFull::DropNew,
        ..Settings::default()
    });
    for topic in ["r/1", "r/2"] {
        broker.publish_as(&broker.dispatch, topic, topic.as_bytes(), true);
    }
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "r/+");
    let wall = broker.router.now().wall;
    broker.dispatch.borrow_mut().queue_retained(&session, wall);
    broker.publish_as(&broker.dispatch, "r/1", b"new", true);
    broker
        .router
        .shed_largest_queues(broker.dispatch.borrow().counters());
    assert_eq!(queued(&session), [b"r/2"]);
}

#[tokio::test]
async fn a_scan_makes_up_for_the_fetch_that_its_subscription_has_skipped() {
    let broker = Broker::new(Settings::default());
    let router = &broker.router;
    OnDemand(router).begin();
    let session = broker.attach("a", false).await.unwrap().session;
    let request = SubscribeRequest {
        subscription: SubscriptionBuf::new("r/+").unwrap(),
        options: SubscriptionOptions {
            qos: Qos::AtLeastOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::SendAtSubscribe,
        },
        identifier: None,
        unchecked: false,
    };
    let mut dispatch = broker.dispatch.borrow_mut();
    router.subscribe_before_fetch(&session, request, dispatch.counters());
    let wall = router.now().wall;
    assert_eq!(
        dispatch.queue_retained(&session, wall),
        ScanOutcome::Fetching
    );
    router.wake_when_scan_is_fetched(&session, &mut Context::from_waker(Waker::noop()));
    OnDemand(router).take_orders().remove(0).complete();
    assert_eq!(dispatch.queue_retained(&session, wall), ScanOutcome::Done);
}
