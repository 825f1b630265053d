//! Tests of a cluster with common MQTT clients and Mosquitto's bridge.

use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::{Client, Daemon, Mosquitto, Program, installed, script};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::nodes::{three_nodes, three_nodes_with};

fn ports(nodes: &[Daemon; 3]) -> [String; 3] {
    nodes
        .each_ref()
        .map(|node| node.listener(0).port().to_string())
}

#[test]
fn a_paho_session_moves_between_nodes() {
    let nodes = three_nodes();
    let mut command = Command::new(installed("paho-2").join("bin/python"));
    command.arg(script("roams.py")).args(ports(&nodes));
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
}

#[test]
fn each_node_red_node_emits_a_message_from_another_node_once() {
    let nodes = three_nodes();
    let directory = TempDir::new().expect("a directory");
    let mut command = Command::new("node");
    command
        .env("NODE_PATH", installed("node/node_modules"))
        .arg(script("node-red.cjs"))
        .arg(directory.path())
        .args(&ports(&nodes)[..2])
        .arg("overlap");
    assert_eq!(Program::start(&mut command).succeed(), ["overlap: ok"]);
}

/// Runs one of Mosquitto's clients, and returns the lines that it prints.
fn run(name: &str, port: &str, arguments: &[&str]) -> Vec<String> {
    let mut command = Command::new(name);
    command.args(["-h", "127.0.0.1", "-p", port, "-t", "news"]);
    Program::start(command.args(arguments)).succeed()
}

#[test]
fn a_mosquitto_sub_session_moves_between_nodes() {
    let nodes = three_nodes();
    let ports = ports(&nodes);
    for (version, lasts) in [("311", &["-c"][..]), ("5", &["-c", "-x", "300"])] {
        let id = format!("roams{version}");
        let subscriber = [&["-V", version, "-i", &id, "-q", "2"], lasts].concat();
        // Create the persistent session of the subscriber. `-E` disconnects it after the SUBACK.
        run(
            "mosquitto_sub",
            &ports[0],
            &[&subscriber[..], &["-E"]].concat(),
        );
        for (at, port) in ports.iter().enumerate().rev() {
            for qos in ["1", "2"] {
                run(
                    "mosquitto_pub",
                    &ports[(at + 1) % 3],
                    &["-q", qos, "-m", qos],
                );
            }
            let mut received = run(
                "mosquitto_sub",
                port,
                &[&subscriber[..], &["-C", "2", "-W", "60"]].concat(),
            );
            // Sort the messages, because one at QoS 1 and one at QoS 2 may arrive in any order.
            received.sort();
            assert_eq!(received, ["1", "2"], "version {version} at node {at}");
        }
    }
}

#[test]
fn two_bridges_from_one_mosquitto_forward_each_message_once() {
    let nodes = three_nodes();
    let bridge = |name: &str, node: &Daemon| {
        format!(
            "connection {name}\naddress {}\nremote_clientid theirs-{name}\nrestart_timeout 1\n\
             topic {name}/# both 1\n",
            node.listener(0)
        )
    };
    let (one, two) = (bridge("one", &nodes[0]), bridge("two", &nodes[1]));
    let theirs = Mosquitto::start(&format!("allow_anonymous true\n{one}{two}"));
    let mut far = theirs.client("far");
    for name in ["one", "two"] {
        far.subscribe(
            &format!("$SYS/broker/connection/theirs-{name}/state"),
            Qos::AtLeastOnce,
        );
        while far.receive().publish().payload != b"1" {}
    }
    // Wait until the bridges have subscribed, each at its own node.
    nodes[0].expect_metric_at_least("subscriptions", 1);
    nodes[1].expect_metric_at_least("subscriptions", 1);
    far.subscribe("+/x", Qos::AtLeastOnce);
    let mut near = nodes.each_ref().map(|node| {
        let mut client = node.client("");
        client.subscribe("+/x", Qos::AtLeastOnce);
        client
    });
    for number in 0..10 {
        for topic in ["one/x", "two/x"] {
            let payload = format!("there {number}");
            far.publish(topic, payload.as_bytes(), Qos::AtLeastOnce);
            far.expect_message(topic, payload.as_bytes());
            for client in &mut near {
                client.expect_message(topic, payload.as_bytes());
            }
            // Publish another message. Duplicates and echoes of the previous one would arrive before it.
            let payload = format!("here {number}");
            let mut publisher = nodes[2].client("publisher");
            publisher.publish(topic, payload.as_bytes(), Qos::AtLeastOnce);
            far.expect_message(topic, payload.as_bytes());
            for client in &mut near {
                client.expect_message(topic, payload.as_bytes());
            }
        }
    }
}

#[test]
fn mosquittos_bridge_moves_to_another_node() {
    let mut nodes = three_nodes();
    let addresses = nodes.each_ref().map(|node| node.listener(0).to_string());
    let theirs = Mosquitto::start(&format!(
        "allow_anonymous true\nconnection cluster\naddresses {}\nremote_clientid theirs\n\
         cleansession true\nrestart_timeout 1\ntopic # both 1\n",
        addresses[..2].join(" ")
    ));
    let mut far = theirs.client("far");
    let mut near = nodes[2].client("near");
    for at in 0..2 {
        nodes[at].expect_metric_at_least("subscriptions", 1);
        near.subscribe("up", Qos::AtLeastOnce);
        far.publish("up", &[at as u8], Qos::AtLeastOnce);
        near.expect_message("up", &[at as u8]);
        if at == 0 {
            nodes[0].signal(Signal::TERM);
            assert!(nodes[0].wait().success());
        }
    }
}

#[test]
fn a_bridge_configured_at_all_nodes_runs_at_one_and_fails_over() {
    let theirs = Mosquitto::open();
    let bridge = format!(
        "cluster.takeover = \"1s\"\nbridges = [{{ name = \"cloud\", addresses = [\"127.0.0.1:{}\"], \
         remote_clientid = \"ours\", restart_pause = \"1s\", topics = [\
         {{ filter = \"here/#\", direction = \"out\", qos = 1 }}, \
         {{ filter = \"there/#\", direction = \"in\", qos = 1 }}] }}]\n",
        theirs.port
    );
    let mut nodes = three_nodes_with(&bridge);
    let mut far = theirs.client("far");
    far.subscribe("here/x", Qos::AtLeastOnce);
    far.subscribe("$SYS/broker/connection/ours/state", Qos::AtLeastOnce);
    while far.receive().publish().payload != b"1" {}

    let carries = |nodes: &[&Daemon], far: &mut Client, when: &str| {
        let mut near: Vec<_> = nodes.iter().map(|node| node.client("")).collect();
        for client in &mut near {
            client.subscribe("there/x", Qos::AtLeastOnce);
        }
        // Publish several messages, because a duplicate of one message would arrive before the next one.
        for number in 0..5 {
            for (at, publisher) in nodes.iter().map(|node| node.client("")).enumerate() {
                let payload = format!("{when} {number} of {at}");
                let mut publisher = publisher;
                publisher.publish("here/x", payload.as_bytes(), Qos::AtLeastOnce);
                far.expect_message("here/x", payload.as_bytes());
            }
            let payload = format!("{when} {number}");
            far.publish("there/x", payload.as_bytes(), Qos::AtLeastOnce);
            for client in &mut near {
                client.expect_message("there/x", payload.as_bytes());
            }
        }
    };
    carries(&nodes.each_ref(), &mut far, "all");

    let runs = |node: &Daemon| node.http("GET", "/metrics", "").1.contains("\"cloud\"");
    let places: Vec<_> = (0..3).filter(|at| runs(&nodes[*at])).collect();
    let [place] = places[..] else {
        panic!("it runs at {places:?}");
    };
    nodes[place].crash();
    while far.receive().publish().payload != b"1" {}
    let others: Vec<_> = (0..3)
        .filter(|at| *at != place)
        .map(|at| &nodes[at])
        .collect();
    // Skip messages that the bridge resends after the failover, which arrive before this new one.
    let mut near = Vec::from_iter(others.iter().map(|node| node.client("")));
    for client in &mut near {
        client.subscribe("there/x", Qos::AtLeastOnce);
    }
    near[0].publish("here/x", b"new", Qos::AtLeastOnce);
    while far.receive().publish().payload != b"new" {}
    far.publish("there/x", b"new", Qos::AtLeastOnce);
    // Each node must have routed it, or the next subscriber there could still get it.
    for client in &mut near {
        while client.receive().publish().payload != b"new" {}
    }
    carries(&others, &mut far, "without its node");
}
