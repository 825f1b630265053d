//! Replies over HTTP and bug reports need the address of only one node.

use std::process::Command;
use std::thread;

use dunlin_codec::Qos;
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{get, succeed};
use dunlin_testkit::{Client, Daemon, Wait, binary};
use serde_json::{Value, json};

use crate::failover::{create_session, expect_even_replicas, resume};
use crate::nodes::{NO_FAILOVER, three_nodes_with};

/// Sends a request to a node, and lets the device, which gets it on `topic`, reply with `payload`.
fn expect_reply(node: &Daemon, body: &Value, device: &mut Client, topic: &str, payload: &str) {
    let answer = thread::scope(|scope| {
        scope.spawn(|| {
            let frame = device.expect_message(topic, b"");
            let topic = frame.publish().properties.response_topic();
            device.publish(topic.expect("a topic"), payload.as_bytes(), Qos::AtMostOnce);
        });
        succeed(node, "POST", "publish", body)
    });
    assert_eq!(answer["reply"]["payload"], payload, "{answer}");
}

#[test]
fn a_device_replies_after_a_failover() {
    let mut nodes = three_nodes_with("cluster.takeover = '1s'\ncluster.name = 'n{node}'\n");
    create_session(&nodes[0], "pump");
    expect_even_replicas(&nodes);
    nodes[0].crash();
    let mut pump = resume(&nodes[1], "pump");
    let body = json!({ "topic": "t", "qos": 1, "reply_timeout_ms": 20_000 });
    for node in &nodes[1..] {
        expect_reply(node, &body, &mut pump, "t", "running");
    }
}

#[test]
fn one_node_gets_replies_and_reports_from_the_others() {
    let mut nodes = three_nodes_with(&format!(
        "{NO_FAILOVER}cluster.name = 'n{{node}}'\nlimits.connections = 10{{node}}\ntenants = [{{ name = 'a' }}]\n"
    ));
    let mut pump = Device::new("pump", "ada@a").connect(&nodes[1]);
    pump.subscribe("cmd", Qos::AtLeastOnce);
    for (round, node) in nodes.iter().cycle().take(12).enumerate() {
        let body =
            json!({ "topic": "$tenant/a/cmd", "qos": round % 2, "reply_timeout_ms": 20_000 });
        expect_reply(node, &body, &mut pump, "cmd", &round.to_string());
    }
    Wait::seconds(30).until("a list with only the device", || {
        get(&nodes[0], "clients")["total"] == 1
    });

    nodes[2].crash();
    let mut command = Command::new(binary());
    command.args(["report", "-", "--admin", &nodes[0].admin().to_string()]);
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["missing"], json!(["n2"]));
    assert_eq!(report["api"]["cluster"]["voters"], 3);
    let values = &report["settings"]["n1"]["values"];
    assert_eq!(values["limits.connections"], "101");
    assert_eq!(values["cluster.token"], "(omitted)");
}
