//! Time until a failed node is marked as down, and clients of other nodes meanwhile.

use std::time::{Duration, Instant};

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, Wait};
use rustix::process::Signal;

use crate::load::lock_load;
use crate::nodes::{own_status, three_nodes_with};

/// Starts three nodes that all vote and have announced their leases. The first one is the leader.
fn led_by_first(settings: &str) -> [Daemon; 3] {
    let mut nodes = three_nodes_with(&format!("cluster.name = \"n{{node}}\"\n{settings}"));
    for node in &nodes {
        Wait::seconds(30).every_ms(50).ok(|| {
            let (_, status) = node.http("GET", "/api/v1/cluster", "");
            let is_settled =
                status.contains("\"voters\":3") && status.contains("\"cluster_version\":4");
            if is_settled { Ok(()) } else { Err(status) }
        });
        // The entry for a new filter follows the announcement in the metadata log.
        let mut client = node.client("settler");
        client.subscribe("settled", Qos::AtMostOnce);
        client.disconnect();
    }
    nodes.sort_by_cached_key(|node| own_status(node)["leader"] != true);
    nodes
}

/// Returns the time from `begin` until `observer` knows that another node is down.
fn time_until_down(observer: &Daemon, begin: Instant) -> Duration {
    Wait::seconds(30).every_ms(20).ok(
        || match observer.metric("cluster_members{state=\"down\"}") {
            0 => Err("no node is down".to_owned()),
            _ => Ok(begin.elapsed()),
        },
    )
}

#[test]
fn a_leader_that_exits_is_marked_as_down_before_an_election_timeout() {
    let _alone = lock_load();
    let mut nodes = led_by_first("");
    let begin = Instant::now();
    nodes[0].crash();
    let waited = time_until_down(&nodes[1], begin);
    assert!(waited < Duration::from_millis(1_100), "{waited:?}");
}

#[test]
fn a_lost_leader_is_marked_as_down_after_one_lease_and_other_clients_stay() {
    let _alone = lock_load();
    let nodes = led_by_first("");
    let mut clients = [1, 2].map(|at| nodes[at].client(&format!("client {at}")));
    let begin = Instant::now();
    nodes[0].signal(Signal::STOP);
    // Counted from the election, the lease would end after 6.6 seconds at the earliest.
    let millis = time_until_down(&nodes[1], begin).as_millis();
    assert!((5_000..6_600).contains(&millis), "{millis} ms");
    clients.iter_mut().for_each(|client| client.ping());
}

#[test]
fn a_node_with_a_long_lease_survives_a_longer_pause() {
    let nodes = led_by_first("cluster.lease = \"20s\"\n");
    let mut client = nodes[2].client("patient");
    nodes[2].signal(Signal::STOP);
    // The pause is the fault. It exceeds the lease of a node that has announced none.
    std::thread::sleep(Duration::from_secs(12));
    assert_eq!(nodes[0].metric("cluster_members{state=\"down\"}"), 0);
    nodes[2].signal(Signal::CONT);
    client.ping();
}
