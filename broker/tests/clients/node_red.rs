//! Tests with flows in Node-RED.

use std::process::Command;

use dunlin_testkit::{Daemon, Program, Wait, installed, script};
use serde_json::Value;

use crate::broker::temp_dir;

const FEEDS: &str = r#"
[[queues]]
name = "jobs"
topics = ["jobs/#"]

[[streams]]
name = "log"
topics = ["log/#"]
"#;

#[test]
fn each_node_emits_each_message_once() {
    let broker = Daemon::with(FEEDS);
    let port = broker.listener(0).port().to_string();
    let directory = temp_dir();
    let mut command = Command::new("node");
    command
        .env("NODE_PATH", installed("node/node_modules"))
        .arg(script("node-red.cjs"))
        .arg(directory.path())
        .args([&port, &port])
        .args(["overlap", "queues", "streams"]);
    assert_eq!(
        Program::start(&mut command).succeed(),
        ["overlap: ok", "queues: ok", "streams: ok"]
    );
    let status = || {
        let (_, text) = broker.http("GET", "/api/v1/queues/jobs", "");
        serde_json::from_str::<Value>(&text).expect("JSON")
    };
    let queue = Wait::seconds(30).matching(status, |queue| queue["messages"] == 0);
    assert_eq!(queue["delivered"], 12);
}
