//! Nodes that form a cluster automatically, because they share a secret.

use std::thread;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, free_port};
use rustix::process::Signal;

use crate::failover::WAIT;
use crate::nodes::{cluster_command, expect_voters, node};

/// Starts the node that listens on the port at this index of `seeds`.
fn start(seeds: &[u16], place: usize) -> Daemon {
    Daemon::start(&configuration(seeds, place))
}

/// Starts three nodes that form a cluster automatically, with additional settings.
pub fn bootstrapped(settings: &str) -> [Daemon; 3] {
    let seeds = [(); 3].map(|()| free_port());
    let start = &|place| Daemon::start(&format!("{settings}{}", configuration(&seeds, place)));
    let nodes = thread::scope(|scope| {
        let starting = [0, 1, 2].map(|place| scope.spawn(move || start(place)));
        starting.map(|node| node.join().expect("it starts"))
    });
    expect_voters(&nodes[0], 3);
    nodes
}

pub fn configuration(seeds: &[u16], place: usize) -> String {
    joining(seeds, seeds[place], place)
}

/// Returns the settings of a node that listens on `port`, and joins the cluster through the ports in `seeds`.
fn joining(seeds: &[u16], port: u16, place: usize) -> String {
    let join = seeds.iter().map(|port| format!("127.0.0.1:{port}"));
    let join: Vec<_> = join.collect();
    let cluster = format!(
        "cluster.secret = \"0123456789abcdef0123456789abcdef\"\ncluster.name = \"dunlin-{place}\"\n\
         cluster.join = {join:?}\n"
    );
    node(port, &cluster)
}

/// Returns the names of all members of the cluster, as reported by this node.
fn names(at: &Daemon) -> Vec<String> {
    let status = cluster_command(at, &["status", "--json"]);
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    let nodes = status["nodes"].as_array().expect("nodes").iter();
    let names = nodes.map(|node| node["name"].as_str().expect("a name").to_owned());
    let names: Vec<_> = names.collect();
    assert!(names.is_sorted(), "{names:?}");
    names
}

#[test]
fn nodes_with_a_shared_secret_form_one_cluster_and_replace_a_lost_disk() {
    let mut nodes = bootstrapped("");
    assert_eq!(names(&nodes[2]), ["dunlin-0", "dunlin-1", "dunlin-2"]);

    nodes[0].crash();
    std::fs::remove_dir_all(nodes[0].file("dunlin-data")).expect("a directory");
    nodes[0].start_again();
    for at in &nodes {
        expect_voters(at, 3);
        assert_eq!(names(at), ["dunlin-0", "dunlin-1", "dunlin-2"]);
    }
    let mut subscriber = nodes[0].client("subscriber");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    let mut publisher = nodes[2].client("publisher");
    publisher.publish("t", b"1", Qos::AtLeastOnce);
    subscriber.expect_message("t", b"1");
}

#[test]
fn two_of_three_nodes_leave_and_a_new_one_joins() {
    let seeds = [(); 3].map(|()| free_port());
    let instance = |place, name| {
        let configuration = configuration(&seeds, place);
        format!("cluster.instance = \"{name}\"\n{configuration}")
    };
    let mut nodes = thread::scope(|scope| {
        let start = |place| scope.spawn(move || Daemon::start(&instance(place, "first")));
        [0, 1, 2]
            .map(start)
            .map(|node| node.join().expect("it starts"))
    });
    expect_voters(&nodes[0], 3);
    cluster_command(&nodes[0], &["remove", "dunlin-2", "dunlin-1"]);
    for node in &mut nodes[1..] {
        let (code, words) = node.last_words();
        assert_eq!(code, Some(1), "{words}");
    }
    expect_voters(&nodes[0], 1);
    nodes[0]
        .client("publisher")
        .publish("t", b"1", Qos::AtLeastOnce);
    nodes[2].launch_again();
    assert_eq!(nodes[2].last_words().0, Some(1));
    nodes[2].configure(&instance(2, "second"));
    nodes[2].start_again();
    // Wait until dunlin-1 is no longer listed. Until then, the cluster may check whether sessions of dunlin-1 are left.
    WAIT.every_ms(500)
        .matching(|| names(&nodes[0]), |it| *it == ["dunlin-0", "dunlin-2"]);
    assert!(nodes[2].file("dunlin-data/removed").exists());
}

#[test]
fn no_cluster_is_created_while_a_seed_is_unreachable() {
    let seeds = [(); 2].map(|()| free_port());
    thread::scope(|scope| {
        let first = scope.spawn(move || start(&seeds, 0));
        thread::sleep(Duration::from_secs(3));
        assert!(!first.is_finished(), "it founded a cluster alone");
        let second = start(&seeds, 1);
        let first = first.join().expect("it starts");
        assert_eq!(names(&first), names(&second));
        assert_eq!(names(&first), ["dunlin-0", "dunlin-1"]);
    });
}

#[test]
fn every_node_with_the_secret_accepts_new_nodes() {
    let seeds = [(); 2].map(|()| free_port());
    let _nodes = thread::scope(|scope| {
        let starting = [0, 1].map(|place| scope.spawn(move || start(&seeds, place)));
        starting.map(|node| node.join().expect("it starts"))
    });
    // The seed whose address sorts first has created the cluster, and is the only voter. Join through the other one.
    let learner = seeds.into_iter().max_by_key(|port| port.to_string());
    let late = Daemon::start(&joining(&[learner.expect("two")], 0, 2));
    assert_eq!(names(&late), ["dunlin-0", "dunlin-1", "dunlin-2"]);
}

#[test]
fn a_changed_secret_replaces_the_previous_one() {
    let seeds = [(); 3].map(|()| free_port());
    let mut nodes = thread::scope(|scope| {
        let starting = [0, 1, 2].map(|place| scope.spawn(move || start(&seeds, place)));
        starting.map(|node| node.join().expect("it starts"))
    });
    expect_voters(&nodes[0], 3);
    let learned = configuration(&seeds, 0);
    for (place, node) in nodes.iter_mut().enumerate() {
        node.signal(Signal::TERM);
        assert!(node.wait().success());
        node.configure(&configuration(&seeds, place).replace("0123", "4567"));
        node.start_again();
    }
    cluster_command(&nodes[1], &["rotate-ca", "--overlap", "30s"]);
    WAIT.every_ms(1_000).until("the overlap ends", || {
        !cluster_command(&nodes[1], &["status"]).contains("must return within")
    });
    nodes[0].crash();
    std::fs::remove_dir_all(nodes[0].file("dunlin-data")).expect("a directory");
    nodes[0].start_again();
    assert_eq!(names(&nodes[0]), ["dunlin-0", "dunlin-1", "dunlin-2"]);
    // A node with only the previous secret cannot join.
    nodes[0].crash();
    std::fs::remove_dir_all(nodes[0].file("dunlin-data")).expect("a directory");
    nodes[0].configure(&learned);
    nodes[0].launch_again();
    nodes[0].expect_log("or use the cluster.secret of the other nodes");
}
