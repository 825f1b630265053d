//! The deletion of a tenant reaches all nodes, and leaves the other tenants alone.

use dunlin_codec::Qos;
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{delete, get, request, succeed};
use dunlin_testkit::{Daemon, Wait};
use serde_json::{Value, json};

use crate::managed_feeds::expect_feeds_on_different_nodes;
use crate::nodes::{NO_FAILOVER, three_nodes_with};

const WAIT: Wait = Wait::seconds(60).every_ms(100);
const ACME: &str = "{ name = 'acme' }, ";

fn remove_acme(node: &Daemon) {
    let file = node.file("dunlin.toml");
    let text = std::fs::read_to_string(&file).expect("a configuration");
    std::fs::write(file, text.replace(ACME, "")).expect("a file");
    succeed(node, "POST", "reload", &Value::Null);
}

fn stream(node: &Daemon) -> Vec<Value> {
    let (_, page) = request(node, "GET", "streams/log/messages", &Value::Null);
    page["messages"].as_array().cloned().unwrap_or_default()
}

#[test]
fn a_tenant_leaves_all_nodes_and_the_other_keeps_its_messages_and_offsets() {
    let tenants = format!("tenants = [{ACME}{{ name = 'zenith' }}]\n");
    let mut nodes = three_nodes_with(&format!(
        "cluster.name = \"node-{{node}}\"\npresence.enabled = true\n{NO_FAILOVER}{tenants}"
    ));
    for path in ["queues/jobs", "streams/log"] {
        succeed(
            &nodes[0],
            "PUT",
            path,
            &json!({ "topics": ["$tenant/+/t"] }),
        );
    }
    for (node, client_id) in nodes.iter().zip(["a", "b", "c"]) {
        for user in ["ada@acme", "ada@zenith"] {
            let mut client = Device::new(client_id, user).persistent().connect(node);
            client.publish_retained("t", user.as_bytes(), Qos::AtLeastOnce);
            client.disconnect();
        }
    }
    expect_feeds_on_different_nodes(&nodes[0]);
    let mut kept = WAIT.matching(|| stream(&nodes[0]), |messages| messages.len() == 6);
    WAIT.until("all jobs are queued", || {
        get(&nodes[0], "queues/jobs")["messages"] == 6
    });
    kept.retain(|message| message["payload"] == "ada@zenith");
    let attempt = |node: &Daemon| request(node, "DELETE", "tenants/acme", &Value::Null);

    remove_acme(&nodes[0]);
    remove_acme(&nodes[1]);
    let (status, answer) = attempt(&nodes[0]);
    assert!(
        status == 409 && answer.to_string().contains("node-2"),
        "{answer}"
    );
    remove_acme(&nodes[2]);
    nodes[2].crash();
    let (status, answer) = attempt(&nodes[0]);
    assert!(
        status == 503 && answer.to_string().contains("nothing was deleted"),
        "{answer}"
    );
    nodes[2].start_again();
    WAIT.matching(|| stream(&nodes[1]), |messages| messages.len() == 6);

    WAIT.matching(|| attempt(&nodes[1]), |(status, _)| *status == 200);
    for node in &nodes {
        WAIT.matching(|| stream(node), |messages| *messages == kept);
        assert_eq!(get(node, "queues/jobs")["messages"], 3);
        for path in ["clients", "retained?filter=$tenant/%23"] {
            let listed = get(node, path).to_string();
            assert!(
                listed.contains("zenith") && !listed.contains("acme"),
                "{path}: {listed}"
            );
        }
    }
    let repeated = delete(&nodes[2], "tenants/acme");
    assert!(
        repeated["sessions"] == 0 && repeated["retained_messages"] == 0,
        "{repeated}"
    );
}
