//! The data of nodes that are removed: its copies, and the reports if copies are missing.

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;
use serde_json::Value;

use crate::failover::{WAIT, create_session, follower, resume};
use crate::moves::{expect_no_instances, sessions};
use crate::nodes::{
    TWO_COPIES, cluster_address, cluster_command, expect_voters, init_cluster, node, own_status,
    three_nodes_with,
};
use crate::replication::expect_replicas;

const NAMES: &str = "cluster.name = \"n{node}\"\n";

fn status(node: &Daemon) -> Value {
    serde_json::from_str(&cluster_command(node, &["status", "--json"])).expect("JSON")
}

fn expect_in_status(node: &Daemon, text: &str) {
    WAIT.matching(
        || cluster_command(node, &["status"]),
        |output| output.contains(text),
    );
}

#[test]
fn sessions_survive_the_loss_of_a_node_right_after_a_removal() {
    // A third copy would hide a removal that doesn't wait for new replicas.
    let settings = format!("{NAMES}{TWO_COPIES}");
    let mut nodes = Vec::from(three_nodes_with(&settings));
    let token = cluster_command(&nodes[0], &["token"]);
    let join = format!(
        "{}cluster.join = [\"{}\"]\ncluster.token = \"{}\"\n",
        settings.replace("{node}", "3"),
        cluster_address(&nodes[0]),
        token.trim()
    );
    nodes.push(Daemon::start(&node(0, &join)));
    expect_replicas(&nodes[0], 4);
    let client_ids = ["a", "b", "c", "d"];
    for (node, client_id) in nodes.iter().zip(client_ids) {
        create_session(node, client_id);
    }
    nodes[3].client("").publish("t", b"1", Qos::AtLeastOnce);
    let lost = follower(&nodes, 3);
    let other = (lost + 1) % 3;
    let (code, body) = nodes[other].http("POST", "/api/v1/cluster/remove/n3", "");
    assert_eq!(code, 200, "{body}");
    nodes[lost].crash();
    for client_id in client_ids {
        resume(&nodes[other], client_id).expect_message("t", b"1");
    }
}

#[test]
fn a_store_without_replicas_is_copied_before_its_node_leaves() {
    let nodes = three_nodes_with(&format!("{NAMES}cluster.copies = 1\n"));
    create_session(&nodes[0], "patient");
    nodes[0].client("").publish("t", b"1", Qos::AtLeastOnce);
    cluster_command(&nodes[1], &["remove", "n0"]);
    resume(&nodes[1], "patient").expect_message("t", b"1");
}

#[test]
fn the_last_node_takes_all_sessions() {
    let nodes = three_nodes_with(NAMES);
    expect_replicas(&nodes[0], 3);
    create_session(&nodes[1], "patient");
    nodes[1].client("").publish("t", b"1", Qos::AtLeastOnce);
    cluster_command(&nodes[0], &["remove", "n2"]);
    cluster_command(&nodes[0], &["remove", "n1"]);
    WAIT.until("the session moves", || sessions(&nodes[0]) > 0);
    expect_no_instances(&nodes[..1]);
    resume(&nodes[0], "patient").expect_message("t", b"1");
}

#[test]
fn a_removal_shows_what_it_waits_for_and_can_be_cancelled_or_left_to_the_cluster() {
    let mut nodes = three_nodes_with(NAMES);
    expect_replicas(&nodes[0], 3);
    nodes[2].crash();
    nodes[0].expect_metric("cluster_members{state=\"down\"}", 1);
    let begin = || {
        let (code, body) = nodes[0].http("POST", "/api/v1/cluster/remove/n1?background=true", "");
        assert_eq!(code, 200, "{body}");
        expect_in_status(&nodes[1], "of n1 has 1 of 2 copies on the remaining nodes");
        expect_in_status(&nodes[1], "waiting: n2 is down");
    };
    begin();
    cluster_command(&nodes[1], &["remove", "--cancel", "n1"]);
    assert_eq!(own_status(&nodes[1])["leaving"], false);
    WAIT.until("all nodes know it", || {
        !cluster_command(&nodes[0], &["status"]).contains("is leaving")
    });
    begin();
    nodes[2].start_again();
    WAIT.until("the node has left", || {
        let status = status(&nodes[0]);
        let mut members = status["nodes"].as_array().expect("nodes").iter();
        members.all(|member| member["name"] != "n1")
    });
    expect_voters(&nodes[0], 2);
}

#[test]
fn a_store_without_a_replica_is_a_problem() {
    let (directory, token) = init_cluster();
    let first = Daemon::prepared(directory, &node(0, "cluster.name = \"n0\"\n"));
    let join = format!(
        "cluster.join = [\"{}\"]\ncluster.token = \"{token}\"\n",
        cluster_address(&first)
    );
    let mut second = Daemon::start(&node(0, &join));
    expect_replicas(&first, 2);
    second.crash();
    expect_in_status(&first, "Problem: the store of n0 has no current replica");
    second.start_again();
    WAIT.until("all stores have replicas", || {
        first.metric("cluster_troubles{kind=\"replica\"}") == 0
    });
}

#[test]
fn all_nodes_report_a_store_that_is_deleted_with_its_sessions() {
    let mut nodes = three_nodes_with(&format!("{NAMES}cluster.copies = 1\n"));
    create_session(&nodes[2], "patient");
    nodes[2].crash();
    cluster_command(&nodes[0], &["remove", "--with-sessions", "n2"]);
    for node in &mut nodes[..2] {
        let line = node.expect_log("deleted a store whose only copy");
        assert!(
            line.contains("ERROR") && line.contains("sessions=1"),
            "{line}"
        );
        expect_in_status(node, "(1 in total), because its only copy was on n2");
        assert_eq!(node.metric("cluster_troubles{kind=\"replica\"}"), 0);
    }
}
