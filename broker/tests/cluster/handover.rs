//! Planned stops: persistent sessions move to another node and back, and no client is refused meanwhile.

use std::path::Path;
use std::thread::{scope, sleep};
use std::time::Duration;

use dunlin_codec::{Connect, Property, Qos, ReasonCode, Version, Will};
use dunlin_testkit::{Client, Daemon, binary, free_port, properties, scaled, send_signal};
use rustix::process::Signal;
use serde_json::Value;

use crate::failover::{WAIT, create_session, expect_even_replicas, follower, instances, resume};
use crate::mixed::cluster_of;
use crate::nodes::{
    ask_for_session, ask_for_session_over, cluster_address, cluster_command, connect_persistent,
    expect_voters, node, own_status, three_nodes_with,
};
use crate::reference::reference_binary;
use crate::replication::expect_replicas;

/// Settings with which only a handover can move sessions, and with enough time for a busy machine.
const SETTINGS: &str = "cluster.name = \"n{node}\"\ncluster.takeover = \"1h\"\ndrain_timeout = \"25s\"\n\
                        limits.connect_timeout = \"25s\"\n";

fn three_replicated_nodes(settings: &str) -> [Daemon; 3] {
    let nodes = three_nodes_with(settings);
    expect_even_replicas(&nodes);
    nodes
}

/// Connects a client once, and checks that it gets its session.
fn resume_at_once(node: &Daemon, client_id: &str) -> Client {
    let (client, is_present) = connect_persistent(node, client_id);
    assert!(is_present, "the session is lost");
    client
}

/// Stops a node, and returns its log.
fn stop(node: &mut Daemon) -> String {
    node.signal(Signal::TERM);
    let (code, log) = node.last_words();
    assert_eq!(code, Some(0), "{log}");
    log
}

#[test]
fn sessions_move_away_and_back_without_a_refusal() {
    let mut nodes = three_replicated_nodes(SETTINGS);
    let at = follower(&nodes, 0);
    create_session(&nodes[0], "offline");
    let (mut client, _) = connect_persistent(&nodes[0], "online");
    let [stopping, parent, other] = nodes.get_disjoint_mut([0, at, 3 - at]).expect("three");
    let mut publisher = other.client("publisher");
    publisher.publish("t", b"before", Qos::ExactlyOnce);

    stopping.signal(Signal::TERM);
    client.expect_end(ReasonCode::UseAnotherServer);
    let moved = parent.file("dunlin-data/stand-ins").read_dir();
    assert_eq!(moved.expect("the store has moved first").count(), 1);
    let mut client = resume_at_once(other, "online");
    let (code, log) = stopping.last_words();
    assert!(
        code == Some(0) && log.contains("handed persistent sessions over"),
        "{log}"
    );
    assert!(!log.contains("no listener"), "{log}");
    parent.expect_log("following it until the handover");
    publisher.publish("t", b"during", Qos::ExactlyOnce);

    stopping.begin_again();
    client.expect_end(ReasonCode::UseAnotherServer);
    resume_at_once(other, "online").ping();
    stopping.expect_start();
    publisher.publish("t", b"after", Qos::ExactlyOnce);
    let mut client = resume_at_once(other, "offline");
    for payload in ["before", "during", "after"] {
        assert_eq!(client.receive().publish().payload, payload.as_bytes());
    }
    client.ping();
    WAIT.some("the instance exits", || {
        instances(parent).is_empty().then_some(())
    });
}

#[test]
fn a_returning_node_loads_its_store_before_the_failback() {
    const RECORDS: u32 = 200;
    let mut nodes = three_replicated_nodes(SETTINGS);
    let at = follower(&nodes, 0);
    create_session(&nodes[0], "offline");
    let [returning, parent, other] = nodes.get_disjoint_mut([0, at, 3 - at]).expect("three");
    let mut publisher = other.client("publisher");
    connect_persistent(returning, "online").0.disconnect();
    let log = stop(returning);
    assert!(log.contains("handed persistent sessions over"), "{log}");
    let mut online = resume_at_once(other, "online");
    for number in 0..RECORDS {
        online.publish_retained(&format!("r/{number}"), b"1", Qos::AtLeastOnce);
    }
    publisher.publish("t", b"before", Qos::ExactlyOnce);

    // Suspends the returning node before it has a replica. Its child process continues to copy the store.
    let [instance] = instances(parent)[..] else {
        panic!("not one instance");
    };
    send_signal(instance, Signal::STOP);
    returning.begin_again();
    returning.expect_log_since_start("listening for other nodes");
    returning.signal(Signal::STOP);
    send_signal(instance, Signal::CONT);
    WAIT.some("the replica is complete", || {
        let status = cluster_command(other, &["status", "--json"]);
        let status: Value = serde_json::from_str(&status).expect("JSON");
        let mut members = status["nodes"].as_array().expect("nodes").iter();
        let name = format!("n0 beside n{at}");
        members
            .find(|it| it["name"] == name && it["replicas"][0] == "n0")
            .map(drop)
    });
    // The instance keeps the sessions until the node has loaded them.
    sleep(Duration::from_secs(2));
    online.ping();
    publisher.publish("t", b"copied", Qos::ExactlyOnce);

    returning.signal(Signal::CONT);
    returning.expect_log("following them until the failback");
    publisher.publish("t", b"loaded", Qos::ExactlyOnce);
    online.expect_end(ReasonCode::UseAnotherServer);
    let line = returning.expect_log("data_dir loaded");
    assert!(returning.has_logged("failback complete"));
    let (_, records) = line.split_once("records=").expect("a field");
    let records: u32 = records.trim().parse().expect("a number");
    assert!(records < RECORDS / 2, "read after the failback: {line}");
    let mut client = resume_at_once(other, "offline");
    for payload in ["before", "copied", "loaded"] {
        assert_eq!(client.receive().publish().payload, payload.as_bytes());
    }
}

#[test]
fn the_will_of_a_persistent_session_is_published_once() {
    let mut nodes = three_replicated_nodes(SETTINGS);
    let mut watcher = nodes[1].client("watcher");
    watcher.subscribe("t", Qos::AtLeastOnce);
    let expiry = properties(&[Property::SessionExpiryInterval(3600)]);
    let _device = nodes[0].client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "device",
        properties: expiry.as_properties(),
        will: Some(Will {
            topic: "t",
            payload: b"offline",
            qos: Qos::AtLeastOnce,
            ..Will::default()
        }),
        ..Connect::default()
    });
    assert!(stop(&mut nodes[0]).contains("handed persistent sessions over"));
    watcher.expect_message("t", b"offline");
    resume_at_once(&nodes[2], "device").publish("t", b"online", Qos::AtLeastOnce);
    watcher.expect_message("t", b"online");
    watcher.ping();
}

#[test]
fn the_first_node_can_hand_over_as_soon_as_the_others_are_voters() {
    // The others need the key of the certificate authority, which only the first node has at the start.
    for _ in 0..scaled(2) {
        let mut nodes = three_nodes_with(SETTINGS);
        drop(connect_persistent(&nodes[0], "device"));
        let log = stop(&mut nodes[0]);
        assert!(log.contains("handed persistent sessions over"), "{log}");
        resume(&nodes[1], "device");
    }
}

/// Stops a node that cannot hand over its sessions, and checks that a CONNECT at another node waits for its return.
/// Returns the log of the stopped node.
fn expect_held_connect(stopped: &mut Daemon, other: &Daemon) -> String {
    create_session(stopped, "patient");
    let log = stop(stopped);
    let waiting = other.dial();
    scope(|scope| {
        let connack = scope.spawn(|| ask_for_session_over(waiting, "patient"));
        sleep(Duration::from_millis(1500));
        assert!(!connack.is_finished());
        stopped.start_again();
        let (_, reason, is_present) = connack.join().expect("a CONNACK");
        assert_eq!((reason, is_present), (ReasonCode::Success, true));
    });
    log
}

#[test]
fn a_connect_waits_for_a_stopped_node_without_a_replica() {
    let [stopped, other, _] = &mut three_nodes_with(&format!("{SETTINGS}cluster.copies = 1\n"));
    expect_held_connect(stopped, other);
}

#[test]
fn a_connect_waits_for_one_of_two_nodes() {
    let [other, stopped] = &mut cluster_of([Path::new(binary()); 2], free_port(), SETTINGS);
    let log = expect_held_connect(stopped, other);
    assert!(log.contains("too few other nodes are up"), "{log}");
}

#[test]
fn a_stopped_node_hands_its_sessions_over_during_an_update() {
    let (old, new) = (reference_binary(), Path::new(binary()));
    let [old, stopped, other] = &mut cluster_of([&old, new, new], free_port(), SETTINGS);
    expect_voters(old, 3);
    expect_replicas(old, 3);
    create_session(stopped, "patient");
    stop(stopped);
    resume(other, "patient");
}

#[test]
fn a_held_connect_is_refused_within_the_connect_timeout() {
    let mut nodes = three_nodes_with("cluster.copies = 1\nlimits.connect_timeout = \"4s\"\n");
    create_session(&nodes[0], "patient");
    stop(&mut nodes[0]);
    assert_eq!(
        ask_for_session(&nodes[1], "patient").1,
        ReasonCode::ServerUnavailable
    );
}

#[test]
fn a_node_stops_although_its_follower_hangs() {
    let mut nodes = three_replicated_nodes("cluster.name = \"n{node}\"\ndrain_timeout = \"2s\"\n");
    create_session(&nodes[0], "patient");
    let at = follower(&nodes, 0);
    nodes[at].signal(Signal::STOP);
    let log = stop(&mut nodes[0]);
    assert!(
        log.contains("cannot hand persistent sessions over"),
        "{log}"
    );
    nodes[at].signal(Signal::CONT);
    nodes[0].start_again();
    resume(&nodes[at], "patient");
    WAIT.some("no instance remains", || {
        instances(&nodes[at]).is_empty().then_some(())
    });
}

#[test]
fn a_node_without_sessions_sends_its_queues_before_it_stops() {
    let mut nodes = three_replicated_nodes(&format!("{SETTINGS}cluster.lease = \"30s\"\n"));
    let mut subscriber = nodes[1].client("subscriber");
    subscriber.subscribe("t", Qos::AtMostOnce);
    let mut publisher = nodes[0].client("publisher");
    nodes[1].signal(Signal::STOP);
    // The socket of the paused node has no room for these messages.
    let payloads: Vec<_> = (0..10).map(|number| vec![number; 100_000]).collect();
    for payload in &payloads {
        publisher.publish("t", payload, Qos::AtLeastOnce);
    }
    nodes[0].signal(Signal::TERM);
    publisher.expect_end(ReasonCode::UseAnotherServer);
    nodes[1].signal(Signal::CONT);
    nodes[2]
        .client("publisher")
        .publish("t", b"newer", Qos::AtLeastOnce);
    for payload in &payloads {
        subscriber.expect_message("t", payload);
    }
    subscriber.expect_message("t", b"newer");
    assert!(nodes[0].wait().success());
}

#[test]
fn all_nodes_can_stop_together_or_one_after_another() {
    let mut nodes = three_replicated_nodes(SETTINGS);
    for (at, node) in nodes.iter().enumerate() {
        create_session(node, &at.to_string());
    }
    for is_together in [true, false] {
        nodes[0]
            .client("publisher")
            .publish("t", b"kept", Qos::ExactlyOnce);
        if is_together {
            nodes.iter().for_each(|node| node.signal(Signal::TERM));
            assert!(nodes.iter_mut().all(|node| node.wait().success()));
        } else {
            // The second node stops while it serves the sessions of the first one.
            let at = follower(&nodes, 0);
            for at in [0, at, 3 - at] {
                stop(&mut nodes[at]);
            }
        }
        nodes.iter_mut().for_each(Daemon::begin_again);
        nodes.iter_mut().for_each(Daemon::expect_start);
        expect_replicas(&nodes[0], 3);
        for client_id in ["0", "1", "2"] {
            let mut client = resume(&nodes[0], client_id);
            client.expect_message("t", b"kept");
            client.ping();
            client.disconnect();
        }
    }
}

#[test]
fn a_node_passes_on_the_sessions_that_it_serves_for_another_node() {
    let mut nodes = Vec::from(three_replicated_nodes(SETTINGS));
    for name in ["3", "4"] {
        let token = cluster_command(&nodes[0], &["token"]);
        let (token, seed) = (token.trim(), cluster_address(&nodes[0]));
        let settings = SETTINGS.replace("{node}", name);
        let join = format!("{settings}cluster.join = [{seed:?}]\ncluster.token = {token:?}\n");
        nodes.push(Daemon::start(&node(0, &join)));
    }
    expect_voters(&nodes[0], 5);
    expect_replicas(&nodes[0], 5);
    let at = follower(&nodes, 0);
    create_session(&nodes[0], "first");
    create_session(&nodes[at], "second");
    nodes[4]
        .client("publisher")
        .publish("t", b"kept", Qos::ExactlyOnce);
    stop(&mut nodes[0]);
    // A client gets its CONNACK once the instance is ready.
    drop(ask_for_session(&nodes[4], "first"));
    WAIT.some("a new replica", || {
        own_status(&nodes[at])["replicas"][0]
            .as_str()
            .filter(|it| *it != "n0")
            .map(drop)
    });
    stop(&mut nodes[at]);
    let other = (1..5).find(|other| *other != at).expect("three are left");
    for client_id in ["first", "second"] {
        resume_at_once(&nodes[other], client_id).expect_message("t", b"kept");
    }
}

#[test]
fn a_node_and_its_instances_share_the_memory_limit() {
    let mut nodes =
        three_replicated_nodes(&format!("{SETTINGS}limits.inflight_bytes = \"1 GiB\"\n"));
    let at = follower(&nodes, 0);
    create_session(&nodes[0], "slow");
    stop(&mut nodes[0]);
    let mut subscriber = resume_at_once(&nodes[at], "slow");
    let config = std::fs::read_to_string(nodes[at].file("dunlin.toml")).expect("a file");
    let [instance] = instances(&nodes[at])[..] else {
        panic!("not one instance");
    };
    let instance_bytes =
        || memory_bytes(instance.as_raw_nonzero().get().cast_unsigned(), "RssAnon:");
    // Unacknowledged messages make the instance much larger than its parent. Queued ones would move to the disk.
    let mut publisher = nodes[3 - at].client("publisher");
    WAIT.every_ms(0).until("a large instance", || {
        publisher.publish("t", &[7; 500_000], Qos::AtLeastOnce);
        assert_eq!(subscriber.receive().publish().payload.len(), 500_000);
        instance_bytes() >= 128 << 20
    });
    nodes[at].write(
        "dunlin.toml",
        &format!("limits.memory = \"128MiB\"\n{config}"),
    );
    let is_parents = |line: &String| !line.contains("failover_instance=");
    let warning = WAIT.matching(|| nodes[at].expect_log(" stage="), is_parents);
    assert!(warning.contains("WARN"), "{warning}");
}

fn memory_bytes(process: u32, key: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix(key));
    let kibibytes = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kibibytes.expect("it runs") * 1024
}
