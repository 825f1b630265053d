//! A node and its failover instance use one copy of the cluster's filters.

use std::collections::BTreeSet;
use std::fs;

use dunlin_codec::{Properties, Qos, ReasonCode, SubscriptionOptions};
use dunlin_testkit::Daemon;
use rustix::process::Pid;

use crate::failover::{WAIT, expect_even_replicas, follower, instances, resume};
use crate::nodes::{connect_persistent, three_nodes_with};

/// Returns 7,000 filters below a client ID.
fn filters_of(client_id: &str) -> Vec<String> {
    Vec::from_iter((0..7_000).map(|number| format!("{client_id}/{number}")))
}

/// Creates a persistent session with 7,000 filters below its client ID.
fn create_session(node: &Daemon, client_id: &str) {
    let (mut client, _) = connect_persistent(node, client_id);
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        ..SubscriptionOptions::default()
    };
    for filters in filters_of(client_id).chunks(500) {
        let list = Vec::from_iter(filters.iter().map(|filter| (filter.as_str(), options)));
        let reasons = client.subscribe_all(&list, Properties::EMPTY);
        let granted = ReasonCode::granted(Qos::AtLeastOnce);
        assert!(reasons.iter().all(|reason| *reason == granted));
    }
    client.disconnect();
}

/// Returns the inodes of the shared memory that a process has mapped.
fn shared_memory(process: Pid) -> BTreeSet<String> {
    let maps = fs::read_to_string(format!("/proc/{process}/maps")).expect("it runs");
    let lines = maps.lines().filter(|line| line.contains("/memfd:dunlin"));
    let inodes = lines.filter_map(|line| line.split_whitespace().nth(4));
    inodes.map(str::to_owned).collect()
}

#[test]
fn filters_are_shared_during_a_failover_and_stay_changeable() {
    let mut nodes = three_nodes_with("cluster.takeover = \"1s\"\ncluster.name = \"n{node}\"\n");
    expect_even_replicas(&nodes);
    let at = follower(&nodes, 2);
    let [parent, other, failed] = nodes.get_disjoint_mut([at, 1 - at, 2]).expect("three");
    create_session(parent, "parent");
    create_session(other, "other");
    create_session(failed, "failed");

    failed.crash();
    let mut client = resume(other, "failed");
    for _ in ["the node", "its instance"] {
        let line = parent.expect_log("sharing the cluster's filters");
        assert!(line.contains("rows=21003 unshared_rows=0"), "{line}");
    }
    let image = shared_memory(parent.pid());
    assert_eq!(image.len(), 1);
    assert_eq!(shared_memory(instances(parent)[0]), image);

    client.unsubscribe(&["failed/1"]);
    client.subscribe("new", Qos::AtLeastOnce);
    let mut publisher = resume(parent, "parent");
    for topic in ["failed/1", "failed/2", "new"] {
        publisher.publish(topic, b"x", Qos::AtLeastOnce);
    }
    for topic in ["failed/2", "new"] {
        client.expect_message(topic, b"x");
    }
    client.publish("parent/3", b"y", Qos::AtLeastOnce);
    publisher.expect_message("parent/3", b"y");
    client.disconnect();

    // The tables become too small to start sharing, but the instance only releases its image for another one.
    for filters in filters_of("parent").chunks(500) {
        publisher.unsubscribe(&Vec::from_iter(filters.iter().map(String::as_str)));
    }
    WAIT.until("both processes have only a new image", || {
        let current = shared_memory(parent.pid());
        current.len() == 1 && current != image && shared_memory(instances(parent)[0]) == current
    });

    failed.start_again();
    WAIT.until("the memory is released", || {
        shared_memory(parent.pid()).is_empty()
    });
    let mut client = resume(failed, "failed");
    publisher.publish("failed/4", b"z", Qos::AtLeastOnce);
    client.expect_message("failed/4", b"z");
}
