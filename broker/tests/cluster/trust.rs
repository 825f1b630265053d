//! Certificates of cluster nodes, and their replacement while the cluster runs.

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;
use rustix::process::Signal;

use crate::failover::WAIT;
use crate::nodes::{
    cluster_address, cluster_command, connect_persistent, expect_voters, node, three_nodes_with,
};

const NAMES: &str = "cluster.name = \"dunlin-{node}\"\n";

/// Waits until a node logs that it has received a certificate from the cluster's new certificate authority.
fn expect_renewed(node: &mut Daemon) {
    const RENEWED: &str = "renewed the cluster certificate of this node";
    if !node.has_logged(RENEWED) {
        node.expect_log(RENEWED);
    }
}

#[test]
fn a_new_authority_replaces_the_old_one_without_interruption() {
    let mut nodes = three_nodes_with(NAMES);
    let mut subscriber = nodes[0].client("subscriber");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    let mut publisher = nodes[1].client("publisher");
    nodes[2].signal(Signal::TERM);
    assert!(nodes[2].wait().success());
    cluster_command(&nodes[1], &["rotate-ca"]);
    expect_renewed(&mut nodes[0]);
    expect_renewed(&mut nodes[1]);
    publisher.publish("t", b"1", Qos::ExactlyOnce);
    subscriber.expect_message("t", b"1");
    // The new certificates closed no connection between nodes. Only the connection to the stopped node ended, and for
    // that the log contains another reason.
    assert!(!nodes[0].has_logged("reason=peer "));
    // This node trusts only the old certificate authority, but the others already use certificates of the new one.
    nodes[2].start_again();
    expect_renewed(&mut nodes[2]);
    let mut late = nodes[2].client("late");
    late.publish("t", b"2", Qos::ExactlyOnce);
    subscriber.expect_message("t", b"2");
    assert!(cluster_command(&nodes[0], &["status"]).contains("must return within 168 h"));
    // After a restart, the node connects to the others with its new certificate.
    nodes[0].crash();
    nodes[0].start_again();
    expect_voters(&nodes[0], 3);
}

#[test]
fn a_node_that_missed_a_new_authority_logs_how_to_rejoin() {
    let mut nodes = three_nodes_with(NAMES);
    let old_token = cluster_command(&nodes[0], &["token"]);
    let (mut client, _) = connect_persistent(&nodes[2], "patient");
    client.subscribe("t", Qos::AtLeastOnce);
    client.disconnect();
    nodes[2].signal(Signal::TERM);
    assert!(nodes[2].wait().success());
    cluster_command(&nodes[0], &["rotate-ca", "--overlap", "30s"]);
    WAIT.every_ms(1_000).until("the overlap ends", || {
        !cluster_command(&nodes[0], &["status"]).contains("must return within")
    });
    nodes[2].launch_again();
    nodes[2].expect_log("Remove that node with `dunlin cluster remove`");
    nodes[2].crash();

    // Run the command that the node's log message suggests.
    cluster_command(&nodes[0], &["remove", "dunlin-2", "--with-sessions"]);
    std::fs::remove_dir_all(nodes[2].file("dunlin-data/cluster")).expect("it was a member");
    let seed = cluster_address(&nodes[0]);
    let join = |token: &str| {
        let token = token.trim();
        let settings = format!("cluster.join = [\"{seed}\"]\ncluster.token = \"{token}\"\n");
        node(0, &format!("{}{settings}", NAMES.replace("{node}", "2")))
    };
    nodes[2].configure(&join(&old_token));
    nodes[2].launch_again();
    nodes[2].expect_log("the join token is older than the cluster's CA");
    nodes[2].crash();
    nodes[2].configure(&join(&cluster_command(&nodes[0], &["token"])));
    nodes[2].start_again();
    let (_, present) = connect_persistent(&nodes[0], "patient");
    assert!(present, "its session is lost");
}

#[cfg(feature = "plugins")]
#[test]
fn built_in_plugins_are_compared_by_name() {
    let plugin = |name: &str, config: &str| {
        format!("\n[[plugins]]\nname = \"p\"\npath = \"builtin:{name}\"\nconfig = {config}\n")
    };
    let map = plugin("bridge-map", "{ egress = [], ingress = [] }");
    let acl = plugin("acl-pattern", "{ rules = [] }");
    let mut nodes = three_nodes_with(NAMES);
    for (node, plugin) in nodes.iter().zip([&map, &map, &acl]) {
        let settings = std::fs::read_to_string(node.file("dunlin.toml")).expect("settings");
        node.write("dunlin.toml", &format!("{settings}{plugin}"));
    }
    nodes[0].expect_log("plugin p differs between nodes (dunlin-0, dunlin-1; dunlin-2)");
}

#[test]
fn different_files_on_nodes_are_reported_until_they_match() {
    let mut nodes = three_nodes_with(NAMES);
    let write = |node: &Daemon, rules: &str| {
        node.write("rules", rules);
        let settings = std::fs::read_to_string(node.file("dunlin.toml")).expect("settings");
        let access = "access.acl_file = \"{dir}/rules\"\n";
        if !settings.contains("acl_file") {
            node.configure(&format!("{access}{settings}"));
        }
    };
    for (node, rules) in nodes.iter().zip(["topic a\n", "topic a\n", "topic b\n"]) {
        write(node, rules);
    }
    let text = "access.acl_file differs between nodes (dunlin-0, dunlin-1; dunlin-2)";
    for node in &mut nodes {
        node.expect_log(text);
        assert_eq!(node.metric("cluster_troubles{kind=\"files\"}"), 1);
    }
    assert!(cluster_command(&nodes[0], &["status"]).contains(text));
    write(&nodes[2], "topic a\n");
    for node in &mut nodes {
        node.expect_log("access.acl_file is the same on all nodes again");
        assert_eq!(node.metric("cluster_troubles{kind=\"files\"}"), 0);
    }
}
