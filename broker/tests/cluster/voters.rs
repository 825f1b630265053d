//! The number of voters in clusters of five nodes.

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;

use crate::nodes::{cluster_address, cluster_command, expect_voters, own_status, three_nodes_with};

/// Starts five nodes, and waits until all of them vote.
fn five_nodes() -> Vec<Daemon> {
    let mut nodes = Vec::from(three_nodes_with("cluster.name = \"dunlin-{node}\"\n"));
    let token = cluster_command(&nodes[0], &["token", "--nodes", "2"]);
    let (seed, token) = (cluster_address(&nodes[0]), token.trim());
    for number in 3..5 {
        let settings = format!(
            "cluster.name = \"dunlin-{number}\"\ncluster.join = [\"{seed}\"]\ncluster.token = \"{token}\"\n"
        );
        nodes.push(Daemon::start(&crate::nodes::node(0, &settings)));
    }
    nodes.iter().for_each(|node| expect_voters(node, 5));
    nodes
}

#[test]
fn five_nodes_survive_the_loss_of_the_leader_and_another_voter() {
    let mut nodes = five_nodes();
    nodes.sort_by_cached_key(|node| own_status(node)["leader"] != true);
    nodes[0].crash();
    nodes[1].crash();
    // Only a majority can mark the two nodes as down.
    for node in &nodes[2..] {
        node.expect_metric("cluster_members{state=\"down\"}", 2);
        node.expect_status("/readyz", 200);
    }
    let mut subscriber = nodes[2].client("subscriber");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    nodes[4]
        .client("publisher")
        .publish("t", b"x", Qos::AtLeastOnce);
    subscriber.expect_message("t", b"x");
}

#[test]
fn five_nodes_shrink_to_three() {
    let nodes = five_nodes();
    cluster_command(&nodes[0], &["remove", "dunlin-4"]);
    expect_voters(&nodes[0], 3);
    cluster_command(&nodes[0], &["remove", "dunlin-3"]);
    for node in &nodes[..3] {
        expect_voters(node, 3);
        node.expect_status("/readyz", 200);
    }
}

#[test]
fn a_configured_number_of_voters_replaces_the_default() {
    let nodes = five_nodes();
    cluster_command(&nodes[0], &["voters", "3"]);
    nodes.iter().for_each(|node| expect_voters(node, 3));
}
