//! Replies over HTTP and bug reports need the address of only one node.

use std::process::Command;
use std::thread;

use dunlin_codec::Qos;
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{get, succeed};
use dunlin_testkit::{Wait, binary};
use serde_json::{Value, json};

use crate::nodes::{NO_FAILOVER, three_nodes_with};

#[test]
fn one_node_gets_replies_and_reports_from_the_others() {
    let mut nodes = three_nodes_with(&format!(
        "{NO_FAILOVER}cluster.name = 'n{{node}}'\nlimits.connections = 10{{node}}\ntenants = [{{ name = 'a' }}]\n"
    ));
    let mut pump = Device::new("pump", "ada@a").connect(&nodes[1]);
    pump.subscribe("cmd", Qos::AtLeastOnce);
    for (round, node) in nodes.iter().cycle().take(12).enumerate() {
        let payload = round.to_string();
        let body =
            json!({ "topic": "$tenant/a/cmd", "qos": round % 2, "reply_timeout_ms": 20_000 });
        let answer = thread::scope(|scope| {
            scope.spawn(|| {
                let frame = pump.expect_message("cmd", b"");
                let topic = frame.publish().properties.response_topic();
                pump.publish(topic.expect("a topic"), payload.as_bytes(), Qos::AtMostOnce);
            });
            succeed(node, "POST", "publish", &body)
        });
        assert_eq!(answer["reply"]["payload"], payload, "{answer}");
    }
    Wait::seconds(30).until("the end of the subscribers", || {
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
