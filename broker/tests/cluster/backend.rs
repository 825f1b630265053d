//! A backend runs a fleet through a client that is generated from `openapi.json`, with only scoped tokens.

use std::process::Command;

use dunlin_testkit::managed::succeed;
use dunlin_testkit::{Daemon, Program, Wait, installed, script};
use serde_json::json;
use tempfile::TempDir;

use crate::nodes::three_nodes_with;

#[test]
fn a_generated_client_runs_a_fleet_with_scoped_tokens() {
    let nodes =
        three_nodes_with("cluster.name = \"dunlin-{node}\"\npresence.properties = [\"fw\"]\n");
    // Only the operator may create the first user, and rules for all users.
    let first = json!({ "name": "operator", "generate": true });
    succeed(&nodes[0], "POST", "users", &first);
    for (access, topic) in [("read", "chargers/%u/commands"), ("write", "replies/+")] {
        let rule = json!({ "clients": "all", "access": access, "topic": topic });
        succeed(&nodes[0], "POST", "acl?confirm=true", &rule);
    }

    let directory = TempDir::new().expect("a directory");
    let mut command = Command::new(installed("openapi-client/bin/python"));
    command
        .env("USERS_TOKEN", create_token(&nodes, "users", &[]))
        .env("CLIENTS_TOKEN", create_token(&nodes, "clients", &[]))
        .env(
            "PUBLISH_TOKEN",
            create_token(&nodes, "publish", &["chargers/+/commands"]),
        )
        .arg(script("backend.py"))
        .current_dir(&directory);
    for node in &nodes {
        command.args([node.admin().to_string(), node.listener(0).to_string()]);
    }
    Program::start(&mut command).succeed();
}

/// Creates a token, and waits for nodes that have not confirmed it in time, which happens on a busy machine.
fn create_token(nodes: &[Daemon; 3], role: &str, topics: &[&str]) -> String {
    let body = json!({ "name": role, "role": role, "topics": topics });
    let created = succeed(&nodes[0], "POST", "tokens", &body);
    let token = created["token"].as_str().expect("a token");
    let header = format!("Authorization: Bearer {token}\r\n");
    for node in nodes {
        Wait::seconds(60).until("the node has the token", || {
            node.http_with("GET", "/api/v1/me", &header, "").0 == 200
        });
    }
    token.to_owned()
}
