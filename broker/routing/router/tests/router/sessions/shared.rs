//! Members of shared subscriptions.

use super::*;

#[tokio::test]
async fn mqtt_4_8_2_deliveries_in_transit_to_a_leaving_member_go_to_another() {
    let broker = Broker::new(Settings {
        workers: 2,
        ..Settings::default()
    });
    let leaving = broker.attach("leaves", false).await.unwrap().session;
    let remaining = broker.attach("stays", false).await.unwrap().session;
    for member in [&leaving, &remaining] {
        broker.subscribe(member, "$share/g/t");
    }
    let other_worker = broker.router.dispatch(Some(1), Arc::default());
    let other_worker = RefCell::new(other_worker);
    for payload in [b"1", b"2"] {
        broker.publish(&other_worker, "t", payload);
    }
    broker.detach(&leaving, 0);
    let mut received = queued(&remaining);
    received.sort();
    assert_eq!(received, [b"1", b"2"]);
}

#[tokio::test]
async fn a_shared_message_goes_to_a_member_with_queue_space() {
    let broker = Broker::new(Settings {
        queue: QueueLimits {
            messages: 1,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let one = broker.attach("one", false).await.unwrap().session;
    let other = broker.attach("other", false).await.unwrap().session;
    for member in [&one, &other] {
        broker.subscribe(member, "$share/g/t");
    }
    for payload in [b"1", b"2"] {
        broker.publish(&broker.dispatch, "t", payload);
    }
    assert_eq!(queued(&other), [b"2"]);
    // It is the first member's turn, but its queue is full, so the second member gets the message.
    broker.publish(&broker.dispatch, "t", b"3");
    assert_eq!(queued(&other), [b"3"]);
    assert_eq!(queued(&one), [b"1"]);
}

#[tokio::test]
async fn connected_members_get_messages_in_turn() {
    let broker = Broker::new(Settings::default());
    let mut members = Vec::new();
    for client_id in ["one", "two", "three", "four"] {
        let member = broker.attach(client_id, true).await.unwrap().session;
        broker.subscribe(&member, "$share/g/t");
        members.push(member);
    }
    for offline in [&members[1], &members[2]] {
        broker.detach(offline, 60);
    }
    for _ in 0..40 {
        broker.publish(&broker.dispatch, "t", b"");
    }
    let queued = |member: &Arc<Session>| member.queue_len();
    assert_eq!(
        members.iter().map(queued).collect::<Vec<_>>(),
        [20, 0, 0, 20]
    );
    // A member that reconnects gets messages again. A member that is still offline doesn't.
    let returned = broker.attach("two", true).await.unwrap().session;
    for _ in 0..30 {
        broker.publish(&broker.dispatch, "t", b"");
    }
    assert_eq!(
        members.iter().map(queued).collect::<Vec<_>>(),
        [30, 10, 0, 30]
    );
    broker.detach(&returned, 60);
    // If no member is connected, offline members take turns.
    for offline in [&members[0], &members[3]] {
        broker.detach(offline, 60);
    }
    for _ in 0..40 {
        broker.publish(&broker.dispatch, "t", b"");
    }
    assert_eq!(
        members.iter().map(queued).collect::<Vec<_>>(),
        [40, 20, 10, 40]
    );
}

#[tokio::test]
async fn members_that_may_read_all_topics_are_preferred() {
    let broker = Broker::new(Settings::default());
    let some = broker.attach("some", false).await.unwrap().session;
    let all = broker.attach("all", false).await.unwrap().session;
    for (member, unchecked) in [(&some, true), (&all, false)] {
        broker.subscribe_checked(member, "$share/g/t", unchecked);
    }
    for _ in 0..4 {
        broker.publish(&broker.dispatch, "t", b"1");
    }
    assert_eq!((queued(&some).len(), queued(&all).len()), (0, 4));
}
