//! History of statistics and alarms when a node fails.

use std::process::Command;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, Wait, binary};
use serde_json::{Value, json};

use crate::nodes::{NO_FAILOVER, cluster_command, three_nodes_with};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Requests a path of the API until the response meets a condition, and returns that response.
fn wait_for(node: &Daemon, path: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    Wait::up_to(TIMEOUT).every_ms(200).ok(|| {
        let (_, text) = node.http("GET", &format!("/api/v1/{path}"), "");
        let response = serde_json::from_str(&text).unwrap_or_default();
        if is_expected(&response) {
            return Ok(response);
        }
        Err(format!("{path}: {text}"))
    })
}

/// Returns whether the history shows the two clients of the node that fails. Other nodes have at most one client.
fn has_two_clients(history: &Value) -> bool {
    let mut clients = history["clients"].as_array().into_iter().flatten();
    clients.any(|clients| clients.as_f64() >= Some(2.0))
}

/// Returns the second column of the row of `dunlin-2` in a table.
fn state_in(table: &str) -> Option<&str> {
    let row = table.lines().find(|line| line.starts_with("dunlin-2 "))?;
    row.split_whitespace().nth(1)
}

#[test]
fn the_history_of_a_node_survives_its_failure_and_restart() {
    let mut nodes = three_nodes_with(&format!(
        "{NO_FAILOVER}cluster.name = \"dunlin-{{node}}\"\n"
    ));
    let _clients = ["one", "two"].map(|id| nodes[2].client(id));
    wait_for(&nodes[0], "history", has_two_clients);
    wait_for(&nodes[1], "history", has_two_clients);
    let mut monitor = nodes[0].client("monitor");
    monitor.set_timeout(TIMEOUT);
    monitor.subscribe("$SYS/broker/alarms/activate", Qos::AtMostOnce);

    nodes[2].crash();
    loop {
        let alarm: Value =
            serde_json::from_slice(monitor.receive().publish().payload).expect("JSON");
        if alarm["kind"] == "node_unreachable" && alarm["subject"] == "dunlin-2" {
            break;
        }
    }
    drop(monitor);
    // Unlike a planned stop, a crash deserves an alert at once.
    Wait::up_to(TIMEOUT).every_ms(200).until("the alert", || {
        let (_, metrics) = nodes[0].http("GET", "/metrics", "");
        metrics.contains(r#"dunlin_alarm{kind="node_unreachable",subject="dunlin-2","#)
    });
    let history = wait_for(&nodes[0], "history", |it| {
        it["missing"] == json!(["dunlin-2"])
    });
    assert!(has_two_clients(&history), "{history}");
    let outage = history["outages"].as_array().and_then(|all| all.last());
    let outage = outage.expect("an outage");
    assert!(
        outage["node"] == "dunlin-2" && outage["until_at"].is_null(),
        "{outage}"
    );

    let members = [
        ("dunlin-0", "ready"),
        ("dunlin-1", "ready"),
        ("dunlin-2", "down"),
    ];
    let members = json!(members.map(|(name, status)| json!({ "name": name, "status": status })));
    wait_for(&nodes[0], "overview", |it| it["members"] == members);
    wait_for(&nodes[0], "clients?node=dunlin-2", |it| {
        it["error"] == "node dunlin-2 does not respond: not connected"
    });
    let admin = nodes[0].admin().to_string();
    let status = Command::new(binary())
        .args(["status", "--admin", &admin])
        .output();
    let status = String::from_utf8(status.expect("it runs").stdout).expect("text");
    assert_eq!(state_in(&status), Some("down"), "{status}");
    assert_eq!(
        state_in(&cluster_command(&nodes[0], &["status"])),
        Some("down")
    );

    nodes[2].start_again();
    wait_for(&nodes[2], "history", has_two_clients);
    wait_for(&nodes[2], "alarms?state=cleared", |it| {
        let mut alarms = it["alarms"].as_array().into_iter().flatten();
        alarms.any(|it| it["kind"] == "node_unreachable" && it["subject"] == "dunlin-2")
    });
}
