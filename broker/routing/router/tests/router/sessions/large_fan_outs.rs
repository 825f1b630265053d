//! Large fan-outs: messages with very many recipients, which are queued in slices.

use dunlin_router::SliceOutcome;

use super::*;

const SESSIONS: usize = 1000;

/// Returns a broker with more sessions than a message may reach in one step. All have subscribed to `filters`.
async fn crowded(settings: Settings, filters: &[&str]) -> (Broker, Vec<Arc<Session>>) {
    let broker = Broker::new(Settings {
        large_fan_out: SESSIONS / 2,
        ..settings
    });
    let mut sessions = Vec::new();
    for number in 0..SESSIONS {
        let session = broker.attach(&format!("c{number}"), false).await;
        let session = session.unwrap().session;
        for filter in filters {
            broker.subscribe(&session, filter);
        }
        sessions.push(session);
    }
    (broker, sessions)
}

fn run_large_fan_out_step(broker: &Broker) -> SliceOutcome {
    broker.dispatch.borrow_mut().run_large_fan_out_step()
}

fn run_all_slices(broker: &Broker) {
    while run_large_fan_out_step(broker) == SliceOutcome::More {}
    assert!(!broker.router.has_large_fan_outs());
}

#[tokio::test]
async fn each_session_gets_the_message_once_and_no_step_serves_all() {
    let (broker, sessions) = crowded(Settings::default(), &["all/x", "all/#", "+/x"]).await;
    let published = broker.publish(&broker.dispatch, "all/x", b"1");
    assert!(!published.is_complete());
    assert_eq!(run_large_fan_out_step(&broker), SliceOutcome::More);
    let served = sessions.iter().filter(|it| it.queued_bytes() > 0).count();
    assert!((1..SESSIONS / 2).contains(&served), "{served}");
    run_all_slices(&broker);
    assert_eq!(
        published.wait_until_queued_for_all().await.matched,
        SESSIONS
    );
    assert!(sessions.iter().all(|session| queued(session) == [b"1"]));
}

#[tokio::test]
async fn other_topics_do_not_wait() {
    let (broker, sessions) = crowded(Settings::default(), &["all/#"]).await;
    broker.subscribe(&sessions[0], "other");
    broker.publish(&broker.dispatch, "all/x", b"1");
    assert!(
        broker
            .publish(&broker.dispatch, "other", b"2")
            .is_complete()
    );
    assert_eq!(queued(&sessions[0]), [b"2"]);
}

#[tokio::test]
async fn mqtt_4_6_0_6_a_message_with_few_recipients_does_not_overtake_one_with_many() {
    let (broker, mut sessions) = crowded(Settings::default(), &["all/#"]).await;
    broker.publish(&broker.dispatch, "all/x", b"1");
    let last = sessions.pop().unwrap();
    for session in sessions {
        broker.detach(&session, 0);
    }
    broker.publish(&broker.dispatch, "all/x", b"2");
    run_all_slices(&broker);
    assert_eq!(queued(&last), [b"1", b"2"]);
}

#[tokio::test]
async fn a_shared_subscription_gets_the_message_once() {
    let (broker, sessions) = crowded(Settings::default(), &["all/#"]).await;
    let member = broker.attach("member", false).await.unwrap().session;
    broker.subscribe(&member, "$share/group/all/#");
    let plan = broker
        .dispatch
        .borrow_mut()
        .plan(&publication("all/x", b"1"));
    assert_eq!(
        (plan.sessions.len(), plan.groups.len()),
        (sessions.len(), 1)
    );
    let published = broker.publish(&broker.dispatch, "all/x", b"1");
    run_all_slices(&broker);
    assert_eq!(
        published.wait_until_queued_for_all().await.matched,
        SESSIONS + 1
    );
    assert_eq!(queued(&member), [b"1"]);
}

#[tokio::test]
async fn the_publisher_learns_that_all_queues_are_full() {
    let queue = QueueLimits {
        messages: 1,
        ..Settings::default().queue
    };
    let settings = Settings {
        queue,
        ..Settings::default()
    };
    let (broker, _sessions) = crowded(settings, &["all/#"]).await;
    let first = broker.publish(&broker.dispatch, "all/x", b"1");
    let second = broker.publish(&broker.dispatch, "all/x", b"2");
    run_all_slices(&broker);
    assert_eq!(
        first.wait_until_queued_for_all().await.reason(),
        ReasonCode::Success
    );
    assert_eq!(
        second.wait_until_queued_for_all().await.reason(),
        ReasonCode::QuotaExceeded
    );
}

#[tokio::test]
async fn slices_wait_for_a_worker_that_falls_behind() {
    let settings = Settings {
        workers: 2,
        ..Settings::default()
    };
    // The sessions belong to worker 0.
    let (broker, sessions) = crowded(settings, &["all/#"]).await;
    let counters = broker.router.metrics().register_thread();
    let other = RefCell::new(broker.router.dispatch(Some(1), counters));
    broker.publish(&other, "all/x", b"1");
    let run_slices = || loop {
        match other.borrow_mut().run_large_fan_out_step() {
            SliceOutcome::More => {}
            outcome => break outcome,
        }
    };
    assert_eq!(run_slices(), SliceOutcome::Wait);
    let context = &mut Context::from_waker(Waker::noop());
    let polled = broker.dispatch.borrow_mut().poll_mailboxes(context);
    assert!(polled.is_ready());
    assert_eq!(run_slices(), SliceOutcome::Done);
    assert!(sessions.iter().all(|session| queued(session) == [b"1"]));
}

#[tokio::test]
async fn publishers_that_do_not_wait_cannot_build_an_unbounded_backlog() {
    let (broker, sessions) = crowded(Settings::default(), &["all/#"]).await;
    let counters = broker.router.metrics().register_thread();
    let peers = RefCell::new(broker.router.dispatch_for_peers(counters));
    for _ in 0..260 {
        broker.publish(&peers, "all/x", b"1");
    }
    assert_eq!(queued(&sessions[SESSIONS - 1]).len(), 4);
}
