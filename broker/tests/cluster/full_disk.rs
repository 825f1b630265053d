//! Nodes without free disk space: their clients still receive the messages that clients publish at other nodes.

use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Qos, ReasonCode, Version, Will};
use dunlin_testkit::backlog::{drain, fill, offer};
use dunlin_testkit::{Client, Daemon, Wait};

use crate::failover::{WAIT, create_session, resume};
use crate::nodes::{
    NO_FAILOVER, ONE_DISK_SUFFICES, cluster_command, connect_persistent, three_nodes_with,
};

/// Settings that reserve so much disk space that only the first node has enough.
const SHORT: &str = "cluster.name = \"dunlin-{node}\"\nlimits.disk_reserve = \"{node}00000 GiB\"\n";

const EACH_QOS: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];

#[test]
fn acknowledged_messages_reach_a_node_without_disk_space() {
    let nodes = three_nodes_with(&format!("{SHORT}{ONE_DISK_SUFFICES}"));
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

#[test]
fn consumers_drain_nodes_that_start_on_full_disks_and_need_two_copies() {
    let mut nodes = three_nodes_with(NO_FAILOVER);
    create_session(&nodes[0], "away");
    fill(&mut nodes[0].client("publisher"), 0..100);
    nodes.iter_mut().for_each(Daemon::crash);
    for node in &mut nodes {
        let settings = std::fs::read_to_string(node.file("dunlin.toml")).expect("a file");
        node.write(
            "dunlin.toml",
            &format!("limits.disk_reserve = \"100000 GiB\"\n{settings}"),
        );
        node.launch_again();
    }
    nodes.iter_mut().for_each(Daemon::expect_start);
    let mut consumer = resume(&nodes[0], "away");
    drain(&mut consumer, 0..100);
    // The SUBACK shows that two copies have the acknowledgements.
    consumer.subscribe("other", Qos::AtLeastOnce);
    assert_eq!(offer(&mut consumer, "t", 100), ReasonCode::QuotaExceeded);
}

#[test]
fn a_node_that_needs_a_replica_on_a_full_disk_serves_only_consumers() {
    let nodes = three_nodes_with(SHORT);
    nodes[0].expect_metric_at_least("cluster_copies", 2);
    let (mut client, _) = connect_persistent(&nodes[0], "consumer");
    client.subscribe("t", Qos::AtLeastOnce);
    WAIT.every_ms(20).until("messages are refused", || {
        offer(&mut client, "other", 0) == ReasonCode::QuotaExceeded
    });
    assert_eq!(nodes[0].metric("short_of_storage"), 0);
}
