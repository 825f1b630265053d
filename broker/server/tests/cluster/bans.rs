//! Nodes that have no ban list admit no banned client.

use std::fs;

use dunlin_codec::{Connect, ReasonCode, Version};
use dunlin_testkit::Daemon;

use crate::failover::WAIT;
use crate::nodes::{NO_FAILOVER, three_nodes_with};

const FILES: [&str; 2] = ["dunlin-data/bans.json", "dunlin-data/bans.json.copy"];
const MARK: &str = "dunlin-data/cluster/bans-stored";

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

/// Deletes the ban list of the first node, and has `lose` change the second one, while the third one is down.
fn expect_wait_for_third_node(lose: fn(&Daemon)) {
    let mut nodes = three_nodes_with(&format!("{NO_FAILOVER}cluster.name = \"n{{node}}\"\n"));
    let ban = r#"{"kind": "client", "value": "pump"}"#;
    assert_eq!(nodes[0].http("POST", "/api/v1/bans", ban).0, 200);
    nodes.iter().for_each(expect_stored_ban);
    nodes.iter_mut().for_each(Daemon::crash);
    delete_list(&nodes[0]);
    lose(&nodes[1]);
    nodes[..2].iter_mut().for_each(Daemon::launch_again);
    for node in &mut nodes[..2] {
        node.expect_start();
        assert_eq!(connect(node, "pump"), ReasonCode::ServerUnavailable);
        let (status, text) = node.http("GET", "/readyz", "");
        assert!(status == 503 && text.contains("bans"), "{status} {text}");
    }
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

fn delete_list(node: &Daemon) {
    for file in FILES {
        fs::remove_file(node.file(file)).expect("a file");
    }
}

#[test]
fn nodes_with_deleted_or_damaged_bans_wait_for_an_intact_list() {
    expect_wait_for_third_node(|node| {
        for file in FILES {
            node.write(file, "damaged");
        }
    });
}

#[test]
fn a_node_that_never_had_bans_does_not_replace_a_lost_list() {
    expect_wait_for_third_node(|node| {
        delete_list(node);
        fs::remove_file(node.file(MARK)).expect("a file");
    });
}
