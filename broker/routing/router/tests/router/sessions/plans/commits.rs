//! When the store is asked to commit published messages.

use super::*;

#[tokio::test]
async fn only_a_busy_publisher_expedites_its_commit_at_the_end_of_the_round() {
    let (broker, store) = Broker::in_cluster(Settings::default(), &OtherNodes::default());
    let session = broker.attach("a", true).await.unwrap().session;
    broker.subscribe(&session, "t");
    let mut dispatch = broker.dispatch.borrow_mut();
    for (at_ms, is_busy) in [
        (1000, false),
        (2000, false),
        (2004, true),
        (2005, true),
        (3000, false),
    ] {
        dispatch.counters().begin_turn(at_ms * 1000);
        dispatch
            .publish(Publication {
                publisher: SessionId::new(0, 77),
                ..publication("t", b"x")
            })
            .unwrap();
        dispatch.flush();
        assert!(!store.is_expedited.load(Ordering::Relaxed));
        let _ = dispatch.poll_mailboxes(&mut Context::from_waker(Waker::noop()));
        assert_eq!(
            store.is_expedited.swap(false, Ordering::Relaxed),
            is_busy,
            "{at_ms}"
        );
    }
}
