//! Wills of persistent sessions in a cluster.

use tokio::time::timeout;

use super::*;

/// Ends the connection of a persistent session with a will, while another node doesn't confirm messages.
async fn publish_will(
    qos: Qos,
    session_expiry: u32,
) -> (Broker, Arc<CountingStore>, Arc<PendingAcks>) {
    let other_nodes = OtherNodes::default();
    other_nodes.acks.expect_one_more_ack();
    let (broker, store) = Broker::in_cluster(Settings::default(), &other_nodes);
    let watcher = broker.attach("watcher", false).await.unwrap().session;
    broker.subscribe(&watcher, "gone");
    let session = broker.subscriber("meter", &[]).await;
    store.has_will.store(true, Ordering::Relaxed);
    let will = Will {
        delay: Duration::ZERO,
        expiry: None,
        qos,
        retain: false,
        topic: "gone".into(),
        forwarded: [].into(),
        payload: [1].into(),
    };
    let request = DetachRequest {
        state: SessionState::default(),
        session_expiry,
        will: Some(will),
    };
    let (router, now) = (&broker.router, broker.router.now());
    router.detach(&session, request, now, &mut broker.dispatch.borrow_mut());
    assert_eq!(queued(&watcher), [[1]]);
    (broker, store, other_nodes.acks)
}

#[tokio::test]
async fn a_will_stays_in_the_store_until_other_nodes_have_it() {
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce] {
        let (broker, store, acks) = publish_will(qos, 60).await;
        assert!(store.has_will.load(Ordering::Relaxed));
        assert!(broker.router.has_unconfirmed_wills());
        acks.confirm(1);
        assert!(!store.has_will.load(Ordering::Relaxed));
        assert!(!broker.router.has_unconfirmed_wills());
    }
}

#[tokio::test]
async fn a_qos_2_will_leaves_the_store_when_it_is_published() {
    let (_, store, _) = publish_will(Qos::ExactlyOnce, 60).await;
    assert!(!store.has_will.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn the_next_connection_waits_until_other_nodes_have_the_will() {
    let (broker, _, acks) = publish_will(Qos::AtLeastOnce, 60).await;
    let mut attach = std::pin::pin!(broker.attach("meter", true));
    assert!(timeout(Duration::from_secs(2), &mut attach).await.is_err());
    acks.confirm(1);
    assert!(timeout(Duration::ZERO, attach).await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_newer_connection_replaces_one_that_waits_for_the_will() {
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce] {
        let (broker, store, acks) = publish_will(qos, 60).await;
        let mut older = std::pin::pin!(broker.attach("meter", true));
        let waited = timeout(Duration::from_millis(120), &mut older).await;
        assert!(waited.is_err());

        let mut newer = std::pin::pin!(broker.attach("meter", true));
        let (older, waited) = tokio::join!(older, timeout(Duration::from_secs(2), &mut newer));
        assert!(waited.is_err(), "the newer connection waits for the will");
        assert_eq!(older.unwrap_err(), AttachError::Superseded);
        assert!(store.has_will.load(Ordering::Relaxed));
        acks.confirm(1);
        assert!(newer.await.unwrap().state.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_connection_is_refused_while_a_will_with_qos_1_is_unconfirmed() {
    let (broker, store, acks) = publish_will(Qos::AtLeastOnce, 60).await;
    let refused = broker.attach("meter", true).await;
    assert_eq!(refused.unwrap_err(), AttachError::UnconfirmedWill);
    assert!(store.has_will.load(Ordering::Relaxed) && broker.router.has_unconfirmed_wills());
    acks.confirm(1);
    assert!(broker.attach("meter", true).await.unwrap().state.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_late_confirmation_keeps_the_will_of_the_next_connection() {
    let (broker, store, acks) = publish_will(Qos::AtMostOnce, 60).await;
    assert!(broker.attach("meter", true).await.unwrap().state.is_some());
    acks.confirm(1);
    assert!(store.has_will.load(Ordering::Relaxed));
}

#[tokio::test]
async fn an_expired_session_ends_after_other_nodes_have_its_will() {
    let (broker, store, acks) = publish_will(Qos::AtLeastOnce, 0).await;
    let mut now = broker.router.now();
    let mut has_session_later = || {
        now.monotonic = now.monotonic + Duration::from_secs(1);
        let mut dispatch = broker.dispatch.borrow_mut();
        broker.router.run_due_timers(now, &mut dispatch);
        broker.router.session("meter").is_some()
    };
    assert!(has_session_later() && store.has_will.load(Ordering::Relaxed));
    acks.confirm(1);
    assert!(!has_session_later());
}

#[tokio::test(start_paused = true)]
async fn an_expired_session_with_an_unconfirmed_will_is_not_resumed() {
    let (broker, ..) = publish_will(Qos::AtMostOnce, 0).await;
    assert!(broker.attach("meter", true).await.unwrap().state.is_none());
}
