//! Failover instances: when they start, which configuration and ports they use, and that they exit.

use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Packet, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, Wait, dial, id, send_signal};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::nodes::{
    SHORT_LEASE, ask_for_session, cluster_address, cluster_command, connect_persistent, own_status,
    request_status, three_nodes, three_nodes_with,
};
use crate::replication::expect_replicas;

/// Time limit for each event that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

pub const WAIT: Wait = Wait::up_to(TIMEOUT).every_ms(50);

/// Returns the processes of the failover instances that a node has started.
pub fn instances(node: &Daemon) -> Vec<Pid> {
    let directory = fs::canonicalize(node.file("")).expect("it exists");
    let is_instance = |process: &Path| {
        let arguments = fs::read_to_string(process.join("cmdline")).unwrap_or_default();
        let is_here = fs::read_link(process.join("cwd")).is_ok_and(|it| it == directory);
        is_here && arguments.contains("--stand-in")
    };
    let processes = fs::read_dir("/proc").expect("Linux").flatten();
    let processes = processes.filter(|process| is_instance(&process.path()));
    let ids = processes.filter_map(|process| process.file_name().to_str()?.parse().ok());
    ids.filter_map(Pid::from_raw).collect()
}

/// Returns the index of the node that takes over first from the node with the index `of`. The nodes need different names.
pub fn follower(nodes: &[Daemon], of: usize) -> usize {
    let copy = WAIT.some("a replica", || {
        Some(own_status(&nodes[of])["replicas"][0].clone()).filter(Value::is_string)
    });
    let has_copy = |node: &Daemon| own_status(node)["name"] == copy;
    nodes.iter().position(has_copy).expect("a node")
}

/// Waits for a failover of `n0`, and returns the index of the node that runs the instance. That is not the [`follower`]
/// if its replica has become outdated, or if it has missed its turn.
fn failover_parent(nodes: &[Daemon; 3]) -> usize {
    WAIT.some("a failover", || {
        let (_, status) = request_status(&nodes[1]);
        (1..3_usize).find(|at| status.contains(&format!("n0 beside n{at}")))
    })
}

/// Waits until all replicas are current, and each node is the first to take over from one other, as the leader places them.
pub fn expect_even_replicas(nodes: &[Daemon]) {
    expect_replicas(&nodes[0], nodes.len());
    WAIT.until("the replicas are spread", || {
        let followers: BTreeSet<_> = (0..nodes.len()).map(|of| follower(nodes, of)).collect();
        followers.len() == nodes.len()
    });
}

/// Creates a persistent session at a node that subscribes to the topic `t`.
pub fn create_session(node: &Daemon, client_id: &str) {
    let (mut client, _) = connect_persistent(node, client_id);
    client.subscribe("t", Qos::ExactlyOnce);
    client.disconnect();
}

/// Connects a client, retrying until it can resume its session.
pub fn resume(node: &Daemon, client_id: &str) -> Client {
    WAIT.some("the session is served", || {
        let (client, reason, is_present) = ask_for_session(node, client_id);
        assert!(reason != ReasonCode::Success || is_present, "session lost");
        is_present.then_some(client)
    })
}

#[test]
fn the_takeover_delay_counts_from_the_last_contact() {
    let mut nodes = three_nodes_with(
        "cluster.takeover = \"16s\"\ncluster.lease = \"10s\"\ncluster.name = \"n{node}\"\n",
    );
    expect_even_replicas(&nodes);
    let silent = (0..3).find(|at| own_status(&nodes[*at])["leader"] != true);
    let silent = silent.expect("a node that does not lead");
    let follower = follower(&nodes, silent);
    nodes[silent].signal(Signal::STOP);
    let begin = Instant::now();
    nodes[follower].expect_log("now serves the sessions");
    // Counted from the time at which the node is marked as down, the delay would end after 26.5 seconds.
    let seconds = begin.elapsed().as_secs();
    assert!((13..25).contains(&seconds), "{seconds} s");
}

#[test]
fn an_instance_uses_the_accepted_configuration_and_the_documented_ports() {
    let mut nodes = three_nodes_with("cluster.takeover = \"1s\"\ncluster.name = \"n{node}\"\n");
    expect_even_replicas(&nodes);
    // Only the first node has a configured port.
    let at = (1..3).find(|at| follower(&nodes, *at) == 0);
    let at = at.expect("each node has a replica");
    create_session(&nodes[at], "patient");
    let [parent, failed, other] = nodes.get_disjoint_mut([0, at, 3 - at]).expect("three");
    let original = fs::read_to_string(parent.file("dunlin.toml")).expect("a file");
    let valid = format!("access.acl_file = \"acl\"\n{original}");
    parent.write("acl", "topic readwrite t\n");
    parent.write("dunlin.toml", &valid);
    parent.expect_log("configuration reloaded");
    parent.write("dunlin.toml", "limits.packet_size = \"lots\"\n");
    fs::remove_file(parent.file("acl")).expect("it exists");
    parent.expect_log("reload refused");
    let mut first: SocketAddr = cluster_address(parent).parse().expect("an address");
    first.set_port(first.port() + 100);
    let _taken = UdpSocket::bind(first);

    failed.crash();
    let line = parent.expect_log("listening for other nodes");
    assert!(line.contains(" failover_instance=\""), "{line}");
    let has_port = |step| line.contains(&format!("port={} ", first.port() + step));
    assert!((1..16).any(has_port), "{line}");
    parent.expect_log("ready for clients failover_instance=");
    let has_listener = parent.has_logged("tls=false failover_instance=");
    assert!(!has_listener, "the instance has opened a port for clients");
    let mut client = resume(other, "patient");
    let may_publish = |client: &mut Client, topic| {
        client.send(&Packet::Publish(Publish {
            topic,
            qos: Qos::AtLeastOnce,
            packet_id: Some(id(1)),
            ..Publish::default()
        }));
        client.receive().puback().1 != ReasonCode::NotAuthorized
    };
    assert!(!may_publish(&mut client, "u"));

    parent.write("acl", "topic readwrite t\ntopic readwrite u\n");
    parent.write("dunlin.toml", &valid);
    WAIT.some("the new rules apply", || {
        may_publish(&mut client, "u").then_some(())
    });
}

#[test]
fn an_instance_exits_after_the_failback_even_if_it_hangs() {
    let mut nodes = three_nodes_with("cluster.takeover = \"1s\"\ncluster.name = \"n{node}\"\n");
    create_session(&nodes[0], "patient");
    for hangs in [false, true] {
        expect_even_replicas(&nodes);
        nodes[0].crash();
        let at = failover_parent(&nodes);
        resume(&nodes[at], "patient").disconnect();
        let [instance] = instances(&nodes[at])[..] else {
            panic!("not one instance");
        };
        if hangs {
            send_signal(instance, Signal::STOP);
            let status = cluster_command(&nodes[at], &["status", "--json"]);
            let status: Value = serde_json::from_str(&status).expect("JSON");
            let mut members = status["nodes"].as_array().expect("nodes").iter();
            let member = members.find(|it| it["name"] == format!("n0 beside n{at}"));
            let id = member.expect("the instance")["id"].as_str().expect("an ID");
            cluster_command(&nodes[at], &["remove", "--with-sessions", id]);
        } else {
            nodes[0].start_again();
            expect_replicas(&nodes[0], 3);
        }
        let is_gone = || kill_process(instance, Signal::WINCH).is_err();
        WAIT.some("the instance exits", || is_gone().then_some(()));
    }
}

#[test]
fn a_failback_is_not_logged_as_the_removal_of_a_node() {
    let mut nodes = three_nodes_with("cluster.name = \"n{node}\"\n");
    create_session(&nodes[0], "patient");
    expect_even_replicas(&nodes);
    nodes[0].crash();
    let at = failover_parent(&nodes);
    let _client = resume(&nodes[at], "patient");
    nodes[0].start_again();
    WAIT.until("the failback", || instances(&nodes[at]).is_empty());
    // The instance shares the log of its parent, so all its lines precede this one.
    nodes[at].signal(Signal::HUP);
    nodes[at].expect_log("configuration reloaded");
    assert!(nodes[at].has_logged(" failover_instance=\""));
    for text in ["this node was removed", "this node is being removed"] {
        assert!(!nodes[at].has_logged(text), "{text}");
    }
}

#[test]
fn returning_nodes_with_the_only_replicas_of_each_other_get_their_sessions_back() {
    // With this setting, a node that is down stays a follower.
    const ALL_COPIES: &str = "cluster.min_copies = 3\n";
    const TAKEOVER: &str = "now serves the sessions";
    let mut nodes = three_nodes_with(&format!(
        "cluster.name = \"n{{node}}\"\n{ALL_COPIES}{SHORT_LEASE}"
    ));
    expect_replicas(&nodes[0], 3);
    for (at, node) in nodes.iter().enumerate() {
        create_session(node, &format!("patient-{at}"));
    }
    let launch_without_min_copies = |node: &mut Daemon| {
        let config = fs::read_to_string(node.file("dunlin.toml")).expect("a file");
        node.write("dunlin.toml", &config.replace(ALL_COPIES, ""));
        node.launch_again();
    };

    nodes[0].crash();
    let at = failover_parent(&nodes);
    let [first, parent, second] = nodes.get_disjoint_mut([0, at, 3 - at]).expect("three");
    parent.expect_log(TAKEOVER);
    // The first node must not get its sessions back, but the second failover needs its vote.
    for instance in instances(parent) {
        send_signal(instance, Signal::STOP);
    }
    second.crash();
    launch_without_min_copies(first);
    parent.expect_log(TAKEOVER);
    parent.crash();
    launch_without_min_copies(second);

    first.expect_start();
    second.expect_start();
    assert!(first.has_logged("copies of each other's sessions"));
    for at in 0..3 {
        resume(first, &format!("patient-{at}")).disconnect();
    }
}

#[test]
fn a_restarted_node_without_a_majority_refuses_clients() {
    let mut nodes = three_nodes();
    nodes.iter_mut().for_each(Daemon::crash);
    nodes[0].launch_again();
    let line = nodes[0].expect_log("listening address=");
    let address = line.split('"').nth(1).expect("an address");
    let ask = |version| {
        let connect = Connect {
            version,
            client_id: "client",
            clean_start: true,
            ..Connect::default()
        };
        let stream = dial(address.parse().expect("an address"));
        Client::request_over(stream, &connect).1.connack().reason
    };
    for version in [Version::Mqtt5, Version::Mqtt311] {
        assert_eq!(ask(version), ReasonCode::ServerUnavailable);
    }
    assert!(!nodes[0].has_logged("ready for clients"));
    nodes[1].start_again();
    nodes[0].expect_log("ready for clients");
    assert_eq!(ask(Version::Mqtt5), ReasonCode::Success);
}
