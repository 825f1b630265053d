//! Nodes that have no ban list admit no banned client.

use std::fs;

use dunlin_codec::{Connect, ReasonCode, Version};
use dunlin_testkit::Daemon;

use crate::failover::WAIT;
use crate::nodes::{NO_FAILOVER, three_nodes_with};

const FILES: [&str; 2] = ["dunlin-data/bans.json", "dunlin-data/bans.json.copy"];
const MARK: &str = "dunlin-data/cluster/bans-stored";
const BAN: &str = r#"{"kind": "client", "value": "pump"}"#;

fn connect(node: &Daemon, client_id: &str) -> ReasonCode {
    let connect = Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        ..Connect::default()
    };
    node.ask(&connect).1
}

fn expect_stored_ban(node: &Daemon) {
    WAIT.until("the ban is stored", || {
        let copy = fs::read_to_string(node.file(FILES[1])).unwrap_or_default();
        copy.contains("pump") && node.file(MARK).exists()
    });
}

/// Changes the files of the first two nodes while the third one is down.
fn restart_two_nodes(change_first: fn(&Daemon), change_second: fn(&Daemon)) -> [Daemon; 3] {
    let mut nodes = three_nodes_with(&format!("{NO_FAILOVER}cluster.name = \"n{{node}}\"\n"));
    assert_eq!(nodes[0].http("POST", "/api/v1/bans", BAN).0, 200);
    nodes.iter().for_each(expect_stored_ban);
    for node in &nodes {
        WAIT.until("the cluster has version 5", || {
            let (_, text) = node.http("GET", "/api/v1/cluster", "");
            let status: serde_json::Value = serde_json::from_str(&text).expect("JSON");
            status["cluster_version"].as_u64() >= Some(5)
        });
    }
    nodes.iter_mut().for_each(Daemon::crash);
    change_first(&nodes[0]);
    change_second(&nodes[1]);
    nodes[..2].iter_mut().for_each(Daemon::launch_again);
    nodes
}

fn expect_wait_for_third_node(change_first: fn(&Daemon), change_second: fn(&Daemon)) {
    let mut nodes = restart_two_nodes(change_first, change_second);
    for node in &mut nodes[..2] {
        node.expect_start();
        assert_eq!(connect(node, "pump"), ReasonCode::ServerUnavailable);
        let (status, text) = node.http("GET", "/readyz", "");
        assert!(status == 503 && text.contains("bans"), "{status} {text}");
    }
    assert_eq!(nodes[0].http("POST", "/api/v1/bans", BAN).0, 409);
    assert!(!nodes[0].file(FILES[0]).exists());
    nodes[2].start_again();
    for node in &nodes {
        WAIT.until("clients are admitted", || {
            connect(node, "valve") == ReasonCode::Success
        });
        assert_eq!(connect(node, "pump"), ReasonCode::Banned);
        expect_stored_ban(node);
    }
}

fn delete_list_and_mark(node: &Daemon) {
    delete_list(node);
    fs::remove_file(node.file(MARK)).expect("a file");
}

fn delete_list(node: &Daemon) {
    for file in FILES {
        fs::remove_file(node.file(file)).expect("a file");
    }
}

#[test]
fn nodes_with_deleted_or_damaged_bans_wait_for_an_intact_list() {
    expect_wait_for_third_node(delete_list, |node| {
        for file in FILES {
            node.write(file, "damaged");
        }
    });
}

#[test]
fn a_node_that_never_had_bans_does_not_replace_a_lost_list() {
    expect_wait_for_third_node(delete_list, delete_list_and_mark);
}

#[test]
fn a_majority_that_never_had_bans_serves_without_the_last_node() {
    let mut nodes = restart_two_nodes(delete_list_and_mark, delete_list_and_mark);
    for node in &mut nodes[..2] {
        node.expect_start();
        WAIT.until("clients are admitted", || {
            connect(node, "valve") == ReasonCode::Success
        });
    }
}
