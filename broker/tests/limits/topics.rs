//! Limits for topics and filters that are expensive to process.

use std::time::{Duration, Instant};

use dunlin_codec::{
    Connect, Packet, Properties, Property, Publish, Qos, ReasonCode, SubscriptionOptions, Version,
};
use dunlin_testkit::{Client, Daemon, LISTENER, dial, properties};

fn subscribe(client: &mut Client, filter: &str) -> ReasonCode {
    let list = [(filter, SubscriptionOptions::default())];
    client.subscribe_all(&list, Properties::EMPTY)[0]
}

/// Checks that a limit in `settings` rejects `bad` both as the topic of a message and as a topic filter, but accepts
/// `good`.
fn refused(settings: &str, good: &str, bad: &str) {
    let daemon = Daemon::with(settings);
    let mut client = daemon.client("one");
    client.subscribe(good, Qos::AtMostOnce);
    client.send(&Packet::Publish(Publish {
        topic: good,
        payload: b"x",
        ..Publish::default()
    }));
    client.expect_message(good, b"x");
    assert_eq!(subscribe(&mut client, bad), ReasonCode::TopicFilterInvalid);
    assert_eq!(daemon.metric("filters_refused_total"), 1);
    let mut client = daemon.client("two");
    client.send(&Packet::Publish(Publish {
        topic: bad,
        ..Publish::default()
    }));
    client.expect_end(ReasonCode::TopicNameInvalid);
    assert_eq!(daemon.metric("topics_refused_total"), 1);
}

#[test]
fn levels() {
    refused("limits.topic_levels = 4\n", "a/b/c/d", "a/b/c/d/e");
    refused("", &["a"; 128].join("/"), &"/".repeat(65_000));
}

#[test]
fn length() {
    let (good, bad) = ("a".repeat(64), "a".repeat(65));
    refused("limits.topic_length = 64\n", &good, &bad);
}

#[test]
fn subscriptions_of_a_client() {
    let daemon = Daemon::with("limits.subscriptions = 3\n");
    let mut client = daemon.client("one");
    for n in 0..3 {
        client.subscribe(&format!("t/{n}"), Qos::AtMostOnce);
    }
    assert_eq!(subscribe(&mut client, "t/3"), ReasonCode::QuotaExceeded);
    assert_eq!(daemon.metric("subscriptions_over_limit_total"), 1);
    // At the limit, an existing subscription can be replaced, and deleting one makes room for another.
    client.subscribe("t/1", Qos::AtMostOnce);
    client.unsubscribe(&["t/0"]);
    client.subscribe("t/3", Qos::AtMostOnce);
}

/// Subscribes to every combination of `a` and `+`, so the index has two branches at each of twelve levels.
#[test]
fn wildcards_at_every_level() {
    const LEVELS: u32 = 12;
    let daemon = Daemon::with("");
    let mut client = daemon.client("bomb");
    for bits in 0..1u32 << LEVELS {
        let level = |n: u32| if bits >> n & 1 == 1 { "+" } else { "a" };
        let filter = (0..LEVELS).map(level).collect::<Vec<_>>().join("/");
        client.subscribe(&filter, Qos::AtMostOnce);
    }
    let topic = vec!["a"; LEVELS as usize].join("/");
    let mut other = daemon.client("other");
    other.subscribe("b", Qos::AtMostOnce);
    let start = Instant::now();
    for n in 0..20u8 {
        client.send(&Packet::Publish(Publish {
            topic: &topic,
            payload: &[n],
            ..Publish::default()
        }));
        other.publish("b", &[n], Qos::AtMostOnce);
        other.expect_message("b", &[n]);
        // The client receives each message once, however many of its filters match.
        client.expect_message(&topic, &[n]);
    }
    client.ping();
    assert!(
        start.elapsed() < Duration::from_secs(5),
        "{:?}",
        start.elapsed()
    );
}

#[test]
fn a_client_with_thousands_of_matching_filters_does_not_block_others() {
    const LEVELS: u32 = 13;
    const MESSAGES: usize = 100;
    let daemon = Daemon::with("workers = 1\n");
    let mut greedy = daemon.client("greedy");
    // Each level of these filters is either `a` or a wildcard, so all of them match the topic.
    let level = |filter: u32, level| if filter >> level & 1 == 0 { "a" } else { "+" };
    let filter = |filter| {
        let levels: Vec<_> = (0..LEVELS).map(|at| level(filter, at)).collect();
        levels.join("/")
    };
    let filters: Vec<String> = (0..1 << LEVELS).map(filter).collect();
    for some in filters.chunks(1024) {
        let options = SubscriptionOptions::default();
        let some: Vec<_> = some.iter().map(|one| (&**one, options)).collect();
        greedy.subscribe_all(&some, Properties::EMPTY);
    }
    let mut other = daemon.client("other");
    let topic = &filters[0];
    let length = topic.len() as u8;
    // The messages have a property, because the broker would otherwise route them together as one burst.
    let publish = [&[0x30, length + 5, 0, length], topic.as_bytes(), &[2, 1, 1]].concat();
    greedy.send_bytes(&publish.repeat(MESSAGES));
    greedy.expect_message(topic, b"");
    other.send(&Packet::Publish(Publish {
        topic,
        payload: b"other",
        ..Publish::default()
    }));
    let is_other = |_: &usize| greedy.receive().publish().payload == b"other";
    let between = (1..=MESSAGES).find(is_other);
    assert!(between.is_some_and(|at| at < MESSAGES), "{between:?}");
}

#[test]
fn the_api_accepts_as_many_levels_as_clients_may_use() {
    let daemon = Daemon::with("limits.topic_levels = 200\n");
    let topic = |levels: usize| vec!["a"; levels].join("/");
    let publish = |levels| {
        let body = format!(
            r#"{{"topic":"{}","payload":"x","retain":true}}"#,
            topic(levels)
        );
        daemon.http("POST", "/api/v1/publish", &body)
    };
    assert_eq!(publish(200).0, 200);
    let (status, error) = publish(201);
    assert!(
        status == 400 && error.contains("limits.topic_levels"),
        "{error}"
    );
    let (status, list) = daemon.http(
        "GET",
        &format!("/api/v1/retained?filter={}", topic(200)),
        "",
    );
    assert!(status == 200 && list.contains(&topic(200)), "{list}");
}

#[test]
fn outgoing_topic_aliases_have_their_own_limit() {
    let daemon = Daemon::start(&format!(
        "limits.outgoing_topic_aliases = 0\n{LISTENER}{LISTENER}max_outgoing_topic_alias = 1\n"
    ));
    let accepts = properties(&[Property::TopicAliasMaximum(10)]);
    for (listener, last_topic) in [(0, "a/b"), (1, "")] {
        let connect = Connect {
            version: Version::Mqtt5,
            client_id: "reader",
            clean_start: true,
            properties: accepts.as_properties(),
            ..Connect::default()
        };
        let (mut reader, connack) = Client::request_over(dial(daemon.listener(listener)), &connect);
        assert_eq!(connack.connack().properties.topic_alias_maximum(), Some(32));
        reader.subscribe("a/b", Qos::AtMostOnce);
        let mut publisher = daemon.client("publisher");
        (0..4).for_each(|_| publisher.publish("a/b", b"x", Qos::AtMostOnce));
        let frames: Vec<_> = (0..4).map(|_| reader.receive()).collect();
        assert_eq!(frames[3].publish().topic, last_topic);
    }
}
