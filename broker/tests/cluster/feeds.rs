//! Declared queues and streams. A single one stays on the first node of a cluster, which starts before the others.

mod latency;
mod operations;
mod partitions;
mod streams;
mod workers;

use dunlin_testkit::managed::request;
use dunlin_testkit::{Daemon, Frame};
use serde_json::Value;

use crate::failover::{WAIT, expect_even_replicas};
use crate::nodes::three_nodes_with;

/// Settings of all nodes.
const CLUSTER: &str = "cluster.name = \"n{node}\"\ncluster.takeover = \"1s\"\n";

/// Starts three nodes that declare the same queues and streams, and waits until each has its replicas.
fn declaring(definitions: &str) -> [Daemon; 3] {
    let nodes = three_nodes_with(&format!("{CLUSTER}{definitions}\n"));
    expect_even_replicas(&nodes);
    nodes
}

/// Waits until the state of the queue `jobs` is available at a node and meets a condition.
fn expect_queue(node: &Daemon, is_expected: impl Fn(&Value) -> bool) {
    let state = || request(node, "GET", "queues/jobs", &Value::Null).1;
    WAIT.matching(state, is_expected);
}

/// Returns the number in a User Property of a PUBLISH.
fn property(frame: &Frame, name: &str) -> u32 {
    let mut properties = frame.publish().properties.user_properties();
    let value = properties.find(|it| it.0 == name).expect("the property").1;
    value.parse().expect("a number")
}

/// Returns the number with which the payload of a PUBLISH begins.
fn number(frame: &Frame) -> u32 {
    u32::from_be_bytes(*frame.publish().payload.first_chunk().expect("a number"))
}
