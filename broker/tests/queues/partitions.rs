//! Queues and streams with partitions look like one to clients and operators.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_codec::{Qos, ReasonCode, Version};
use dunlin_testkit::managed::{delete, get, request, succeed};
use dunlin_testkit::{Client, Daemon, Wait};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::consumer::{Received, consumer, queue, stream, subscribe, take};

const TOPICS: usize = 20;

/// Publishes a text on each of [`TOPICS`] topics below `prefix`.
fn publish_round(daemon: &Daemon, prefix: &str, text: &str) {
    let mut publisher = daemon.client("publisher");
    for topic in 0..TOPICS {
        publisher.publish(
            &format!("{prefix}/{topic}"),
            text.as_bytes(),
            Qos::AtLeastOnce,
        );
    }
}

/// Checks that a client gets exactly these texts on each topic, in this order.
fn expect_rounds(client: &mut Client, texts: &[&str]) {
    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for _ in 0..TOPICS * texts.len() {
        let message = Received::by(client).accept(client);
        by_topic
            .entry(message.topic)
            .or_default()
            .push(message.text);
    }
    assert!(
        by_topic.values().all(|received| received == texts),
        "{by_topic:?}"
    );
    client.ping();
}

/// Returns the entries of all pages of a list.
fn all_pages(daemon: &Daemon, path: &str, field: &str) -> Vec<Value> {
    let mut entries = Vec::new();
    let mut query = String::new();
    loop {
        let page = get(daemon, &format!("{path}?limit=7{query}"));
        entries.extend_from_slice(page[field].as_array().expect("a list"));
        let Some(next) = page["next"].as_str() else {
            return entries;
        };
        query = format!("&after={next}");
    }
}

#[test]
fn keys_keep_their_order_through_a_crash_and_max_inflight_covers_all_partitions() {
    let mut daemon = Daemon::with(&queue("partitions = 4\nkey = \"topic\"\nmax_inflight = 2"));
    publish_round(&daemon, "jobs", "first");
    daemon.crash();
    daemon.start_again();
    publish_round(&daemon, "jobs", "second");
    let idle = consumer(&daemon, "idle", "$queue/jobs", 100);
    let state = Wait::seconds(10).matching(
        || get(&daemon, "queues/jobs"),
        |state| state["inflight"] == 2,
    );
    assert_eq!(state["messages"], 2 * TOPICS);
    assert_eq!(state["workers"].as_array().map(Vec::len), Some(1));
    assert!(
        (0..4).all(|index| state["partitions"][index]["messages"].as_u64() > Some(0)),
        "{state}"
    );
    idle.lose();
    expect_rounds(
        &mut consumer(&daemon, "worker", "$share/jobs/jobs/#", 100),
        &["first", "second"],
    );
}

#[test]
fn commands_of_operators_reach_all_partitions() {
    let daemon = Daemon::with("");
    succeed(
        &daemon,
        "PUT",
        "queues/jobs",
        &json!({ "topics": ["jobs/#", "jobs/+"], "partitions": 4, "max_deliveries": 1 }),
    );
    publish_round(&daemon, "jobs", "bad");
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 100);
    for _ in 0..TOPICS {
        Received::by(&mut worker).reject(&mut worker);
    }
    worker.disconnect();
    Wait::seconds(10).matching(
        || get(&daemon, "queues/jobs"),
        |state| state["dead_letters"] == TOPICS && state["workers"] == json!([]),
    );
    let letters = all_pages(&daemon, "queues/jobs/dead-letters", "dead_letters");
    let topics = BTreeSet::from_iter(letters.iter().map(|letter| letter["topic"].to_string()));
    assert_eq!((letters.len(), topics.len()), (TOPICS, TOPICS));
    assert!(letters.is_sorted_by_key(|letter| letter["partition"].as_u64().expect("an index")));
    assert_eq!(
        get(&daemon, "queues/jobs/dead-letters?limit=1")["total"],
        TOPICS
    );
    assert_eq!(
        succeed(
            &daemon,
            "POST",
            "queues/jobs/dead-letters/retry",
            &json!({ "all": true })
        )["retried"],
        TOPICS
    );
    assert_eq!(
        succeed(&daemon, "POST", "queues/jobs/purge", &Value::Null)["purged"],
        TOPICS
    );

    let (status, refusal) = request(&daemon, "PATCH", "queues/jobs", &json!({ "partitions": 5 }));
    assert_eq!(status, 409, "{refusal}");
    publish_round(&daemon, "jobs", "left");
    assert_eq!(delete(&daemon, "queues/jobs")["deleted"], TOPICS);
    succeed(
        &daemon,
        "PUT",
        "queues/jobs",
        &json!({ "topics": ["jobs/#"], "partitions": 5 }),
    );
    assert_eq!(get(&daemon, "queues/jobs")["partitions"][4]["messages"], 0);
}

#[test]
fn a_configuration_cannot_change_the_partitions_of_a_queue() {
    for (before, after) in [(1, 3), (3, 1), (3, 2)] {
        let mut daemon = Daemon::with(&queue(&format!("partitions = {before}\nkey = \"topic\"")));
        publish_round(&daemon, "jobs", "first");
        let config = std::fs::read_to_string(daemon.file("dunlin.toml")).expect("the file");
        daemon.write(
            "dunlin.toml",
            &config.replace(
                &format!("partitions = {before}"),
                &format!("partitions = {after}"),
            ),
        );
        daemon.signal(Signal::HUP);
        daemon.expect_log("add a queue with another name");
        daemon.crash();
        daemon.start_again();
        publish_round(&daemon, "jobs", "second");
        assert_eq!(get(&daemon, "queues/jobs")["messages"], 2 * TOPICS);
        expect_rounds(
            &mut consumer(&daemon, "worker", "$queue/jobs", 100),
            &["first", "second"],
        );
        Wait::seconds(10).until("an alarm", || {
            get(&daemon, "overview")
                .to_string()
                .contains("keeps its partitions")
        });
    }
}

#[test]
fn all_starts_work_across_the_partitions_of_a_stream() {
    let daemon = Daemon::with(&stream("partitions = 3"));
    publish_round(&daemon, "log", "first");
    let mut reader = consumer(&daemon, "reader", "$stream/log@1h", 100);
    let mut next = [0; 3];
    for _ in 0..TOPICS {
        let message = Received::by(&mut reader).accept(&mut reader);
        let partition = message.number("partition") as usize;
        assert_eq!(message.number("offset"), next[partition]);
        next[partition] += 1;
    }
    let mut live = consumer(&daemon, "live", "$stream/log", 100);
    publish_round(&daemon, "log", "second");
    expect_rounds(&mut live, &["second"]);
    assert_eq!(
        subscribe(&mut live, "$stream/log@offset:5", &[]),
        ReasonCode::TopicFilterInvalid
    );
    let offsets = format!("earliest,0:{},1:{},2:{}", next[0], next[1], next[2]);
    for start in ["last", &offsets] {
        expect_rounds(
            &mut consumer(&daemon, "other", &format!("$stream/log@{start}"), 100),
            &["second"],
        );
    }
    assert_eq!(
        take(
            &mut consumer(&daemon, "one", "$stream/log@earliest/log/7", 1),
            2
        ),
        ["first", "second"]
    );
    let listed = all_pages(&daemon, "streams/log/messages", "messages");
    assert_eq!(listed.len(), 2 * TOPICS);
    assert!(listed.is_sorted_by_key(|message| message["at"].as_u64()));
}

#[test]
fn a_persistent_reader_continues_in_each_partition_after_a_crash() {
    let mut daemon = Daemon::with(&stream("partitions = 3"));
    let (mut reader, _) = Client::resuming(&daemon.listener(0), Version::Mqtt5, "reader");
    reader.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    publish_round(&daemon, "log", "first");
    expect_rounds(&mut reader, &["first"]);
    reader.disconnect();
    publish_round(&daemon, "log", "second");
    daemon.crash();
    daemon.start_again();
    let (mut reader, _) = Client::resuming(&daemon.listener(0), Version::Mqtt5, "reader");
    expect_rounds(&mut reader, &["second"]);
}

#[test]
fn new_readers_of_partitions_are_refused_at_the_memory_limit() {
    let daemon = Daemon::with(&format!(
        "limits.memory = \"96 MiB\"\n{}",
        stream("partitions = 64")
    ));
    let mut readers = Vec::from_iter((0..200).map(|_| daemon.client("")));
    let is_refused = (0..10).any(|topic| {
        let filter = format!("$stream/log/log/{topic}");
        readers
            .iter_mut()
            .any(|reader| subscribe(reader, &filter, &[]) == ReasonCode::QuotaExceeded)
    });
    assert!(is_refused);
    assert!(!subscribe(&mut readers[0], "$stream/log/log/0", &[]).is_error());
}

#[test]
fn a_publisher_that_alternates_topics_reaches_all_partitions_of_a_queue_without_a_key() {
    let daemon = Daemon::with(&queue("partitions = 4"));
    let mut publisher = daemon.client("publisher");
    for _ in 0..200 {
        publisher.publish("other", b"", Qos::AtLeastOnce);
        publisher.publish("jobs/1", b"", Qos::AtLeastOnce);
    }
    Wait::seconds(10).matching(
        || get(&daemon, "queues/jobs"),
        |state| (0..4).all(|index| state["partitions"][index]["messages"].as_u64() > Some(30)),
    );
}

#[test]
fn an_operator_reads_large_messages_of_more_partitions_than_fit_into_the_memory_of_readers() {
    let daemon = Daemon::with(&format!(
        "limits.memory = \"192 MiB\"\n{}",
        stream("partitions = 32")
    ));
    for text in ["a", "b"] {
        publish_round(&daemon, "log", &text.repeat(1_000_000));
    }
    let messages = all_pages(&daemon, "streams/log/messages", "messages");
    let position = |message: &Value| (message["partition"].as_u64(), message["offset"].as_u64());
    assert_eq!(messages.len(), 2 * TOPICS);
    assert_eq!(
        BTreeSet::from_iter(messages.iter().map(position)).len(),
        2 * TOPICS
    );
}

#[test]
fn a_partition_keeps_its_newest_message_and_says_when_it_deletes_for_its_share() {
    let mut daemon = Daemon::with("");
    let settings =
        json!({"topics": ["camera/#"], "partitions": 8, "key": "level:1", "max_bytes": "1 MiB"});
    let declared = succeed(&daemon, "PUT", "streams/camera", &settings);
    assert_eq!(declared["partition_bytes"], 128 << 10);
    assert!(
        declared["warning"].to_string().contains("one partition"),
        "{declared}"
    );
    let mut publisher = daemon.client("publisher");
    for _ in 0..3 {
        publisher.publish("camera/door", &vec![0; 500_000], Qos::AtLeastOnce);
    }
    let warning = daemon.expect_log("a partition has reached its share");
    assert!(!warning.contains("$stream."), "{warning}");
    assert_ne!(get(&daemon, "streams/camera")["messages"], 0);
}
