//! Log messages about wrong cluster configuration.

use std::process::Command;
use std::time::{Duration, Instant};

use dunlin_node::JoinToken;
use dunlin_testkit::{Daemon, binary};
use rustix::process::Signal;

use crate::nodes::{cluster_address, cluster_command, connect_persistent, node, three_nodes_with};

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
    nodes[0].begin_again();
    expect_waiting(&nodes[0], "dunlin-1 and dunlin-2");
    assert_eq!(nodes[0].metric("cluster_link_up{node=\"dunlin-1\"}"), 0);
    let line = nodes[0].expect_log("waiting for the cluster, refusing clients");
    assert!(line.contains("dunlin-1 for "), "{line}");
}

/// Checks that probes, the API, commands and metrics of a starting node say that it waits for these nodes.
fn expect_waiting(node: &Daemon, names: &str) {
    let (expected, begin) = (
        format!("starting: waiting for {names}, because"),
        Instant::now(),
    );
    loop {
        let (status, text) = node.http("GET", "/readyz", "");
        if status == 503 && text.starts_with(&expected) {
            break;
        }
        assert!(begin.elapsed() < Duration::from_secs(30), "{text}");
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(
        node.http("GET", "/api/v1/overview", "")
            .1
            .contains(&expected)
    );
    for arguments in [
        &["ready"][..],
        &["status"],
        &["cluster", "status"],
        &["alarms"],
    ] {
        let mut command = Command::new(binary());
        let output = command
            .args(arguments)
            .args(["--admin", &node.admin().to_string()])
            .output();
        let error = String::from_utf8(output.expect("it runs").stderr).expect("text");
        assert!(error.contains(&expected), "{arguments:?}: {error}");
    }
    assert_eq!(node.metric("cluster_has_leader"), 0);
}

#[test]
fn a_node_that_has_handed_over_its_sessions_names_the_missing_nodes() {
    let mut nodes = three_nodes_with(NAMES);
    let _session = connect_persistent(&nodes[0], "kept");
    nodes[0].expect_metric("cluster_copies", 3);
    nodes[0].signal(Signal::TERM);
    nodes[0].expect_log("handed persistent sessions over");
    nodes[0].wait();
    nodes[1..].iter_mut().for_each(Daemon::crash);
    // A node whose clients had to log in before also protects its metrics while it starts.
    std::fs::remove_file(nodes[0].file("dunlin-data/open-metrics")).expect("a file");
    nodes[0].begin_again();
    nodes[0].expect_log_since_start("copying sessions back");
    expect_waiting(&nodes[0], "dunlin-1 and dunlin-2");
    let (status, ..) = nodes[0].http_with("GET", "/metrics", "Authorization: none\r\n", "");
    assert_eq!(status, 503);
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
    // The lease may already have ended during the pause.
    if !nodes[2].has_logged("disconnecting all clients") {
        nodes[2].expect_log("disconnecting all clients");
    }
}
