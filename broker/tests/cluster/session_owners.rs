//! A session belongs to its user, on whichever node another client connects.

use dunlin_codec::{Connect, ReasonCode, Version, Will};
use dunlin_testkit::managed::{
    connect_pump, delete, expect_pump_refusals, expect_pump_session, get, leave_pump_session,
    password_of, succeed, user,
};
use dunlin_testkit::{Daemon, Wait};

use crate::nodes::three_nodes_with;
use crate::replication::expect_replicas;

const WAIT: Wait = Wait::seconds(60).every_ms(50);

fn cluster() -> [Daemon; 3] {
    cluster_with("cluster.takeover = \"2s\"\n")
}

fn cluster_with(settings: &str) -> [Daemon; 3] {
    let nodes = three_nodes_with(&format!("access.allow_anonymous = true\n{settings}"));
    for name in ["ada", "bob"] {
        succeed(&nodes[0], "POST", "users", &user(name));
    }
    for node in &nodes {
        WAIT.until("the users", || get(node, "access")["users"] == 2);
    }
    nodes
}

#[test]
fn connections_and_sessions_are_protected_on_all_nodes() {
    let nodes = cluster();
    let (mut first, ..) = connect_pump(&nodes[0], Some("ada"), true, 0);
    nodes.iter().for_each(expect_pump_refusals);
    first.ping();
    // The owner still takes over its own session through any node.
    let (second, reason, _) = connect_pump(&nodes[1], Some("ada"), true, 0);
    assert_eq!(reason, ReasonCode::Success);
    first.expect_end(ReasonCode::SessionTakenOver);
    second.disconnect();

    leave_pump_session(&nodes[2], Some("ada"));
    nodes.iter().for_each(expect_pump_refusals);
    expect_pump_session(&nodes[1], Some("ada"));

    delete(&nodes[0], "users/ada");
    let is_present = WAIT.some("the end of the session", || {
        let (_, reason, is_present) = connect_pump(&nodes[0], Some("bob"), false, 300);
        (reason == ReasonCode::Success).then_some(is_present)
    });
    assert!(!is_present);
}

#[test]
fn a_client_that_replaces_its_session_is_served_by_its_new_node() {
    let nodes = cluster();
    let (mut previous, ..) = connect_pump(&nodes[0], Some("ada"), true, 0);
    // Each connection replaces the session of the previous one, on another node.
    let requests = [(true, 0), (false, 0), (false, 300), (true, 300), (true, 0)];
    for (node, (clean_start, expiry)) in nodes.iter().cycle().skip(1).zip(requests) {
        let (client, reason, is_present) = connect_pump(node, Some("ada"), clean_start, expiry);
        assert_eq!((reason, is_present), (ReasonCode::Success, false));
        previous.expect_end(ReasonCode::SessionTakenOver);
        assert_eq!(node.metric("relays_opened_total"), 0);
        previous = client;
    }
    previous.ping();
    for node in &nodes {
        assert_eq!(node.metric("connects_refused_total"), 0);
    }
}

#[test]
fn a_session_is_protected_during_and_after_a_failover() {
    let mut nodes = cluster();
    expect_replicas(&nodes[0], 3);
    leave_pump_session(&nodes[1], Some("ada"));
    nodes[1].crash();
    let reason = WAIT.some("the failover", || {
        let (_, reason, _) = connect_pump(&nodes[0], Some("bob"), true, 0);
        (reason != ReasonCode::ServerUnavailable).then_some(reason)
    });
    assert_eq!(reason, ReasonCode::NotAuthorized);
    expect_pump_refusals(&nodes[0]);
    expect_pump_session(&nodes[0], Some("ada"));
}

#[test]
fn a_clean_start_does_not_wait_for_a_lost_session_in_memory() {
    let mut nodes = cluster_with("store = \"memory\"\n");
    connect_pump(&nodes[1], Some("ada"), false, 300)
        .0
        .disconnect();
    nodes[1].crash();
    WAIT.until("a clean start", || {
        connect_pump(&nodes[0], Some("ada"), true, 0).1 == ReasonCode::Success
    });
}

#[test]
fn a_client_stays_on_its_new_node_while_another_publishes_its_will() {
    let mut nodes = cluster();
    let password = password_of("ada");
    let client_ids = Vec::from_iter((0..8).map(|number| format!("pump-{number}")));
    let connect = |node: &Daemon, client_id: &str| {
        WAIT.some("a connection", || {
            let (client, reason) = node.ask(&Connect {
                version: Version::Mqtt5,
                client_id,
                clean_start: true,
                username: Some("ada"),
                password: Some(password.as_bytes()),
                will: Some(Will {
                    topic: "gone",
                    ..Will::default()
                }),
                ..Connect::default()
            });
            (reason == ReasonCode::Success).then_some(client)
        })
    };
    let _lost = Vec::from_iter(client_ids.iter().map(|id| connect(&nodes[2], id)));
    nodes[2].crash();
    let _returned = Vec::from_iter(client_ids.iter().map(|id| connect(&nodes[0], id)));
    assert_eq!(nodes[0].metric("relays_opened_total"), 0);
}
