//! Queues and streams while operators add, restart, stop and remove nodes, and restore backups.

use std::ops::Range;
use std::time::Duration;

use dunlin_codec::{Ack, Packet, Qos, ReasonCode};
use dunlin_testkit::backlog::{drain, fill, offer};
use dunlin_testkit::managed::{get, request, succeed};
use dunlin_testkit::{Client, Daemon, Wait, free_port, scaled};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{declaring, expect_queue, number, property};
use crate::backup::{backup, output, restore, start_with_secret};
use crate::failover::{WAIT, instances};
use crate::nodes::{cluster_command, expect_voters, init_cluster, node};
use crate::replication::expect_replicas;

/// A queue and a stream for the topic `t`, and a small queue.
const FEEDS: &str = r#"
queues = [
    { name = "jobs", topics = ["t"], max_inflight = 1, max_deliveries = 1 },
    { name = "small", topics = ["small"], max_bytes = "64 KiB" },
]
streams = [{ name = "history", topics = ["t"], max_bytes = "8 MiB" }]
"#;

fn consumer(node: &Daemon, client_id: &str, filter: &str) -> Client {
    let mut client = node.client(client_id);
    client.subscribe(filter, Qos::AtLeastOnce);
    client
}

/// Takes exactly these messages from a queue, and answers each with a reason code.
fn answer(node: &Daemon, filter: &str, numbers: Range<u32>, reason: ReasonCode) {
    let mut worker = consumer(node, "worker", filter);
    for expected in numbers.clone() {
        let frame = worker.receive();
        assert_eq!(number(&frame), expected);
        if expected + 1 == numbers.end {
            // Otherwise the answer would bring the next message.
            worker.unsubscribe(&[filter]);
        }
        let ack = Ack::success(frame.publish().packet_id.expect("QoS 1"));
        worker.send(&Packet::Puback(Ack { reason, ..ack }));
    }
    worker.ping();
    worker.disconnect();
}

fn work(node: &Daemon, filter: &str, numbers: Range<u32>) {
    answer(node, filter, numbers, ReasonCode::Success);
}

/// Checks that the stream has no gap up to `end`, and that the offsets are the numbers of the messages. Returns the first one.
fn read_history(node: &Daemon, end: u32) -> u32 {
    let mut reader = consumer(node, "reader", "$stream/history@earliest");
    let mut next = || {
        let frame = reader.receive();
        assert_eq!(property(&frame, "offset"), number(&frame));
        reader.puback(frame.publish().packet_id.expect("QoS 1"));
        number(&frame)
    };
    let first = next();
    (first + 1..end).for_each(|expected| assert_eq!(next(), expected));
    reader.ping();
    first
}

#[test]
fn a_puback_from_a_connection_to_another_node_finishes_no_other_message() {
    let nodes = declaring(FEEDS);
    fill(&mut nodes[0].client("publisher"), 0..2);
    let mut broken = consumer(&nodes[1], "worker", "$queue/jobs");
    let old_id = broken.receive().publish().packet_id.expect("QoS 1");
    broken.lose();
    let mut worker = consumer(&nodes[2], "worker", "$queue/jobs");
    assert_eq!(number(&worker.receive()), 1);
    worker.puback(old_id);
    worker.disconnect();
    work(&nodes[0], "$queue/jobs", 1..2);
}

#[test]
fn a_queue_serves_the_publishers_and_workers_of_all_nodes_from_their_start() {
    let ((directory, token), port) = (init_cluster(), free_port());
    let mut first = Daemon::prepared(directory, &node(port, FEEDS));
    fill(&mut first.client("publisher"), 0..1);
    let join =
        format!("{FEEDS}cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{token}\"\n");
    let [mut second, third] = [1, 2].map(|number| {
        let joined = Daemon::start(&node(0, &join));
        fill(&mut joined.client("publisher"), number..number + 1);
        joined
    });
    expect_voters(&first, 3);
    second.crash();
    second.start_again();
    fill(&mut second.client("publisher"), 3..4);
    work(&third, "$queue/jobs", 0..4);

    // Members of a shared subscription get what the queue has kept for them, and each new message once.
    fill(&mut third.client("publisher"), 4..6);
    let mut member = consumer(&second, "member", "$share/jobs/t");
    drain(&mut member, 4..6);
    for (node, number) in [&first, &second, &third].into_iter().zip(6..) {
        fill(&mut node.client("publisher"), number..number + 1);
        let frame = member.receive();
        let got = (super::number(&frame), property(&frame, "delivery-count"));
        assert_eq!(got, (number, 1));
        member.puback(frame.publish().packet_id.expect("QoS 1"));
    }
    member.ping();
    member.disconnect();
    assert_eq!(read_history(&second, 9), 0);

    let mut taken = 0;
    Wait::seconds(20).every_ms(20).until("a refusal", || {
        let mut publisher = second.client(&format!("publisher-{taken}"));
        let reason = offer(&mut publisher, "small", taken);
        taken += u32::from(reason == ReasonCode::Success);
        reason == ReasonCode::QuotaExceeded
    });
    let mut publisher = second.client("publisher");
    assert_eq!(offer(&mut publisher, "t", 9), ReasonCode::Success);
    work(&third, "$queue/small", 0..taken);
    Wait::seconds(20).until("the end of the refusal", || {
        offer(&mut publisher, "small", taken) == ReasonCode::Success
    });
    work(&third, "$queue/small", taken..taken + 1);

    // A planned stop hands the queue over, with the message that it still has.
    expect_replicas(&second, 3);
    first.signal(Signal::TERM);
    assert!(first.wait().success());
    fill(&mut publisher, 10..11);
    work(&third, "$share/jobs/t", 9..11);
    assert_eq!(read_history(&third, 11), 0);
}

#[test]
fn messages_offsets_and_dead_letters_survive_the_removal_of_their_node_and_a_restore() {
    // The move has several parts. With `DUNLIN_TEST_SCALE=50`, the queue is larger than the memory of a node.
    let messages = scaled(600) as u32;
    // All feeds stay on the first node until it is removed.
    let mut nodes = declaring(&format!(
        "limits.memory = \"400 MiB\"\ncluster.move_after = \"0s\"{FEEDS}"
    ));
    fill(&mut nodes[1].client("publisher"), 0..messages);
    answer(&nodes[2], "$queue/jobs", 0..1, ReasonCode::UnspecifiedError);
    work(&nodes[2], "$queue/jobs", 1..10);
    expect_queue(&nodes[1], |it| {
        it["node"] == "n0" && it["messages"] == messages - 10
    });

    let mut publisher = nodes[1].client("publisher");
    publisher.set_timeout(Duration::from_secs(60));
    cluster_command(&nodes[1], &["remove", "n0"]);
    nodes[0].wait();
    let mut end = messages;
    WAIT.every_ms(20)
        .until("the queues and the stream have moved", || {
            // With QoS 1, a message is sent again if the failover instance is slow to confirm it.
            publisher.publish("t", &end.to_be_bytes(), Qos::ExactlyOnce);
            end += 1;
            let moved = |it: &Daemon| it.metric(r#"cluster_sessions_moved_total{direction="in"}"#);
            nodes[1..].iter().map(moved).sum::<u64>() == 5
        });
    WAIT.until("the failover instance has ended", || {
        nodes[1..].iter().all(|it| instances(it).is_empty())
    });
    assert!(read_history(&nodes[2], end) > 0);
    work(&nodes[1], "$queue/jobs", 10..20);
    expect_queue(&nodes[1], |it| it["messages"] == end - 20);

    output(backup(&nodes[1], "backup"));
    nodes[1..].iter_mut().for_each(Daemon::crash);
    let parts = (1..=3).map(|part| restore(&nodes[1], &["--part", &format!("{part}/3")]));
    // A move could interrupt the retry of the dead letter.
    let settings = format!("cluster.move_after = \"0s\"{FEEDS}");
    let restored = start_with_secret(parts.collect(), &settings);
    assert!(read_history(&restored[1], end) > 0);
    fill(&mut restored[2].client("publisher"), end..end + 1);
    work(&restored[0], "$queue/jobs", 20..end + 1);
    let all = json!({ "all": true });
    let retried = succeed(&restored[1], "POST", "queues/jobs/dead-letters/retry", &all);
    assert_eq!(retried["retried"], 1);
    work(&restored[2], "$queue/jobs", 0..1);
}

#[test]
fn the_gap_of_a_restored_stream_moves_with_it() {
    const STREAM: &str = "streams = [{ name = \"history\", topics = [\"t\"] }]\n";
    let single = Daemon::with(STREAM);
    fill(&mut single.client("publisher"), 0..2);
    output(backup(&single, "backup"));
    let parts = (1..=3).map(|part| restore(&single, &["--part", &format!("{part}/3")]));
    let nodes = start_with_secret(parts.collect(), STREAM);
    expect_voters(&nodes[0], 3);
    expect_replicas(&nodes[0], 3);
    fill(&mut nodes[0].client("publisher"), 2..4);
    let status = |node| request(node, "GET", "streams/history", &Value::Null).1;
    let before = WAIT.matching(|| status(&nodes[0]), |stream| stream["messages"] == 4);
    assert!(before["next_offset"].as_u64() > Some(1 << 40), "{before}");
    let messages = get(&nodes[0], "streams/history/messages");

    let owner = before["node"].as_str().expect("a name");
    let other = &nodes[usize::from(owner.ends_with('0'))];
    cluster_command(other, &["remove", owner]);
    WAIT.matching(
        || status(other),
        |stream| {
            let has_moved = stream["node"]
                .as_str()
                .is_some_and(|node| !node.contains(owner));
            has_moved && stream["messages"] == 4
        },
    );
    assert_eq!(get(other, "streams/history/messages"), messages);
    let mut reader = consumer(other, "reader", "$stream/history@offset:100");
    assert_eq!(number(&reader.receive()), 2);
}
