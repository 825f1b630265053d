//! Decisions whether a subscriber may receive a message, also while a plugin is slow or can't decide.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dunlin_auth::{
    AccessPolicy, AccessRequest, AccessResponse, Action, Authorizer, Coverage, Decision, Principal,
    Validity,
};
use dunlin_codec::Qos;
use dunlin_metrics::Counter;
use dunlin_router::{Publication, Session};
use dunlin_topic::{TopicFilter, TopicName};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::LocalSet;

use crate::broker::{Broker, read};
use crate::durable::{assert_answer_after_commit, client, connect, subscriber};
use crate::turns::yield_until;
use crate::unread_input::wake;

/// Authorizer that allows everything. While `fails` is set, it can't decide whether a client may receive a message.
#[derive(Default)]
struct Rules {
    fails: AtomicBool,
    undecided: AtomicU64,
}

impl Authorizer for Rules {
    fn authorize(&self, _: &Principal, request: &AccessRequest<'_>) -> AccessResponse {
        let fails = request.action == Action::Receive && self.fails.load(Ordering::Relaxed);
        self.undecided.fetch_add(fails.into(), Ordering::Relaxed);
        AccessResponse {
            decision: if fails {
                Decision::Unavailable
            } else {
                Decision::Allow
            },
            validity: Validity::Once,
        }
    }

    fn topic_filter_coverage(&self, _: &Principal, _: TopicFilter<'_>) -> Coverage {
        Coverage::Mixed
    }
}

#[tokio::test]
async fn messages_wait_while_access_is_undecided() {
    let run = async {
        let rules = Arc::new(Rules::default());
        let access = AccessPolicy::allow_all().with_authorizer(rules.clone());
        let (broker, clock) = Broker::with_access_and_clock(access);
        let mut first = subscriber(&broker, b's', 1).await;
        let mut publisher = client(&broker, b'p').await;
        for id in [1, 2] {
            let publish = [0x32, 6, 0, 1, b't', 0, id, id];
            assert_answer_after_commit(&broker, &mut publisher, &publish, &[0x40, 2, 0, id]).await;
        }
        assert_eq!(read(&mut first, 8).await, [0x32, 6, 0, 1, b't', 0, 1, 1]);
        drop(first);

        rules.fails.store(true, Ordering::Relaxed);
        let mut second = TcpStream::connect(broker.address).await.unwrap();
        let retransmitted = [0x20, 2, 1, 0, 0x3a, 6, 0, 1, b't', 0, 1, 1];
        assert_answer_after_commit(&broker, &mut second, &connect(b's'), &retransmitted).await;
        let requests = rules.undecided.load(Ordering::Relaxed);
        second.write_all(&[0x40, 2, 0, 1]).await.unwrap();
        yield_until(|| rules.undecided.load(Ordering::Relaxed) > requests).await;

        rules.fails.store(false, Ordering::Relaxed);
        clock.advance(Duration::from_secs(1));
        wake(&broker, "s").await;
        assert_eq!(read(&mut second, 8).await, [0x32, 6, 0, 1, b't', 0, 2, 2]);
        assert_eq!(broker.metrics.total(Counter::DeliveriesDenied), 0);
    };
    LocalSet::new().run_until(run).await;
}

/// Plugin that lets clients read the topic `t`, but no other topic. Each decision takes `delay`.
struct OnlyT {
    delay: Duration,
    requests: AtomicU64,
}

impl Authorizer for OnlyT {
    fn authorize(&self, _: &Principal, request: &AccessRequest<'_>) -> AccessResponse {
        if request.action == Action::Publish {
            return Decision::Allow.into();
        }
        self.requests.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(self.delay);
        let is_allowed = request.topic.as_str() == "t";
        AccessResponse {
            decision: if is_allowed {
                Decision::Allow
            } else {
                Decision::Deny
            },
            validity: Validity::Once,
        }
    }

    fn topic_filter_coverage(&self, _: &Principal, _: TopicFilter<'_>) -> Coverage {
        Coverage::Mixed
    }
}

/// Creates a persistent session that subscribes to `#`, and lets its client go offline.
async fn offline_subscriber(broker: &Broker, id: u8) -> Arc<Session> {
    let mut stream = client(broker, id).await;
    let subscribe = [0x82, 6, 0, 1, 0, 1, b'#', 1];
    assert_answer_after_commit(broker, &mut stream, &subscribe, &[0x90, 3, 0, 1, 1]).await;
    drop(stream);
    let session = broker.router.session(&char::from(id).to_string()).unwrap();
    yield_until(|| !session.is_connected()).await;
    session
}

fn publish(broker: &Broker, topic: &str) {
    let mut dispatch = broker
        .router
        .dispatch(None, broker.metrics.register_thread());
    let topic = TopicName::new(topic).unwrap();
    let publication = Publication::from_server(topic, Qos::AtLeastOnce, false, b"");
    assert!(dispatch.publish(publication).is_ok());
    dispatch.flush();
}

#[tokio::test]
async fn a_message_is_queued_unless_a_plugin_denies_it() {
    let run = async {
        let rules = Arc::new(Rules::default());
        let only_t = Arc::new(OnlyT {
            delay: Duration::ZERO,
            requests: AtomicU64::new(0),
        });
        let access = AccessPolicy::allow_all().with_authorizer(only_t);
        let broker = Broker::with_access(access.with_authorizer(rules.clone()));
        let session = offline_subscriber(&broker, b's').await;
        publish(&broker, "other");
        assert_eq!(session.queue_len(), 0);
        publish(&broker, "t");
        rules.fails.store(true, Ordering::Relaxed);
        publish(&broker, "t");
        assert_eq!(rules.undecided.load(Ordering::Relaxed), 1);
        assert_eq!(session.queue_len(), 2);
        assert_eq!(broker.metrics.total(Counter::DeliveriesDenied), 1);
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn a_slow_plugin_is_not_asked_for_every_subscriber() {
    let run = async {
        let slow = Arc::new(OnlyT {
            delay: Duration::from_millis(10),
            requests: AtomicU64::new(0),
        });
        let broker = Broker::with_access(AccessPolicy::allow_all().with_authorizer(slow.clone()));
        let mut sessions = Vec::new();
        for id in b'a'..=b'e' {
            sessions.push(offline_subscriber(&broker, id).await);
        }
        publish(&broker, "t");
        assert_eq!(slow.requests.load(Ordering::Relaxed), 1);
        assert!(sessions.iter().all(|session| session.queue_len() == 1));
    };
    LocalSet::new().run_until(run).await;
}

/// Rules that allow everything, and count the decisions about deliveries. Like an ACL file, they aren't a plugin.
#[derive(Default)]
struct CountingFile(AtomicU64);

impl Authorizer for CountingFile {
    fn authorize(&self, _: &Principal, request: &AccessRequest<'_>) -> AccessResponse {
        self.0.fetch_add(
            (request.action == Action::Receive).into(),
            Ordering::Relaxed,
        );
        Decision::Allow.into()
    }

    fn topic_filter_coverage(&self, _: &Principal, _: TopicFilter<'_>) -> Coverage {
        Coverage::Mixed
    }

    fn decides_by_client_id_and_user_name_only(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn a_file_decides_once_about_a_delivery() {
    let run = async {
        let file = Arc::new(CountingFile::default());
        let broker = Broker::with_access(AccessPolicy::allow_all().with_authorizer(file.clone()));
        let mut stream = subscriber(&broker, b's', 1).await;
        for id in [1, 2] {
            publish(&broker, "t");
            assert_eq!(read(&mut stream, 7).await, [0x32, 5, 0, 1, b't', 0, id]);
            stream.write_all(&[0x40, 2, 0, id]).await.unwrap();
        }
        assert_eq!(file.0.load(Ordering::Relaxed), 1);
    };
    LocalSet::new().run_until(run).await;
}
