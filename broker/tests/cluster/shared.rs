//! Stored messages of shared subscriptions that move to members with clean sessions on other nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_testkit::{Client, Daemon};

use crate::nodes::{connect_persistent, three_nodes};
use crate::replication::expect_replicas;

const GROUP: &str = "$share/workers/job";
const JOBS: u8 = 10;

/// Stores jobs for an offline member, and returns their publisher.
fn store_jobs(node: &Daemon, qos: Qos) -> Client {
    let (mut absent, _) = connect_persistent(node, "absent");
    absent.subscribe(GROUP, qos);
    absent.disconnect();
    node.expect_metric("clients_connected", 0);
    let mut publisher = node.client("publisher");
    (0..JOBS).for_each(|job| publisher.publish("job", &[job], qos));
    publisher
}

/// Joins the group, and receives all jobs without acknowledging them.
fn take_jobs(mut member: Client, qos: Qos) -> Client {
    member.set_timeout(Duration::from_secs(60));
    member.subscribe(GROUP, qos);
    let mut missing = BTreeSet::from_iter(0..JOBS);
    while !missing.is_empty() {
        let job = member.receive().publish().payload[0];
        assert!(missing.remove(&job) || qos == Qos::AtLeastOnce, "job {job}");
    }
    member
}

#[test]
fn stored_messages_survive_the_node_of_a_clean_member() {
    let mut nodes = three_nodes();
    expect_replicas(&nodes[0], 3);
    store_jobs(&nodes[0], Qos::AtLeastOnce);
    take_jobs(nodes[1].client("leaves"), Qos::AtLeastOnce).lose();
    let mut member = take_jobs(nodes[1].client("unsubscribes"), Qos::AtLeastOnce);
    member.unsubscribe(&[GROUP]);
    member.disconnect();
    let _member = take_jobs(nodes[2].client("crashes"), Qos::AtLeastOnce);
    // These messages follow the jobs between the nodes, so no other node can send the jobs again afterwards.
    let (mut witness, _) = connect_persistent(&nodes[2], "witness");
    witness.subscribe("marker", Qos::ExactlyOnce);
    for node in &nodes[..2] {
        node.client("marker")
            .publish("marker", b"", Qos::ExactlyOnce);
        witness.expect_message("marker", b"");
    }
    let heir = nodes[1].client("heir");
    nodes[2].crash();
    take_jobs(heir, Qos::AtLeastOnce);
}

#[test]
fn stored_messages_with_qos_2_only_move_to_a_persistent_member() {
    let nodes = three_nodes();
    let mut publisher = store_jobs(&nodes[0], Qos::ExactlyOnce);
    publisher.publish("job", b"last", Qos::AtLeastOnce);
    let mut clean = nodes[1].client("clean");
    clean.subscribe(GROUP, Qos::ExactlyOnce);
    clean.expect_message("job", b"last");
    take_jobs(connect_persistent(&nodes[2], "heir").0, Qos::ExactlyOnce);
    clean.ping();
}
