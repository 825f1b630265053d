//! Partitions and queues spread over the nodes, also while the cluster grows or shrinks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::backlog::offer;
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::managed::{delete, get, succeed};
use dunlin_testkit::{Client, Daemon};
use serde_json::{Value, json};

use super::{CLUSTER, declaring, number, property};
use crate::backup::{backup, output, restore, start_with_secret};
use crate::failover::WAIT;
use crate::nodes::{cluster_address, cluster_command, node};

const KEYS: u32 = 24;

const FEEDS: &str = r#"
queues = [{ name = "jobs", topics = ["t/#"], key = "topic", partitions = 10 }]
streams = [{ name = "log", topics = ["t/#"], partitions = 5 }]
"#;

fn client(node: &Daemon, client_id: &str, filter: Option<&str>) -> Client {
    let mut client = node.client(client_id);
    client.set_timeout(Duration::from_secs(60));
    if let Some(filter) = filter {
        client.subscribe(filter, Qos::AtLeastOnce);
    }
    client
}

/// Publishes the number of a round for each key, padded to `bytes`. QoS 2 keeps slow nodes from causing duplicates.
fn publish_round(publisher: &mut Client, round: u32, bytes: usize) {
    let mut payload = round.to_be_bytes().to_vec();
    payload.resize(bytes, b'.');
    for key in 0..KEYS {
        publisher.publish(&format!("t/{key}"), &payload, Qos::ExactlyOnce);
    }
}

/// Checks that a consumer gets each of the next rounds once for each key, in order.
fn expect_rounds(consumer: &mut Client, rounds: std::ops::Range<u32>) {
    let mut next = BTreeMap::new();
    for _ in 0..KEYS * rounds.len() as u32 {
        let frame = consumer.receive();
        let expected = next
            .entry(frame.publish().topic.to_owned())
            .or_insert(rounds.start);
        assert_eq!(number(&frame), *expected, "{}", frame.publish().topic);
        *expected += 1;
        consumer.puback(frame.publish().packet_id.expect("QoS 1"));
    }
}

/// Returns whether each of `nodes` nodes has the same number of the entries of a list.
fn is_even(list: &Value, nodes: usize) -> bool {
    let mut counts = BTreeMap::<_, usize>::new();
    for entry in list.as_array().into_iter().flatten() {
        *counts.entry(entry["node"].as_str()).or_default() += 1;
    }
    counts.len() == nodes
        && !counts.contains_key(&None)
        && counts.values().min() == counts.values().max()
}

fn join(first: &Daemon, name: &str, definitions: &str) -> Daemon {
    let said = cluster_command(first, &["token"]);
    let token = said.trim();
    let cluster = CLUSTER.replace("{node}", name);
    let address = cluster_address(first);
    Daemon::start(&node(
        0,
        &format!(
            "{cluster}cluster.join = [\"{address}\"]\ncluster.token = \"{token}\"\n{definitions}"
        ),
    ))
}

#[test]
fn partitions_spread_to_new_nodes_under_load_and_survive_a_restore() {
    // The stream gets long enough for pages, which are copied before the moves.
    const STORED_ROUNDS: u32 = 20;
    let mut nodes = Vec::from(declaring(FEEDS));
    let mut publisher = client(&nodes[1], "publisher", None);
    let mut worker = client(&nodes[2], "worker", Some("$queue/jobs"));
    let mut reader = client(&nodes[0], "reader", Some("$stream/log"));
    let mut round = 0;
    let mut exchange = |bytes| {
        publish_round(&mut publisher, round, bytes);
        expect_rounds(&mut worker, round..round + 1);
        expect_rounds(&mut reader, round..round + 1);
        round += 1;
    };
    for _ in 0..STORED_ROUNDS {
        exchange(100_000);
    }
    thread::scope(|scope| {
        let growth = scope.spawn(|| {
            for name in ["3", "4"] {
                nodes.push(join(&nodes[0], name, FEEDS));
            }
            for path in ["queues/jobs", "streams/log"] {
                WAIT.matching(
                    || get(&nodes[0], path),
                    |feed| is_even(&feed["partitions"], 5),
                );
            }
        });
        while !growth.is_finished() {
            exchange(4);
        }
    });
    worker.disconnect();
    publish_round(&mut publisher, round, 4);
    WAIT.matching(
        || get(&nodes[0], "queues/jobs"),
        |queue| queue["messages"] == KEYS,
    );

    output(backup(&nodes[1], "backup"));
    nodes.iter_mut().for_each(Daemon::crash);
    let parts = (1..=3).map(|part| restore(&nodes[1], &["--part", &format!("{part}/3")]));
    let restored = start_with_secret(parts.collect(), FEEDS);
    publish_round(&mut client(&restored[0], "publisher", None), round + 1, 4);
    expect_rounds(
        &mut client(&restored[1], "worker", Some("$queue/jobs")),
        round..round + 2,
    );
    expect_rounds(
        &mut client(&restored[2], "reader", Some("$stream/log@earliest")),
        0..round + 2,
    );
}

#[test]
fn queues_spread_and_a_queue_without_a_key_keeps_messages_on_their_node() {
    let queues = (0..6).map(|number| format!("{{ name = \"q{number}\", topics = [\"q\"] }},"));
    let nodes = declaring(&format!("queues = [{}]", String::from_iter(queues)));
    WAIT.matching(
        || get(&nodes[0], "queues"),
        |list| is_even(&list["queues"], 3),
    );

    succeed(
        &nodes[0],
        "PUT",
        "queues/jobs",
        &json!({ "topics": ["t/#"], "partitions": 6 }),
    );
    WAIT.matching(
        || get(&nodes[0], "queues/jobs"),
        |queue| is_even(&queue["partitions"], 3),
    );
    // This subscriber makes the messages reach a node with other partitions, which must not store them.
    let _subscriber = client(&nodes[2], "subscriber", Some("t/#"));
    publish_round(&mut client(&nodes[1], "publisher", None), 0, 4);
    for partition in get(&nodes[0], "queues/jobs")["partitions"]
        .as_array()
        .expect("a list")
    {
        // A skipped serial number can cost a partition one turn.
        let expected = if partition["node"] == "n1" {
            KEYS / 2 - 1..=KEYS / 2 + 1
        } else {
            0..=0
        };
        let messages = partition["messages"].as_u64().expect("a number");
        assert!(expected.contains(&(messages as u32)), "{partition}");
    }
    let mut worker = client(&nodes[0], "worker", Some("$queue/jobs"));
    for _ in 0..KEYS {
        assert_eq!(property(&worker.receive(), "delivery-count"), 1);
    }
    assert_eq!(delete(&nodes[0], "queues/jobs")["deleted"], KEYS);
}

#[test]
fn a_node_with_another_number_of_partitions_adopts_those_of_the_cluster() {
    let nodes = declaring(FEEDS);
    let other = join(
        &nodes[0],
        "3",
        &FEEDS.replace("= 10", "= 1").replace("= 5", "= 2"),
    );
    publish_round(&mut client(&other, "publisher", None), 0, 4);
    for (path, count) in [("queues/jobs", 10), ("streams/log", 5)] {
        WAIT.matching(
            || get(&other, path),
            |feed| feed["messages"] == KEYS && feed["definition"]["partitions"] == count,
        );
    }
    expect_rounds(&mut client(&other, "worker", Some("$queue/jobs")), 0..1);
    expect_rounds(
        &mut client(&other, "reader", Some("$stream/log@earliest")),
        0..1,
    );
}

#[test]
fn the_partitions_of_a_webhook_leave_a_removed_node_with_their_messages() {
    let is_up = Arc::new(AtomicBool::new(false));
    let received = Arc::new(Mutex::new(Vec::<Value>::new()));
    let server = HttpServer::start({
        let is_up = is_up.clone();
        let received = received.clone();
        move |request| {
            if !is_up.load(Relaxed) {
                return ServerAction::Send(response("503 Service Unavailable", "", ""));
            }
            let batch: Vec<Value> = serde_json::from_slice(&request.body).expect("a list");
            received.lock().expect("no panic").extend(batch);
            ServerAction::Send(response("200 OK", "", ""))
        }
    });
    let url = format!("http://{}/", server.address);
    let nodes = declaring(&format!(
        r#"webhooks = [{{ name = "app", url = "{url}", topics = ["t/#"], partitions = 6, restart_pause_max = "500ms" }}]"#
    ));
    let mut publisher = client(&nodes[1], "publisher", None);
    let mut publish_and_expect_spread = |text: &str, count| {
        for key in 0..KEYS {
            publisher.publish(&format!("t/{key}"), text.as_bytes(), Qos::ExactlyOnce);
        }
        let partitions = || get(&nodes[1], "bridges")["bridges"][0]["partitions"].take();
        WAIT.matching(partitions, |list| {
            list[5]["index"] == 5 && is_even(list, count)
        });
    };
    publish_and_expect_spread("first", 3);
    cluster_command(&nodes[1], &["remove", "n0"]);
    publish_and_expect_spread("second", 2);
    is_up.store(true, Relaxed);
    WAIT.matching(
        || get(&nodes[2], "bridges"),
        |list| list["bridges"][0]["queued_messages"] == 0,
    );

    let received = received.lock().expect("no panic");
    assert_eq!(received.len() as u32, 2 * KEYS);
    let mut seen = BTreeSet::new();
    for message in received.iter() {
        let is_first = seen.insert(message["topic"].to_string());
        assert_eq!(
            message["payload"],
            if is_first { "first" } else { "second" }
        );
    }
}

#[test]
fn a_full_partition_refuses_only_its_own_keys() {
    let nodes = declaring(
        r#"queues = [{ name = "jobs", topics = ["t/#"], key = "topic", partitions = 6, max_bytes = "6 MiB", when_full = "refuse" }]"#,
    );
    WAIT.matching(
        || get(&nodes[0], "queues/jobs"),
        |queue| is_even(&queue["partitions"], 3),
    );
    let refused_keys = nodes.each_ref().map(|node| {
        let mut publisher = client(node, "", None);
        let mut is_refused =
            |key| offer(&mut publisher, &format!("t/{key}"), 0) == ReasonCode::QuotaExceeded;
        WAIT.every_ms(0)
            .until("the partition is full", || is_refused(0));
        (0..KEYS).filter(|key| is_refused(*key)).count() as u32
    });
    assert!(
        refused_keys.iter().all(|count| *count < KEYS / 3),
        "{refused_keys:?}"
    );
}

#[test]
fn a_queue_without_a_key_uses_all_partitions_before_it_drops_messages() {
    let nodes = declaring(
        r#"queues = [{ name = "jobs", topics = ["t/#"], partitions = 3, max_bytes = "3 MiB", when_full = "drop_oldest" }]"#,
    );
    WAIT.matching(
        || get(&nodes[0], "queues/jobs"),
        |queue| is_even(&queue["partitions"], 3),
    );
    let mut publisher = client(&nodes[0], "", None);
    for _ in 0..90 {
        publisher.publish("t/1", &[0; 20_000], Qos::AtLeastOnce);
    }
    let mut worker = client(&nodes[1], "worker", Some("$queue/jobs"));
    for _ in 0..90 {
        let packet_id = worker.receive().publish().packet_id;
        worker.puback(packet_id.expect("QoS 1"));
    }
}

#[test]
fn the_purge_of_a_webhook_succeeds_only_if_it_reaches_all_partitions() {
    let server = HttpServer::start(|_| ServerAction::Send(response("200 OK", "", "")));
    let url = format!("http://{}/", server.address);
    let nodes = declaring(&format!(
        r#"webhooks = [{{ name = "app", url = "{url}", topics = ["t/#"], partitions = 3 }}]"#
    ));
    let partitions = || get(&nodes[1], "bridges")["bridges"][0]["partitions"].take();
    WAIT.matching(partitions, |list| is_even(list, 3));
    let purge = |query| nodes[1].http("POST", &format!("/api/v1/bridges/app/purge{query}"), "");
    WAIT.matching(|| purge(""), |(status, _)| *status == 200);
    let (status, answer) = purge("?node=n1");
    assert_eq!(status, 503, "{answer}");
    assert!(answer.contains("2 partitions were not purged"), "{answer}");
}
