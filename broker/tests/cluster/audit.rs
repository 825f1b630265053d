//! The audit trail of a cluster.

use std::fs;

use dunlin_testkit::Daemon;
use dunlin_testkit::managed::{get, request, succeed};
use serde_json::{Value, json};

use crate::failover::WAIT;
use crate::nodes::{NO_FAILOVER, three_nodes_with};

/// Waits until a node has stored this many changes, without a query that would make it fetch them.
fn expect_stored(node: &Daemon, count: usize) {
    let file = node.file("dunlin-data/audit/changes-00000001.v1");
    WAIT.until("the entries are copied", || {
        fs::read_to_string(&file).is_ok_and(|text| text.lines().count() == count)
    });
}

/// Returns the nodes of the entries of a page.
fn receivers(page: &Value) -> Vec<&str> {
    let entries = page["entries"].as_array().expect("entries").iter();
    entries.filter_map(|entry| entry["node"].as_str()).collect()
}

#[test]
fn each_request_has_one_entry_that_outlives_its_node() {
    let mut nodes = three_nodes_with(&format!("cluster.name = 'n{{node}}'\n{NO_FAILOVER}"));
    // All nodes handle a reload.
    for node in &nodes {
        succeed(node, "POST", "reload", &Value::Null);
    }
    for node in &nodes {
        expect_stored(node, 3);
    }
    let complete = get(&nodes[0], "audit");
    assert_eq!(receivers(&complete), ["n2", "n1", "n0"]);
    assert_eq!(complete["missing"], json!([]));

    nodes[2].crash();
    let page = get(&nodes[1], "audit");
    assert_eq!(page["entries"], complete["entries"]);
    assert_eq!(page["missing"], json!(["n2"]));

    // A node without its files gets its own entries back, and doesn't reuse their IDs.
    succeed(&nodes[0], "POST", "reload?node=n1", &Value::Null);
    fs::remove_dir_all(nodes[2].file("dunlin-data/audit")).expect("a directory");
    nodes[2].start_again();
    expect_stored(&nodes[2], 4);
    succeed(&nodes[2], "POST", "reload", &Value::Null);
    for node in &nodes {
        assert_eq!(
            receivers(&get(node, "audit")),
            ["n2", "n0", "n2", "n1", "n0"]
        );
    }

    // Other nodes learn who has asked a node to remove itself before that can take effect.
    request(
        &nodes[2],
        "POST",
        "cluster/remove/n2?background=true",
        &Value::Null,
    );
    nodes[2].crash();
    assert_eq!(
        receivers(&get(&nodes[0], "audit?search=asked%20to%20remove")),
        ["n2"]
    );
}
