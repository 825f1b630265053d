//! Time until a failed node is marked as down, and clients of other nodes meanwhile.

use std::thread::scope;
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, Wait};
use rustix::process::Signal;

use crate::load::lock_load;
use crate::nodes::{ask_for_session_over, connect_persistent, own_status, three_nodes_with};
use crate::replication::expect_replicas;

/// Starts three nodes that all vote and have announced their leases. The first one is the leader.
fn led_by_first(settings: &str) -> [Daemon; 3] {
    let mut nodes = three_nodes_with(&format!("cluster.name = \"n{{node}}\"\n{settings}"));
    for node in &nodes {
        Wait::seconds(30).every_ms(50).ok(|| {
            let (_, status) = node.http("GET", "/api/v1/cluster", "");
            let is_settled =
                status.contains("\"voters\":3") && status.contains("\"cluster_version\":7");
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
fn relayed_clients_of_a_node_that_exits_do_not_wait_for_the_link_to_time_out() {
    let _alone = lock_load();
    let mut nodes = led_by_first("");
    connect_persistent(&nodes[2], "relayed").0.disconnect();
    let (mut client, _) = connect_persistent(&nodes[1], "relayed");
    let begin = Instant::now();
    nodes[2].crash();
    assert!(client.read_until_gone().is_none());
    let waited = begin.elapsed();
    assert!(waited < Duration::from_secs(2), "{waited:?}");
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
fn a_removal_waits_for_the_lease_of_a_node_that_does_not_respond() {
    let nodes = led_by_first("cluster.lease = \"9s\"\n");
    let path = removal_path(&nodes[2]);
    let begin = Instant::now();
    nodes[2].signal(Signal::STOP);
    Wait::seconds(30).until("the node is unreachable", || {
        let (_, status) = nodes[0].http("GET", "/api/v1/cluster", "");
        status.contains("\"status\":\"unreachable\"") || status.contains("\"status\":\"down\"")
    });
    let (code, body) = nodes[0].http("POST", &path, "");
    assert_eq!(code, 200, "{body}");
    let waited = begin.elapsed();
    assert!(waited > Duration::from_secs(8), "{waited:?}");
}

#[test]
fn a_node_that_responds_releases_its_lease_for_its_removal() {
    let nodes = led_by_first("cluster.lease = \"30s\"\n");
    let begin = Instant::now();
    let (code, body) = nodes[0].http("POST", &removal_path(&nodes[2]), "");
    assert_eq!(code, 200, "{body}");
    let waited = begin.elapsed();
    assert!(waited < Duration::from_secs(30), "{waited:?}");
}

fn removal_path(node: &Daemon) -> String {
    let status = own_status(node);
    let name = status["name"].as_str().expect("a name");
    format!("/api/v1/cluster/remove/{name}")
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

/// Connects clients with a clean start at the same time. Returns the reason codes of their CONNACKs.
fn connect_all(node: &Daemon, client_ids: &[String]) -> Vec<ReasonCode> {
    scope(|scope| {
        let connect = |client_id| {
            let (stream, client_id): (_, &String) = (node.dial(), client_id);
            let connect = Connect {
                version: Version::Mqtt5,
                client_id,
                clean_start: true,
                ..Connect::default()
            };
            scope.spawn(move || Client::request_over(stream, &connect).1.connack().reason)
        };
        let clients: Vec<_> = client_ids.iter().map(connect).collect();
        let reasons = clients.into_iter().map(|it| it.join().expect("a CONNACK"));
        reasons.collect()
    })
}

/// Returns enough client IDs for each node to coordinate some.
fn client_ids(prefix: &str) -> Vec<String> {
    (0..30).map(|number| format!("{prefix} {number}")).collect()
}

#[test]
fn a_hanging_node_fails_no_connect_on_other_nodes() {
    let _alone = lock_load();
    let settings =
        "cluster.lease = \"9s\"\ncluster.takeover = \"1s\"\nlimits.connect_timeout = \"19s\"\n";
    let nodes = led_by_first(settings);
    expect_replicas(&nodes[0], 3);
    let [mut relayed, mut clean] = ["relayed", "clean"].map(client_ids);
    for client_id in &relayed {
        connect_persistent(&nodes[0], client_id).0.disconnect();
    }
    // One session on the hanging node is resumed, and one is replaced by a clean start.
    for (client_id, group) in [("resumed", &mut relayed), ("replaced", &mut clean)] {
        connect_persistent(&nodes[2], client_id).0.disconnect();
        group.push(client_id.into());
    }
    nodes[2].signal(Signal::STOP);
    scope(|scope| {
        for client_id in &relayed {
            let stream = nodes[1].dial();
            scope.spawn(move || {
                let (_, reason, is_present) = ask_for_session_over(stream, client_id);
                assert_eq!(
                    (reason, is_present),
                    (ReasonCode::Success, true),
                    "{client_id}"
                );
            });
        }
        assert_eq!(
            connect_all(&nodes[1], &clean),
            vec![ReasonCode::Success; clean.len()]
        );
    });
}

#[test]
fn a_client_that_cannot_wait_for_a_hanging_node_is_refused_with_its_name() {
    let mut nodes = led_by_first("cluster.lease = \"30s\"\nlimits.connect_timeout = \"8s\"\n");
    let name = own_status(&nodes[2])["name"].clone();
    nodes[2].signal(Signal::STOP);
    let reasons = connect_all(&nodes[1], &client_ids("client"));
    assert!(
        reasons.contains(&ReasonCode::ServerUnavailable),
        "{reasons:?}"
    );
    assert!(reasons.contains(&ReasonCode::Success), "{reasons:?}");
    let name = name.as_str().expect("a name");
    nodes[1].expect_log(&format!("for an unresponsive node: {name}"));
}
