//! Effects of the decisions of authorizers and message filters on connections.

mod logins;

use dunlin_session::{ServerOptions, SessionId};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dunlin_auth::{
    AccessPolicy, AccessRequest, AccessResponse, Authenticator, AuthenticatorOutcome, Authorizer,
    BoxFuture, ConnectRequest, Coverage, Decision, Denial, FilterOutcome, Grant, GrantedRules,
    Permission, Principal, PublishFilter, PublishedMessage, Replacement, RequestedSubscription,
    Validity,
};
use dunlin_connection::ConnectionLimits;
use dunlin_metrics::Counter;
use dunlin_topic::{TopicFilter, TopicName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{LocalSet, yield_now};
use tokio::time::timeout;

use crate::broker::{Broker, RESPONSE_TIMEOUT, read};
use crate::turns::yield_until;

/// Authorizer that denies topics that begin with "no", and can't decide about topics that begin with "?". Other topics
/// are allowed until `decision_cache_epoch` changes.
struct Rules {
    validity: Mutex<Validity>,
    /// Time that each request adds to the client's plugin time.
    plugin_time: Duration,
    requests: AtomicU64,
    decision_cache_epoch: AtomicU64,
}

impl Rules {
    fn new(validity: Validity, plugin_time: Duration) -> Arc<Self> {
        Arc::new(Rules {
            validity: Mutex::new(validity),
            plugin_time,
            requests: AtomicU64::new(0),
            decision_cache_epoch: AtomicU64::new(0),
        })
    }
}

impl Authorizer for Rules {
    fn authorize(&self, principal: &Principal, request: &AccessRequest<'_>) -> AccessResponse {
        self.requests.fetch_add(1, Ordering::Relaxed);
        principal.add_plugin_time(self.plugin_time);
        let allowed_before = self.decision_cache_epoch.load(Ordering::Relaxed) == 0;
        let decision = match request.topic.as_str() {
            topic if topic.starts_with("no") => Decision::Deny,
            topic if topic.starts_with('?') => Decision::Unavailable,
            _ if allowed_before => Decision::Allow,
            _ => Decision::Deny,
        };
        let validity = self.validity.lock().unwrap().clone();
        AccessResponse { decision, validity }
    }

    fn plugin_name(&self) -> Option<&str> {
        Some("rules")
    }

    fn subscribe(&self, principal: &Principal, _: &RequestedSubscription<'_>) -> Decision {
        self.requests.fetch_add(1, Ordering::Relaxed);
        principal.add_plugin_time(self.plugin_time);
        Decision::Allow
    }

    fn topic_filter_coverage(&self, _: &Principal, _: TopicFilter<'_>) -> Coverage {
        Coverage::Mixed
    }

    fn decision_cache_epoch(&self) -> u64 {
        self.decision_cache_epoch.load(Ordering::Relaxed)
    }
}

/// Message filter that accepts, changes or drops messages, or fails, depending on their payload.
struct PayloadCommands;

impl PublishFilter for PayloadCommands {
    fn name(&self) -> &str {
        "payload-commands"
    }

    fn applies_to(&self, topic: TopicName<'_>) -> bool {
        topic.as_str() != "unfiltered"
    }

    fn on_publish(&self, _: &Principal, message: &PublishedMessage<'_>) -> FilterOutcome {
        let to = |topic: &str| Replacement {
            topic: Some(topic.to_owned()),
            ..Replacement::default()
        };
        match message.payload {
            b"drop" => FilterOutcome::Drop("requested by the payload".into()),
            b"fail" => FilterOutcome::Unavailable,
            b"move" => FilterOutcome::Replace(to("t")),
            b"move-to-denied" => FilterOutcome::Replace(to("no/access")),
            b"move-to-invalid" => FilterOutcome::Replace(to("a/#")),
            b"move-to-long" => FilterOutcome::Replace(to(&"t".repeat(101))),
            b"inflate" => FilterOutcome::Replace(Replacement {
                payload: Some(vec![0; 1024 * 1024]),
                ..Replacement::default()
            }),
            b"change" => FilterOutcome::Replace(Replacement {
                payload: Some(b"red".into()),
                user_properties: Some(vec![("k".into(), "v".into())]),
                ..Replacement::default()
            }),
            _ => FilterOutcome::Pass,
        }
    }
}

/// Connects a client with a one-letter client ID and a clean session.
async fn client(broker: &Broker, version: u8, id: u8) -> TcpStream {
    let mut stream = TcpStream::connect(broker.address).await.unwrap();
    let mut connect = vec![0x10, 13, 0, 4, b'M', b'Q', b'T', b'T', version, 2, 0, 0];
    if version == 5 {
        connect[1] += 1;
        connect.push(0);
    }
    connect.extend([0, 1, id]);
    stream.write_all(&connect).await.unwrap();
    let connack = packet(&mut stream).await;
    assert_eq!((connack[0], connack[3]), (0x20, 0), "{connack:x?}");
    stream
}

/// Reads the next packet, which must be shorter than 128 bytes.
pub async fn packet(stream: &mut TcpStream) -> Vec<u8> {
    let mut packet = read(stream, 2).await;
    packet.extend(read(stream, packet[1].into()).await);
    packet
}

/// Returns a PUBLISH. Above QoS 0, its packet ID is 7.
fn publish(version: u8, qos: u8, topic: &str, payload: &[u8]) -> Vec<u8> {
    let mut body = vec![0, topic.len() as u8];
    body.extend(topic.as_bytes());
    if qos > 0 {
        body.extend([0, 7]);
    }
    if version == 5 {
        body.push(0);
    }
    body.extend(payload);
    let mut packet = vec![0x30 | qos << 1, body.len() as u8];
    packet.extend(body);
    packet
}

async fn subscribed(broker: &Broker, topic: &str) -> TcpStream {
    let mut stream = client(broker, 5, b's').await;
    let mut subscribe = vec![0x82, 6 + topic.len() as u8, 0, 1, 0, 0, topic.len() as u8];
    subscribe.extend(topic.as_bytes());
    subscribe.push(1);
    stream.write_all(&subscribe).await.unwrap();
    assert_eq!(packet(&mut stream).await[..2], [0x90, 4]);
    stream
}

/// Publishes a QoS 1 message as MQTT 5 client and returns the reason code of PUBACK.
async fn outcome(stream: &mut TcpStream, topic: &str, payload: &[u8]) -> u8 {
    stream
        .write_all(&publish(5, 1, topic, payload))
        .await
        .unwrap();
    let puback = packet(stream).await;
    assert_eq!((puback[0], &puback[2..4]), (0x40, &[0, 7][..]));
    puback.get(4).copied().unwrap_or(0)
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    let mut rest = Vec::new();
    let read = timeout(RESPONSE_TIMEOUT, stream.read_to_end(&mut rest)).await;
    matches!(read, Ok(Ok(0)))
}

pub async fn run(test: impl Future<Output = ()>) {
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn denied_and_undecided_publishes_are_handled_differently() {
    run(async {
        let rules = Rules::new(Validity::UntilEpoch, Duration::ZERO);
        let broker = Broker::with_access(AccessPolicy::allow_all().with_authorizer(rules));
        let mut v5 = client(&broker, 5, b'a').await;
        assert_eq!(outcome(&mut v5, "no", b"").await, 0x87);
        assert_eq!(outcome(&mut v5, "?", b"").await, 0x83);
        assert_eq!(outcome(&mut v5, "yes", b"").await, 0x10);
        // MQTT 3 has no reason codes. Denied messages are acknowledged and dropped. Messages that the server can't
        // handle aren't acknowledged.
        let mut v3 = client(&broker, 4, b'b').await;
        v3.write_all(&publish(4, 1, "no", b"")).await.unwrap();
        assert_eq!(packet(&mut v3).await, [0x40, 2, 0, 7]);
        v3.write_all(&publish(4, 0, "?", b"")).await.unwrap();
        v3.write_all(&publish(4, 1, "?", b"")).await.unwrap();
        assert!(is_closed(&mut v3).await);
        assert_eq!(broker.metrics.total(Counter::PublishesUndecided), 3);
        assert_eq!(broker.metrics.total(Counter::PublishesDenied), 2);
    })
    .await;
}

#[tokio::test]
async fn an_uncacheable_decision_is_requested_each_time() {
    run(async {
        let rules = Rules::new(Validity::Once, Duration::ZERO);
        let access = AccessPolicy::allow_all().with_authorizer(Arc::<Rules>::clone(&rules));
        let broker = Broker::with_access(access);
        let mut client = client(&broker, 5, b'a').await;
        let packets = publish(5, 0, "t", b"x").repeat(3);
        client.write_all(&packets).await.unwrap();
        assert_eq!(outcome(&mut client, "t", b"").await, 0x10);
        assert_eq!(rules.requests.load(Ordering::Relaxed), 4);

        *rules.validity.lock().unwrap() = Validity::UntilEpoch;
        client.write_all(&packets).await.unwrap();
        assert_eq!(outcome(&mut client, "t", b"").await, 0x10);
        assert_eq!(rules.requests.load(Ordering::Relaxed), 5);
    })
    .await;
}

#[tokio::test]
async fn a_new_epoch_stops_a_live_subscription() {
    run(async {
        let rules = Rules::new(Validity::UntilEpoch, Duration::ZERO);
        let access = AccessPolicy::allow_all().with_authorizer(Arc::<Rules>::clone(&rules));
        let broker = Broker::with_access(access);
        let mut subscriber = subscribed(&broker, "t").await;
        let mut server = broker
            .router
            .dispatch(None, broker.metrics.register_thread());
        let mut publish = |payload: &'static [u8]| {
            let topic = TopicName::new("t").unwrap();
            let published = server.publish(dunlin_router::Publication {
                topic,
                publisher: SessionId::SERVER,
                qos: dunlin_codec::Qos::AtMostOnce,
                retain: false,
                expires: None,
                forwarded: &[],
                provenance: &[],
                payload,
                origin: dunlin_router::Origin::Untracked,
            });
            assert!(published.is_ok());
            server.flush();
        };
        publish(b"1");
        let first = packet(&mut subscriber).await;
        assert_eq!(first.last(), Some(&b'1'));
        rules.decision_cache_epoch.fetch_add(1, Ordering::Relaxed);
        publish(b"2");
        timeout(RESPONSE_TIMEOUT, async {
            while broker.metrics.total(Counter::DeliveriesDenied) == 0 {
                yield_now().await;
            }
        })
        .await
        .unwrap();
    })
    .await;
}

#[tokio::test]
async fn filters_drop_change_and_fail() {
    run(async {
        let rules = Rules::new(Validity::UntilEpoch, Duration::ZERO);
        let access = AccessPolicy::allow_all()
            .with_authorizer(rules)
            .with_filter(Arc::new(PayloadCommands));
        let broker = Broker::with_access(access);
        let mut subscriber = subscribed(&broker, "t").await;
        let mut v5 = client(&broker, 5, b'a').await;
        assert_eq!(outcome(&mut v5, "t", b"drop").await, 0x87);
        assert_eq!(outcome(&mut v5, "t", b"fail").await, 0x83);
        // A message filter can't extend the permissions of the client, and can't create invalid topics.
        assert_eq!(outcome(&mut v5, "t", b"move-to-denied").await, 0x87);
        assert_eq!(outcome(&mut v5, "t", b"move-to-invalid").await, 0x83);
        assert_eq!(outcome(&mut v5, "unfiltered", b"drop").await, 0x10);
        assert_eq!(outcome(&mut v5, "other", b"move").await, 0);
        assert_eq!(packet(&mut subscriber).await[2..], *b"\0\x01t\0\x01\0move");
        subscriber.write_all(&[0x40, 2, 0, 1]).await.unwrap();
        assert_eq!(outcome(&mut v5, "t", b"change").await, 0);
        let changed = packet(&mut subscriber).await;
        assert_eq!(changed[2..], *b"\0\x01t\0\x02\x07\x26\0\x01k\0\x01vred");
        let mut v3 = client(&broker, 4, b'b').await;
        v3.write_all(&publish(4, 1, "t", b"drop")).await.unwrap();
        assert_eq!(packet(&mut v3).await, [0x40, 2, 0, 7]);
        v3.write_all(&publish(4, 2, "t", b"fail")).await.unwrap();
        assert!(is_closed(&mut v3).await);
        assert_eq!(broker.metrics.total(Counter::PublishesFiltered), 2);
    })
    .await;
}

/// Topics and payloads of wills. The access rules and message filters of the test permit only the last will.
const WILLS: [(&str, &str); 4] = [("no", "x"), ("t", "drop"), ("t", "fail"), ("u", "move")];

/// Returns a CONNECT of client "w" with a will, for a clean or persistent session.
fn connect_with_will(clean: bool, topic: &str, payload: &str) -> Vec<u8> {
    let text = |text: &str| [&[0, text.len() as u8], text.as_bytes()].concat();
    let mut body = b"\0\x04MQTT\x04\x04\0\0".to_vec();
    body[7] |= u8::from(clean) << 1;
    for field in ["w", topic, payload] {
        body.extend(text(field));
    }
    [&[0x10, body.len() as u8], &*body].concat()
}

#[tokio::test]
async fn a_will_is_stored_in_its_permitted_form() {
    run(async {
        let rules = Rules::new(Validity::UntilEpoch, Duration::ZERO);
        let access = AccessPolicy::allow_all()
            .with_authorizer(rules)
            .with_filter(Arc::new(PayloadCommands));
        let broker = Broker::with_access(access);
        for (opened, (topic, payload)) in (1..).zip(WILLS) {
            let mut stream = TcpStream::connect(broker.address).await.unwrap();
            let connect = connect_with_will(false, topic, payload);
            stream.write_all(&connect).await.unwrap();
            yield_until(|| broker.metrics.total(Counter::ConnectionsOpened) == opened).await;
            broker.store.commit();
            assert_eq!(packet(&mut stream).await[0], 0x20);
        }
        let stored = broker.store.wills.lock().unwrap();
        assert_eq!(*stored, [[&b"t"[..], b"move"]]);
    })
    .await;
}

#[tokio::test]
async fn a_will_goes_through_rules_and_filters() {
    run(async {
        let rules = Rules::new(Validity::UntilEpoch, Duration::ZERO);
        let access = AccessPolicy::allow_all()
            .with_authorizer(rules)
            .with_filter(Arc::new(PayloadCommands));
        let broker = Broker::with_access(access);
        let mut subscriber = subscribed(&broker, "t").await;
        for (topic, payload) in WILLS {
            let mut stream = TcpStream::connect(broker.address).await.unwrap();
            let connect = connect_with_will(true, topic, payload);
            stream.write_all(&connect).await.unwrap();
            assert_eq!(packet(&mut stream).await, [0x20, 2, 0, 0]);
            drop(stream);
            timeout(RESPONSE_TIMEOUT, async {
                while broker.router.session("w").is_some() {
                    yield_now().await;
                }
            })
            .await
            .unwrap();
        }
        assert_eq!(packet(&mut subscriber).await[2..], *b"\0\x01t\0move");
        assert_eq!(broker.metrics.total(Counter::WillsPublished), 1);
    })
    .await;
}

#[tokio::test]
async fn a_client_above_its_plugin_time_continues_beside_idle_and_light_clients() {
    run(async {
        let broker = with_slow_plugin();
        let mut subscriber = subscribed(&broker, "t").await;
        let _idle = client(&broker, 5, b'i').await;
        let mut gateway = client(&broker, 5, b'g').await;
        for _ in 0..50 {
            gateway.write_all(&publish(5, 0, "t", b"")).await.unwrap();
            assert_eq!(outcome(&mut gateway, "u", b"").await, 0x10);
            assert_eq!(packet(&mut subscriber).await[0], 0x30);
        }
    })
    .await;
}

/// Starts a broker whose clock stands still, so that clients never regain plugin time.
fn with_slow_plugin() -> Broker {
    let rules = Rules::new(Validity::Once, Duration::from_millis(60));
    let access = AccessPolicy::allow_all().with_authorizer(rules);
    Broker::with_access_and_clock(access.with_client_details()).0
}

#[tokio::test]
async fn competing_clients_are_throttled_unless_they_are_bridges() {
    for is_bridge in [false, true] {
        run(async {
            let broker = with_slow_plugin();
            broker.context.limits.store(Arc::new(ConnectionLimits {
                is_bridge,
                ..ConnectionLimits::default()
            }));
            let mut clients = [
                client(&broker, 5, b'a').await,
                client(&broker, 5, b'b').await,
            ];
            let many = publish(5, 0, "t", b"").repeat(100);
            for client in &mut clients {
                client.write_all(&many).await.unwrap();
            }
            for client in &mut clients {
                assert_eq!(outcome(client, "t", b"").await, 0x10);
            }
            let pauses = broker.metrics.total(Counter::PluginTimeExceeded);
            assert_eq!(pauses == 0, is_bridge);
        })
        .await;
    }
}

#[tokio::test]
async fn calls_below_a_microsecond_add_up() {
    run(async {
        let rules = Rules::new(Validity::Once, Duration::from_nanos(900));
        let access = AccessPolicy::allow_all().with_authorizer(rules);
        let broker = Broker::with_access_and_clock(access.with_client_details()).0;
        broker.context.limits.store(Arc::new(ConnectionLimits {
            plugin_time: Duration::from_millis(1),
            ..ConnectionLimits::default()
        }));
        let mut clients = [
            client(&broker, 5, b'a').await,
            client(&broker, 5, b'b').await,
        ];
        let many = publish(5, 0, "t", b"").repeat(4_000);
        for client in &mut clients {
            client.write_all(&many).await.unwrap();
        }
        for client in &mut clients {
            assert_eq!(outcome(client, "t", b"").await, 0x10);
        }
        assert!(broker.metrics.total(Counter::PluginTimeExceeded) > 0);
    })
    .await;
}

#[tokio::test]
async fn filters_above_the_subscription_limit_are_not_authorized() {
    run(async {
        let rules = Rules::new(Validity::Once, Duration::ZERO);
        let access = AccessPolicy::allow_all().with_authorizer(Arc::<Rules>::clone(&rules));
        let broker = Broker::with_access(access);
        let mut client = client(&broker, 5, b'a').await;
        let filters = b"\0\x01t\x01".repeat(5);
        let subscribe = [&b"\x82\x17\0\x01\0"[..], &filters].concat();
        client.write_all(&subscribe).await.unwrap();
        let suback = packet(&mut client).await;
        assert!(suback.starts_with(b"\x90") && suback.ends_with(b"\x01\x01\x01\x97\x97"));
        assert!(String::from_utf8_lossy(&suback).contains("limits.subscriptions"));
        assert_eq!(rules.requests.load(Ordering::Relaxed), 3);
    })
    .await;
}

#[tokio::test]
async fn a_subscribe_that_exceeds_the_plugin_time_is_completed() {
    run(async {
        let broker = with_slow_plugin();
        let mut client = client(&broker, 5, b'a').await;
        let subscribe = b"\x82\x0f\0\x01\0\0\x01a\x01\0\x01b\x01\0\x01c\x01";
        client.write_all(subscribe).await.unwrap();
        assert_eq!(packet(&mut client).await, [0x90, 6, 0, 1, 0, 1, 1, 1]);
    })
    .await;
}

#[tokio::test]
async fn refused_messages_name_the_plugin() {
    run(async {
        let access = AccessPolicy::allow_all()
            .with_authorizer(Rules::new(Validity::Once, Duration::ZERO))
            .with_filter(Arc::new(PayloadCommands));
        let broker = Broker::with_access(access);
        broker.context.options.store(Arc::new(ServerOptions {
            maximum_topic_bytes: 100,
            ..ServerOptions::default()
        }));
        let mut stream = client(&broker, 5, b'a').await;
        for (topic, payload, cause) in [
            ("?", "", "plugin rules failed"),
            ("a", "fail", "plugin payload-commands failed"),
            (
                "a",
                "drop",
                "plugin payload-commands drops it: requested by the payload",
            ),
            ("b", "move-to-invalid", "plugin payload-commands failed"),
            ("d", "move-to-long", "plugin payload-commands failed"),
            ("e", "inflate", "plugin payload-commands failed"),
            (
                "c",
                "move-to-denied",
                "plugin payload-commands changed the topic",
            ),
        ] {
            assert!(outcome(&mut stream, topic, payload.as_bytes()).await >= 0x80);
            let incident = &broker.metrics.incidents().recent(0)[0].incident;
            assert_eq!(incident.topic.as_deref(), Some(topic));
            assert!(incident.cause.starts_with(cause), "{incident:?}");
        }
    })
    .await;
}
