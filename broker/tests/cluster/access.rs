//! Read permissions of subscribers for messages from other nodes, also after a failover.

use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::managed::{get, succeed};
use dunlin_testkit::{Client, Daemon, Wait};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::nodes::three_nodes_with;
use crate::replication::expect_replicas;

/// Value of `limits.queued_messages`.
const LIMIT: usize = 5;

fn cluster(rules: &str) -> ([Daemon; 3], NamedTempFile) {
    let acl = NamedTempFile::new().expect("a file");
    std::fs::write(&acl, format!("user writer\ntopic write #\n{rules}")).expect("it is written");
    let nodes = three_nodes_with(&format!(
        "cluster.takeover = \"2s\"\nlimits.queued_messages = {LIMIT}\naccess.acl_file = {:?}\n",
        acl.path()
    ));
    (nodes, acl)
}

/// Connects a client with a persistent session, retrying until a node serves the session.
fn connect(at: &Daemon, user: &str) -> Client {
    Wait::seconds(60).every_ms(100).ok(|| {
        let (client, reason) = at.ask(&Connect {
            version: Version::Mqtt311,
            client_id: user,
            username: Some(user),
            ..Connect::default()
        });
        if reason == ReasonCode::Success {
            return Ok(client);
        }
        Err(format!("{reason:?}"))
    })
}

#[test]
fn denied_messages_from_other_nodes_do_not_fill_a_queue() {
    let (mut nodes, _acl) = cluster("user eve\ntopic read office/#\n");
    expect_replicas(&nodes[0], 3);
    let mut eve = connect(&nodes[1], "eve");
    eve.subscribe("#", Qos::AtLeastOnce);
    eve.disconnect();
    connect(&nodes[1], "neighbour").disconnect();
    let flood = |at: &Daemon, topic: &str| {
        let mut writer = connect(at, "writer");
        writer.set_timeout(Duration::from_secs(60));
        for _ in 0..3 * LIMIT {
            writer.publish("plant/1", b"", Qos::AtLeastOnce);
        }
        writer.publish(topic, b"", Qos::AtLeastOnce);
    };
    flood(&nodes[0], "office/1");
    nodes[1].expect_metric("deliveries_denied_total", 3 * LIMIT as u64);
    nodes[1].crash();
    // The failover instance serves the sessions of the failed node once this client is accepted.
    connect(&nodes[2], "neighbour").disconnect();
    flood(&nodes[0], "office/2");
    let mut eve = connect(&nodes[2], "eve");
    eve.expect_message("office/1", b"");
    eve.expect_message("office/2", b"");
}

#[test]
fn a_shared_message_reaches_the_node_whose_member_may_read_it() {
    let (nodes, _acl) = cluster("pattern read jobs/%u\n");
    let mut members = [0, 1, 2].map(|at| {
        let mut member = connect(&nodes[at], &format!("u{at}"));
        member.subscribe("$share/g/jobs/+", Qos::ExactlyOnce);
        member
    });
    let mut writer = connect(&nodes[0], "writer");
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        for round in 0..12 {
            // No member may read this message. It must not circulate between the nodes.
            writer.publish("jobs/unknown", b"", qos);
            let (at, payload) = (round % 3, [round as u8]);
            writer.publish(&format!("jobs/u{at}"), &payload, qos);
            members[at].expect_message(&format!("jobs/u{at}"), &payload);
        }
    }
    // Nodes prefer each other to a node without a connected member.
    let [_first, _second, third] = members;
    third.disconnect();
    for _ in 0..LIMIT {
        writer.publish("jobs/u2", b"", Qos::AtLeastOnce);
    }
    nodes[2].expect_metric("queued_messages", LIMIT as u64);
    let denied = |node: &Daemon| node.metric("deliveries_denied_total");
    let dropped = || nodes.iter().map(denied).sum::<u64>();
    Wait::seconds(30)
        .every_ms(100)
        .matching(dropped, |count| *count == 24);
}

#[test]
fn the_api_reports_denied_subscribers_of_all_nodes_as_dropped() {
    // All nodes have the same name, that of the host.
    let (nodes, _acl) = cluster("pattern read cmd/%u\n");
    let subscribe = |at: usize, user: &str, filter: &str| {
        let mut client = connect(&nodes[at], user);
        client.subscribe(filter, Qos::AtLeastOnce);
        client
    };
    subscribe(1, "offline", "cmd/+").disconnect();
    let _online = subscribe(1, "online", "cmd/+");
    let _members = [0, 2].map(|at| subscribe(at, &format!("u{at}"), "$share/g/cmd/+"));
    for node in &nodes {
        for (topic, qos, dropped) in [
            ("cmd/online", 0, 2),
            ("cmd/u0", 0, 2),
            ("cmd/u2", 0, 2),
            ("cmd/other", 0, 3),
            ("cmd/other", 1, 3),
            ("cmd/other", 2, 3),
        ] {
            let body = json!({ "topic": topic, "qos": qos });
            let expected = json!({ "matched": 3, "dropped": dropped, "reason_code": 0 });
            // On a busy machine, a node may answer too late.
            Wait::seconds(30).every_ms(100).matching(
                || succeed(node, "POST", "publish", &body),
                |answer| *answer == expected,
            );
        }
    }

    // A device that was not counted may reply.
    let mut writer = connect(&nodes[1], "writer");
    let body =
        json!({ "topic": "cmd/other", "response_topic": "state", "reply_timeout_ms": 20_000 });
    thread::scope(|scope| {
        let (_running, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                writer.publish("state", b"done", Qos::AtLeastOnce);
            }
        });
        Wait::seconds(30).every_ms(100).matching(
            || succeed(&nodes[0], "POST", "publish", &body),
            |answer| answer["dropped"] == 3 && answer["reply"]["payload"] == "done",
        );
    });

    // An explanation asks each node too.
    let _third = subscribe(2, "third", "cmd/+");
    let _writer = connect(&nodes[0], "writer");
    Wait::seconds(30).every_ms(100).matching(
        || get(&nodes[0], "explain?client=writer&topic=cmd/online").to_string(),
        |text| text.contains("offline") && text.contains("third"),
    );
}
