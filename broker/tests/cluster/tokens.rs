//! Managed tokens apply to all nodes.

use std::time::{Duration, Instant};

use dunlin_testkit::managed::{delete, get, succeed};
use dunlin_testkit::{Daemon, Events, Wait};
use serde_json::json;

use crate::nodes::{SHORT_LEASE, expect_voters, three_nodes_with};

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

#[test]
fn a_node_that_could_miss_a_revocation_lets_managed_tokens_only_read() {
    let mut nodes = three_nodes_with(SHORT_LEASE);
    let body = json!({ "name": "backend", "role": "operate" });
    let created = succeed(&nodes[0], "POST", "tokens", &body);
    let token = created["token"].as_str().expect("a token");
    let header = format!("Authorization: Bearer {token}\r\nContent-Type: application/json\r\n");
    nodes[1].crash();
    nodes[2].crash();
    for path in ["/api/v1/publish", "/api/v1/bans"] {
        // The body is invalid, so that the request has no effect while the lease lasts.
        Wait::seconds(30).matching(
            || nodes[0].http_with("POST", path, &header, "{}"),
            |(status, _, text)| *status == 503 && text.contains("revoked"),
        );
    }
    assert_eq!(status(&nodes[0], &header, "me"), 200);
}
