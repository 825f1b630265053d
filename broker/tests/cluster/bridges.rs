//! Bridges of nodes that fail or leave the cluster.

use std::fs;
use std::io::{BufReader, Write};
use std::net::TcpListener;

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;
use dunlin_testkit::http::{self, ReceivedRequest};
use rustix::process::Signal;
use serde_json::Value;

use crate::failover::{WAIT, expect_even_replicas, follower, instances};
use crate::nodes::{cluster_command, three_nodes_with};

/// Adds a bridge to the configuration of a node. Returns the previous configuration.
pub fn add_bridge(node: &mut Daemon, far: &TcpListener) -> String {
    let original = fs::read_to_string(node.file("dunlin.toml")).expect("a file");
    let bridge = format!(
        "bridges = [{{ name = \"cloud\", addresses = [\"{}\"], topics = [{{ filter = \"t\", qos = 1 }}] }}]\n",
        far.local_addr().expect("an address")
    );
    node.write("dunlin.toml", &format!("{bridge}{original}"));
    node.expect_log("configuration reloaded");
    original
}

/// Starts a cluster whose first node has a bridge with a queued message. Returns the index of that node's follower.
pub fn cluster_with_a_queue(far: &TcpListener) -> ([Daemon; 3], usize) {
    let mut nodes = three_nodes_with("cluster.takeover = \"1s\"\ncluster.name = \"n{node}\"\n");
    expect_even_replicas(&nodes);
    add_bridge(&mut nodes[0], far);
    nodes[0].expect_status("/api/v1/clients/%24bridge.cloud", 200);
    nodes[0].expect_metric_at_least("subscriptions", 1);
    nodes[0].client("here").publish("t", b"1", Qos::AtLeastOnce);
    let at = follower(&nodes, 0);
    (nodes, at)
}

/// Checks that the failover instance on `nodes[at]` exits, and that a remaining node keeps the queue of the bridge.
fn expect_kept_queue(nodes: &mut [Daemon; 3], at: usize, far: &TcpListener, messages: u64) {
    WAIT.until("the instance exits", || instances(&nodes[at]).is_empty());
    for node in &mut nodes[1..] {
        add_bridge(node, far);
    }
    WAIT.until("the bridge has its messages", || {
        get(&nodes[at], "bridges")["bridges"][0]["queued_messages"] == messages
    });
}

fn get(node: &Daemon, path: &str) -> Value {
    let (_, text) = node.http("GET", &format!("/api/v1/{path}"), "");
    serde_json::from_str(&text).expect("JSON")
}

/// Accepts one HTTP request, answers it with this status, and returns its body.
fn answer(server: &TcpListener, status: &str) -> String {
    let mut reader = BufReader::new(server.accept().expect("a request").0);
    let request = ReceivedRequest::read(&mut reader).expect("a request");
    let response = http::response(status, "Connection: close\r\n", "");
    reader.get_mut().write_all(&response).expect("it reads");
    String::from_utf8(request.body).expect("JSON")
}

#[test]
fn all_nodes_store_the_client_id_of_a_bridge() {
    let far = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (nodes, _) = cluster_with_a_queue(&far);
    for node in &nodes {
        WAIT.until("the node has stored the client ID", || {
            let stored = fs::read_to_string(node.file("dunlin-data/access.json"));
            stored.is_ok_and(|text| text.contains(r#""cloud": "cloud."#))
        });
    }
}

#[test]
fn a_message_is_explained_up_to_a_bridge_on_another_node() {
    let far = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (nodes, _) = cluster_with_a_queue(&far);
    let _pump = nodes[1].client("pump");
    let (_, text) = nodes[2].http("GET", "/api/v1/explain?client=pump&topic=t", "");
    for part in [
        r#""arrives":false"#,
        "bridge cloud on n0 (not connected)",
        "QoS 1 and 2 are queued: 1.",
    ] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_removed_bridge_stops_after_its_node_has_left() {
    let far = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (mut nodes, at) = cluster_with_a_queue(&far);
    let original = add_bridge(&mut nodes[at], &far);
    nodes[0].crash();
    nodes[at].expect_log("bridge connected to the local broker");
    cluster_command(&nodes[at], &["remove", "--with-sessions", "n0"]);
    nodes[at].write("dunlin.toml", &original);
    // Noticing the file can take so long that the node's own bridge rightly takes the queue over.
    nodes[at].signal(Signal::HUP);
    expect_kept_queue(&mut nodes, at, &far, 1);
}

#[test]
fn the_queue_of_a_bridge_that_only_a_failed_node_has_is_kept_after_the_node_is_removed() {
    let far = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (mut nodes, at) = cluster_with_a_queue(&far);
    nodes[0].crash();
    nodes[at].expect_log("ready for clients");
    nodes[at]
        .client("here")
        .publish("t", b"2", Qos::AtLeastOnce);
    cluster_command(&nodes[at], &["remove", "--with-sessions", "n0"]);
    expect_kept_queue(&mut nodes, at, &far, 2);
}

#[test]
fn dead_letters_outlast_their_node_and_follow_their_webhook() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let webhook = format!(
        "webhooks = [{{ name = \"app\", url = \"http://{}\", topics = [\"t\"] }}]\n",
        server.local_addr().expect("an address")
    );
    let add_webhook = |node: &mut Daemon| {
        let original = fs::read_to_string(node.file("dunlin.toml")).expect("a file");
        node.write("dunlin.toml", &format!("{webhook}{original}"));
        node.expect_log("configuration reloaded");
    };
    let mut nodes = three_nodes_with("cluster.takeover = \"1s\"\ncluster.name = \"n{node}\"\n");
    expect_even_replicas(&nodes);
    add_webhook(&mut nodes[0]);
    nodes[0].expect_metric_at_least("subscriptions", 1);
    let at = follower(&nodes, 0);
    nodes[0].client("here").publish("t", b"1", Qos::AtLeastOnce);
    let rejected = answer(&server, "400 Bad Request");
    WAIT.until("another node lists the dead letter", || {
        get(&nodes[at], "bridges/app/dead-letters")["dead_letters"][0]["payload"] == "1"
    });
    WAIT.until("the message has left the queue", || {
        get(&nodes[at], "bridges")["bridges"][0]["queued_messages"] == 0
    });

    cluster_command(&nodes[at], &["remove", "n0"]);
    WAIT.until("the store of the removed node is gone", || {
        let status = get(&nodes[at], "cluster");
        status["nodes"].as_array().is_some_and(|all| all.len() == 2)
            && get(&nodes[at], "bridges/app/dead-letters")["dead_letters"][0]["payload"] == "1"
    });
    for node in &mut nodes[1..] {
        add_webhook(node);
    }
    WAIT.until("the dead letter is retried", || {
        let path = "/api/v1/bridges/app/dead-letters/retry";
        let (_, body) = nodes[at].http("POST", path, r#"{"all":true}"#);
        body.contains(r#""retried":1"#)
    });
    assert_eq!(answer(&server, "204 No Content"), rejected);
}
