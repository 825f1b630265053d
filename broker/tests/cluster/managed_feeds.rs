//! Queues and streams that operators declare through the API of a cluster.

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::backlog::offer;
use dunlin_testkit::managed::{delete, get, request, succeed};
use dunlin_testkit::settings::expect_output;
use dunlin_testkit::{Daemon, Wait};
use serde_json::{Value, json};

use crate::failover::expect_even_replicas;
use crate::nodes::{NO_FAILOVER, init_cluster, node, three_nodes_with};

const WAIT: Wait = Wait::seconds(60).every_ms(50);
const PATHS: [&str; 2] = ["queues/jobs", "streams/log"];

fn declare(node: &Daemon, path: &str) {
    succeed(node, "PUT", path, &json!({ "topics": ["jobs/#"] }));
}

fn publish(node: &Daemon, payload: &str) {
    let mut publisher = node.client("publisher");
    publisher.publish("jobs/1", payload.as_bytes(), Qos::AtLeastOnce);
    publisher.disconnect();
}

fn expect_messages(node: &Daemon, path: &str, count: u64) -> Value {
    let read = || request(node, "GET", path, &Value::Null).1;
    WAIT.matching(read, |it| {
        it["state"] == "running" && it["messages"] == count
    })
}

/// Waits until a queue or stream has this number of messages, and returns the number of its node.
fn host_of(node: &Daemon, path: &str, messages: u64) -> usize {
    let name = expect_messages(node, path, messages)["node"].take();
    (0..3)
        .find(|at| name == format!("node-{at}"))
        .expect("a node")
}

/// Waits until the queue `jobs` and the stream `log` run on different nodes. If one node has claimed both, one of them
/// moves, and is unavailable meanwhile.
pub fn expect_feeds_on_different_nodes(node: &Daemon) {
    let read = || PATHS.map(|path| request(node, "GET", path, &Value::Null).1);
    WAIT.matching(read, |[queue, stream]| {
        queue["state"] == "running"
            && stream["state"] == "running"
            && queue["node"] != stream["node"]
    });
}

#[test]
fn a_definition_of_one_node_applies_on_all_and_survives_a_restart() {
    let mut nodes = three_nodes_with(&format!("cluster.name = \"node-{{node}}\"\n{NO_FAILOVER}"));
    PATHS.iter().for_each(|path| declare(&nodes[0], path));
    for (node, payload) in nodes.iter().zip(["0", "1", "2"]) {
        publish(node, payload);
    }
    expect_feeds_on_different_nodes(&nodes[1]);
    let host = host_of(&nodes[1], "queues/jobs", 3);
    let other = (host + 1) % 3;
    nodes[host].crash();
    let queue = get(&nodes[other], "queues/jobs");
    assert_eq!(
        (&queue["state"], &queue["node"]),
        (&json!("unavailable"), &Value::Null)
    );
    nodes[host].start_again();
    publish(&nodes[host], "3");

    for node in &nodes {
        for path in PATHS {
            assert_eq!(expect_messages(node, path, 4)["source"], "managed");
        }
        let page = get(node, "streams/log/messages");
        assert_eq!(page["messages"][3]["payload"], "3", "{page}");
        assert_eq!(
            get(node, "queues")["queues"].as_array().map(Vec::len),
            Some(1)
        );
    }
    let mut worker = nodes[other].client("worker");
    worker.subscribe("$queue/jobs", Qos::AtLeastOnce);
    for _ in 0..4 {
        let packet_id = worker.receive().publish().packet_id;
        worker.puback(packet_id.expect("QoS 1"));
    }
    let queue = expect_messages(&nodes[other], "queues/jobs", 0);
    assert_eq!(queue["workers"][0]["client_id"], "worker");
    assert_eq!(delete(&nodes[other], "streams/log")["deleted"], 4);
    for node in &nodes {
        WAIT.matching(|| get(node, "streams"), |it| it["streams"] == json!([]));
    }
}

#[test]
fn a_failover_instance_runs_the_managed_queues_of_its_node_until_they_are_removed() {
    let settings = "cluster.name = \"node-{node}\"\ncluster.takeover = \"1s\"\n";
    let mut nodes = three_nodes_with(settings);
    expect_even_replicas(&nodes);
    declare(&nodes[0], "queues/jobs");
    publish(&nodes[0], "before");
    let host = host_of(&nodes[0], "queues/jobs", 1);
    nodes[host].crash();
    let other = &nodes[(host + 1) % 3];
    expect_messages(other, "queues/jobs", 1);
    WAIT.until("a replica for new messages", || {
        let mut publisher = other.client("publisher");
        offer(&mut publisher, "jobs/1", 0) == ReasonCode::Success
    });
    expect_messages(other, "queues/jobs", 2);
    let mut worker = other.client("worker");
    worker.subscribe("$queue/jobs", Qos::AtLeastOnce);
    worker.expect_message("jobs/1", b"before");
    worker.disconnect();
    publish(other, "kept");
    expect_messages(other, "queues/jobs", 2);

    other.write("pruned.toml", "queues = []");
    let prune = "config apply pruned.toml --prune --yes";
    expect_output(other, prune, "queues.jobs: {");
    let mut publisher = other.client("publisher");
    WAIT.until("the end of the subscription", || {
        offer(&mut publisher, "jobs/1", 0) == ReasonCode::NoMatchingSubscribers
    });
    let queue = get(other, "queues/jobs");
    assert_eq!(queue["state"], "undeclared");
    assert!(queue["messages"].as_u64() >= Some(2), "{queue}");
    let answer = delete(other, "queues/jobs");
    assert!(answer["deleted"].as_u64() >= Some(2), "{answer}");
}

/// Declares a queue or stream with one message, and crashes its node. Returns the number of that node.
fn crash_host(nodes: &mut [Daemon], path: &str) -> usize {
    declare(&nodes[0], path);
    publish(&nodes[0], "old");
    let host = host_of(&nodes[0], path, 1);
    nodes[host].crash();
    host
}

/// Deletes a queue or stream as soon as the cluster has a leader.
fn delete_eventually(node: &Daemon, path: &str) -> Value {
    let send = || request(node, "DELETE", path, &Value::Null);
    WAIT.matching(send, |(status, _)| *status == 200).1
}

#[test]
fn a_stream_that_is_deleted_while_its_node_is_down_ends_when_it_returns() {
    let mut nodes = three_nodes_with(&format!("cluster.name = \"node-{{node}}\"\n{NO_FAILOVER}"));
    let path = "streams/log";
    let host = crash_host(&mut nodes, path);
    let other = (host + 1) % 3;
    assert_eq!(delete_eventually(&nodes[other], path)["pending"], true);
    let settings = json!({ "topics": ["jobs/#"] });
    let (status, answer) = request(&nodes[other], "PUT", path, &settings);
    assert_eq!(status, 409, "{answer}");
    nodes[host].start_again();
    // The third change removes the note of the deletion.
    WAIT.matching(
        || get(&nodes[other], "access"),
        |access| access["version"] == 3,
    );
    assert_eq!(
        succeed(&nodes[other], "PUT", path, &settings)["created"],
        true
    );
    expect_messages(&nodes[other], path, 0);
}

#[test]
fn a_deleted_queue_takes_no_messages_in_a_failover_instance() {
    // The takeover usually comes after the request has given up.
    let mut nodes = three_nodes_with("cluster.name = \"node-{node}\"\ncluster.takeover = \"8s\"\n");
    expect_even_replicas(&nodes);
    let path = "queues/jobs";
    let host = crash_host(&mut nodes, path);
    let other = &nodes[(host + 1) % 3];
    delete_eventually(other, path);
    let mut publisher = other.client("publisher");
    WAIT.until("the end of the subscription", || {
        offer(&mut publisher, "jobs/1", 0) == ReasonCode::NoMatchingSubscribers
    });
    let settings = json!({ "topics": ["jobs/#"] });
    assert_eq!(succeed(other, "PUT", path, &settings)["created"], true);
    expect_messages(other, path, 0);
}

#[test]
fn the_first_node_of_a_cluster_takes_definitions_before_others_join() {
    let first = Daemon::prepared(init_cluster().0, &node(0, ""));
    declare(&first, "queues/jobs");
    publish(&first, "0");
    expect_messages(&first, "queues/jobs", 1);
}
