//! Starts clusters of processes, and runs `dunlin cluster` commands.

use std::net::TcpStream;
use std::process::Command;

use dunlin_codec::{Connect, Property, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, Wait, binary, free_port, properties};
use tempfile::TempDir;

use crate::networks;

/// Setting for tests of a node that is down or paused, which a failover instance would replace, and which would restart.
pub const NO_FAILOVER: &str = "cluster.takeover = \"1h\"\n";

/// Setting for tests that wait until the lease of a paused or isolated node has ended, and don't measure that time.
pub const SHORT_LEASE: &str = "cluster.lease = \"3s\"\n";

/// Setting for tests in which a store has only one replica.
pub const TWO_COPIES: &str = "cluster.copies = 2\n";

/// Setting for tests in which a node acknowledges changes that no other node has.
pub const ONE_DISK_SUFFICES: &str = "cluster.min_copies = 1\n";

pub fn node(port: u16, settings: &str) -> String {
    format!(
        "cluster.address = \"127.0.0.1:{port}\"\n{settings}{}",
        LISTENER
    )
}

/// Creates a cluster. Returns the directory of its first node, and a join token for two others.
pub fn init_cluster() -> (TempDir, String) {
    let directory = TempDir::new().expect("a directory");
    let mut init = Command::new(binary());
    let output = init
        .args(["cluster", "init", "--nodes", "2"])
        .current_dir(&directory)
        .output();
    let said = String::from_utf8(output.expect("it runs").stdout).expect("text");
    let token = said.split("--token ").nth(1).expect("a token").trim();
    (directory, token.to_owned())
}

/// Starts a cluster of three nodes.
pub fn three_nodes() -> [Daemon; 3] {
    three_nodes_with("")
}

/// Starts a cluster of three nodes with additional settings. `{node}` stands for the node's number.
pub fn three_nodes_with(settings: &str) -> [Daemon; 3] {
    let (directory, token) = init_cluster();
    let port = free_port();
    let one = Daemon::prepared(directory, &node(port, &settings.replace("{node}", "0")));
    let join =
        format!("{settings}cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{token}\"\n");
    let [two, three] = ["1", "2"].map(|at| Daemon::start(&node(0, &join.replace("{node}", at))));
    expect_voters(&one, 3);
    [one, two, three]
}

/// Returns the address at which other nodes reach this node.
pub fn cluster_address(node: &Daemon) -> String {
    let address = &own_status(node)["addresses"][0];
    address.as_str().expect("an address").to_owned()
}

/// Waits until the cluster has this number of Raft voters.
pub fn expect_voters(node: &Daemon, count: u64) {
    let has_voters = |(_, text): &(u16, String)| text.contains(&format!("\"voters\":{count}"));
    Wait::seconds(30).matching(|| request_status(node), has_voters);
}

/// Connects a client with a persistent session. Returns whether the session existed.
pub fn connect_persistent(node: &Daemon, client_id: &str) -> (Client, bool) {
    let (client, reason, present) = ask_for_session(node, client_id);
    assert_eq!(reason, ReasonCode::Success);
    (client, present)
}

/// Connects a client with a persistent session. Returns the reason code, and whether the session existed.
pub fn ask_for_session(node: &Daemon, client_id: &str) -> (Client, ReasonCode, bool) {
    ask_for_session_over(node.dial(), client_id)
}

/// Like [`ask_for_session`], over an open connection.
pub fn ask_for_session_over(stream: TcpStream, client_id: &str) -> (Client, ReasonCode, bool) {
    let expiry = properties(&[Property::SessionExpiryInterval(3600)]);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id,
        properties: expiry.as_properties(),
        ..Connect::default()
    };
    let (client, connack) = Client::request_over(stream, &connect);
    let connack = connack.connack();
    (client, connack.reason, connack.session_present)
}

/// Runs `dunlin cluster` with these arguments at a node, and returns its output.
pub fn cluster_command(node: &Daemon, arguments: &[&str]) -> String {
    let mut command = Command::new(binary());
    let admin = node.admin().to_string();
    let output = command
        .env("DUNLIN__ADMIN__TOKEN", admin_token(node))
        .arg("cluster")
        .args(arguments)
        .args(["--admin", &admin])
        .output()
        .expect("it runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {errors}");
    String::from_utf8(output.stdout).expect("text")
}

/// Returns the token that a node has created, or else the configured one of the nodes in [`networks`].
fn admin_token(node: &Daemon) -> String {
    node.admin_token().unwrap_or_else(|| networks::TOKEN.into())
}

/// Asks a node for the status of the cluster. Polling with `dunlin cluster status` would keep a core busy.
pub fn request_status(node: &Daemon) -> (u16, String) {
    let token = format!("Authorization: Bearer {}\r\n", admin_token(node));
    let (code, _, text) = node.http_with("GET", "/api/v1/cluster", &token, "");
    (code, text)
}

/// Returns the entry of this node in the status of the cluster.
pub fn own_status(node: &Daemon) -> serde_json::Value {
    let (code, text) = request_status(node);
    assert_eq!(code, 200, "{text}");
    let status: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let mut nodes = status["nodes"].as_array().expect("nodes").iter();
    nodes
        .find(|node| node["this"] == true)
        .expect("itself")
        .clone()
}
