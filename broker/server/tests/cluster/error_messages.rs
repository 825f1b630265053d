//! Log messages about wrong cluster configuration.

use dunlin_node::JoinToken;
use rustix::process::Signal;

use crate::daemon::Daemon;
use crate::nodes::{cluster_address, cluster_command, node, three_nodes_with};

const NAMES: &str = "cluster.name = \"dunlin-{node}\"\n";

/// Replaces the secret in a join token.
fn with_other_secret(token: &str) -> String {
    let token: JoinToken = token.trim().parse().expect("a token");
    let other = JoinToken::new(token.cluster, token.authority_fingerprint);
    other.expect("random numbers").to_string()
}

#[test]
fn nodes_with_a_wrong_token_log_the_reason() {
    let [one, _two, mut other] = three_nodes_with(NAMES);
    let token = cluster_command(&one, &["token"]);
    let foreign = cluster_command(&three_nodes_with(NAMES)[0], &["token"]);
    for (token, words) in [
        (
            with_other_secret(&token),
            "unknown, revoked or expired: make a new one",
        ),
        (foreign, "peer belongs to another cluster"),
    ] {
        other.crash();
        // Without its data directory, the process starts as a new node.
        std::fs::remove_dir_all(other.file("dunlin-data")).unwrap_or_default();
        let (seed, token) = (cluster_address(&one), token.trim());
        let settings = format!("cluster.join = [\"{seed}\"]\ncluster.token = \"{token}\"\n");
        other.configure(&node(0, &settings));
        other.launch_again();
        let line = other.expect_log("cannot join the cluster, retrying");
        assert!(line.contains(words), "{line}");
    }
}

#[test]
fn a_node_without_a_majority_logs_the_missing_nodes() {
    let mut nodes = three_nodes_with(NAMES);
    nodes[1].crash();
    nodes[2].crash();
    let line = nodes[0].expect_log("lost the majority of the cluster");
    for name in [
        "dunlin-1 for ",
        "dunlin-2 for ",
        "no node listens at this address",
    ] {
        assert!(line.contains(name), "{line}");
    }
    assert!(cluster_command(&nodes[0], &["status"]).contains("No leader"));
    nodes[0].crash();
    nodes[0].launch_again();
    let line = nodes[0].expect_log("waiting for the cluster, refusing clients");
    assert!(line.contains("dunlin-1 for "), "{line}");
}

#[test]
fn a_copied_data_directory_stops_the_earlier_node() {
    let mut nodes = three_nodes_with(NAMES);
    // Pause the node, so the copy of its data directory contains all entries of the metadata log that it has confirmed.
    nodes[2].signal(Signal::STOP);
    let copy = tempfile::TempDir::new().expect("a directory");
    let copied = std::process::Command::new("cp")
        .arg("-r")
        .args([nodes[2].file("dunlin-data"), copy.path().into()])
        .status();
    assert!(copied.expect("cp").success());
    let _copy = Daemon::prepared(copy, &node(0, &NAMES.replace("{node}", "2")));
    nodes[2].signal(Signal::CONT);
    let words = "was its data directory copied? Stop one";
    nodes[0].expect_log(words);
    nodes[2].expect_log(words);
    nodes[2].expect_log("disconnecting all clients");
}
