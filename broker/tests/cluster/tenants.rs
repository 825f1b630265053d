//! Tenants and their quotas span the nodes of a cluster.

use dunlin_codec::{Packet, Publish, Qos, ReasonCode};
use dunlin_testkit::fleet::{Device, offer};
use dunlin_testkit::managed::{get, log_in, log_in_with, password_of, succeed, user};
use dunlin_testkit::{Daemon, Wait, id};

use crate::failover::expect_even_replicas;
use crate::nodes::{NO_FAILOVER, three_nodes_with};

#[test]
fn quotas_count_all_nodes_and_sessions_stay_separate_in_a_failover() {
    let tenants = "tenants = [{ name = 'a', max_connections = 2, max_stored_bytes = 5000 }, { name = 'b' }]\n";
    let mut nodes = three_nodes_with(tenants);
    let users = ["ada@a", "ada@b"];
    for user in users {
        let mut sink = Device::new("sink", user).persistent().connect(&nodes[0]);
        sink.subscribe("t", Qos::AtLeastOnce);
        sink.disconnect();
    }
    let mut publishers = users.map(|user| Device::new("p", user).connect(&nodes[1]));
    for (publisher, user) in publishers.iter_mut().zip(users) {
        assert_eq!(
            offer(publisher, "t", user.repeat(1000).as_bytes()),
            ReasonCode::Success
        );
    }
    let is_refused = |reason: &ReasonCode| *reason == ReasonCode::QuotaExceeded;
    Wait::seconds(30)
        .every_ms(20)
        .matching(|| offer(&mut publishers[0], "other", b""), is_refused);
    assert!(!is_refused(&offer(&mut publishers[1], "other", b"")));

    let second = Device::new("second", users[0]).connect(&nodes[1]);
    Wait::seconds(30).matching(
        || Device::new("third", users[0]).ask(&nodes[2]).1,
        is_refused,
    );
    assert_eq!(get(&nodes[2], "tenants")["tenants"][0]["connections"], 2);
    second.disconnect();

    nodes[0].crash();
    for user in users {
        let mut sink = Wait::seconds(60).some("a failover", || {
            let (client, reason) = Device::new("sink", user).persistent().ask(&nodes[2]);
            (reason == ReasonCode::Success).then_some(client)
        });
        sink.expect_message("t", user.repeat(1000).as_bytes());
        sink.ping();
    }
}

#[test]
fn a_store_that_is_missing_after_a_restart_frees_no_session_quota() {
    let tenants = "tenants = [{ name = 'a', max_sessions = 1 }, { name = 'b' }]\n";
    let names = "cluster.name = \"n{node}\"\n";
    let mut nodes = three_nodes_with(&format!("{names}{tenants}"));
    expect_even_replicas(&nodes);
    let ask = |node: &Daemon, client_id: &'static str, user: &'static str| {
        Wait::seconds(60).some("a decision", || {
            let (_, reason) = Device::new(client_id, user).persistent().ask(node);
            (reason != ReasonCode::ServerUnavailable).then_some(reason)
        })
    };
    assert_eq!(ask(&nodes[2], "first", "ada@a"), ReasonCode::Success);

    nodes.iter_mut().for_each(Daemon::crash);
    nodes[..2].iter_mut().for_each(Daemon::launch_again);
    nodes[..2].iter_mut().for_each(Daemon::expect_start);
    assert_eq!(ask(&nodes[0], "second", "ada@b"), ReasonCode::Success);
    assert_eq!(ask(&nodes[0], "second", "ada@a"), ReasonCode::QuotaExceeded);
}

#[test]
fn too_many_cleared_topics_are_counted_and_raise_an_alarm() {
    let nodes = three_nodes_with("tenants = [{ name = 'a', max_stored_bytes = 1024 }]\n");
    let mut client = Device::new("p", "ada@a").connect(&nodes[0]);
    let mut retain = |topic: &str, payload: &[u8]| {
        client.send(&Packet::Publish(Publish {
            topic,
            payload,
            qos: Qos::AtLeastOnce,
            packet_id: Some(id(1)),
            retain: true,
            ..Publish::default()
        }));
        client.receive().puback().1
    };
    assert!((0..100).any(|number| retain(&number.to_string(), b"") == ReasonCode::QuotaExceeded));
    assert_eq!(retain("new", b"x"), ReasonCode::QuotaExceeded);
    nodes[0].expect_metric("tenant_messages_refused_total{tenant=\"a\"}", 2);
    Wait::seconds(30).matching(
        || get(&nodes[0], "alarms").to_string(),
        |alarms| alarms.contains("with cleared retained topics"),
    );
}

#[test]
fn a_node_without_the_tenant_refuses_its_users() {
    let nodes = three_nodes_with("tenants = [{ name = 'of{node}', users = ['pump{node}'] }]\n");
    succeed(&nodes[0], "POST", "users", &user("pump0"));
    log_in(&nodes[0], "pump0");
    Wait::seconds(30).matching(
        || log_in_with(&nodes[1], "pump0", &password_of("pump0")).1,
        |reason| *reason == ReasonCode::NotAuthorized,
    );
}

#[test]
fn a_tenant_that_fills_the_queue_for_an_absent_node_stops_no_other() {
    let tenants = "tenants = [{ name = 'a', max_stored_bytes = '2 MiB' }, { name = 'b', max_stored_bytes = '16 MiB' }]\n";
    let mut nodes = three_nodes_with(&format!("limits.disk = '32 MiB'\n{NO_FAILOVER}{tenants}"));
    let users = ["ada@a", "ada@b"];
    for user in users {
        let mut sink = Device::new("sink", user).persistent().connect(&nodes[0]);
        sink.subscribe("t", Qos::AtLeastOnce);
        sink.disconnect();
    }
    let [mut greedy, mut modest] = users.map(|user| Device::new("p", user).connect(&nodes[1]));
    nodes[0].crash();
    let payload = vec![b'x'; 50_000];
    let is_refused = |_: &u32| offer(&mut greedy, "t", &payload) == ReasonCode::QuotaExceeded;
    let accepted = (0..600).find(is_refused);
    assert!(accepted > Some(200), "{accepted:?}");
    let explain = |tenant: &str| {
        get(
            &nodes[1],
            &format!("explain?client=$tenant/{tenant}/p&topic=t"),
        )
    };
    Wait::seconds(30).matching(|| explain("a"), |it| it["arrives"] == false);
    assert_eq!(explain("b")["arrives"], true);
    for _ in 0..100 {
        assert_eq!(offer(&mut modest, "t", &payload), ReasonCode::Success);
    }
    nodes[0].start_again();
    let mut sink = Wait::seconds(60).some("the node is back", || {
        let (client, reason) = Device::new("sink", users[1]).persistent().ask(&nodes[0]);
        (reason == ReasonCode::Success).then_some(client)
    });
    for _ in 0..100 {
        sink.expect_message("t", &payload);
    }
}
