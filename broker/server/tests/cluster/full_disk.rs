//! Nodes without free disk space: their clients still receive the messages that clients publish at other nodes.

use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Qos, Version, Will};
use dunlin_testkit::{Client, Wait};

use crate::nodes::{cluster_command, connect_persistent, three_nodes_with};

/// Settings that reserve so much disk space that only the first node has enough.
const SHORT: &str = "cluster.name = \"dunlin-{node}\"\nlimits.disk_reserve = \"{node}00000 GiB\"\n";

const EACH_QOS: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];

#[test]
fn acknowledged_messages_reach_a_node_without_disk_space() {
    let nodes = three_nodes_with(SHORT);
    Wait::seconds(30).until("the disk is full", || {
        nodes[1].http("GET", "/readyz", "").0 != 200
    });
    let (mut persistent, _) = connect_persistent(&nodes[1], "persistent");
    let mut clean = nodes[1].client("clean");
    let mut member = nodes[1].client("member");
    member.subscribe("$share/group/job", Qos::ExactlyOnce);
    for subscriber in [&mut persistent, &mut clean] {
        subscriber.subscribe("a/+", Qos::ExactlyOnce);
    }
    let (mut publisher, _) = connect_persistent(&nodes[0], "publisher");
    for qos in EACH_QOS {
        let payload = [qos as u8];
        publisher.publish("a/b", &payload, qos);
        publisher.publish_retained("a/retained", &payload, qos);
        publisher.publish("job", &payload, qos);
        for subscriber in [&mut persistent, &mut clean] {
            subscriber.expect_message("a/b", &payload);
            subscriber.expect_message("a/retained", &payload);
        }
        member.expect_message("job", &payload);
        let connect = Connect {
            version: Version::Mqtt5,
            client_id: "mortal",
            clean_start: true,
            will: Some(Will {
                qos,
                topic: "a/will",
                payload: &payload,
                ..Will::default()
            }),
            ..Connect::default()
        };
        let (mortal, _) = Client::request_over(nodes[0].dial(), &connect);
        mortal.lose();
        for subscriber in [&mut persistent, &mut clean] {
            subscriber.expect_message("a/will", &payload);
        }
    }
    // Each node checks its disk and tells the others at its own pace.
    Wait::seconds(30).every_ms(100).ok(|| {
        let said = cluster_command(&nodes[0], &["status"]);
        let is_short = |node| said.contains(&format!("Problem: the disk of dunlin-{node} is full"));
        if [0, 1, 2].map(is_short) == [false, true, true] {
            return Ok(());
        }
        Err(said)
    });
}

#[test]
fn nodes_stay_ready_if_no_node_has_disk_space() {
    let nodes = three_nodes_with("limits.disk_reserve = \"100000 GiB\"\n");
    let begin = Instant::now();
    for node in &nodes {
        loop {
            let (status, text) = node.http("GET", "/readyz", "");
            if status == 200 && text.contains("disk") {
                break;
            }
            assert!(begin.elapsed() < Duration::from_secs(30), "{status} {text}");
            std::thread::sleep(Duration::from_millis(100));
        }
        node.client("consumer").ping();
    }
}
