//! Managed tokens apply to all nodes.

use std::time::{Duration, Instant};

use dunlin_testkit::managed::{delete, get, succeed};
use dunlin_testkit::{Daemon, Events};
use serde_json::json;

use crate::nodes::{expect_voters, three_nodes_with};

fn status(node: &Daemon, header: &str, path: &str) -> u16 {
    node.http_with("GET", &format!("/api/v1/{path}"), header, "")
        .0
}

#[test]
fn a_token_keeps_its_limits_on_all_nodes_and_its_streams_end_with_it() {
    let nodes = three_nodes_with("cluster.name = \"dunlin-{node}\"\n");
    expect_voters(&nodes[0], 3);
    let [reader, clients] = ["read", "clients"].map(|role| {
        let body = json!({ "name": role, "role": role });
        let created = succeed(&nodes[0], "POST", "tokens", &body);
        assert_eq!(created["missing"], json!([]));
        let token = created["token"].as_str().expect("a token");
        format!("Authorization: Bearer {token}\r\n")
    });
    let listed = get(&nodes[0], "nodes");
    for node in listed["nodes"].as_array().expect("nodes") {
        let name = node["name"].as_str().expect("a name");
        for (path, expected) in [("clients", 200), ("users", 403)] {
            let path = format!("{path}?node={name}");
            assert_eq!(status(&nodes[2], &clients, &path), expected, "{path}");
        }
    }

    let mut streams = Vec::new();
    for node in &nodes {
        for path in ["trace?topic=a", "events"] {
            streams.push(Events::open_with(node, path, &reader));
        }
    }
    assert_eq!(delete(&nodes[1], "tokens/read")["missing"], json!([]));
    let revoked = Instant::now();
    streams.into_iter().for_each(Events::expect_end);
    assert!(revoked.elapsed() < Duration::from_secs(1));
    for node in &nodes {
        assert_eq!(status(node, &reader, "me"), 401);
        assert_eq!(status(node, &clients, "me"), 200);
    }
}
