//! Events and states of clients on a single broker.

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::fleet::{Device, EVENTS, expect_events, offer, receive_json};
use dunlin_testkit::{Daemon, Wait};
use serde_json::json;

const ENABLED: &str = "presence.enabled = true\ncluster.name = 'one'\n";

#[test]
fn there_are_no_events_by_default() {
    let broker = Daemon::with("");
    let mut watcher = broker.client("watcher");
    watcher.subscribe(EVENTS, Qos::AtLeastOnce);
    watcher.subscribe("$SYS/clients/#", Qos::AtLeastOnce);
    broker.client("pump").disconnect();
    watcher.ping();
}

#[test]
fn events_describe_each_connection_in_order() {
    let broker = Daemon::with(ENABLED);
    let mut watcher = broker.client("watcher");
    watcher.subscribe(EVENTS, Qos::AtLeastOnce);
    let pump = Device::new("hall/pump", "ada");
    let mut first = pump.connect(&broker);
    let (topic, connect) = receive_json(&mut watcher);
    assert_eq!(topic, "$SYS/brokers/one/clients/hall%2Fpump/connected");
    let fields = [
        "clientid",
        "username",
        "ipaddress",
        "proto_ver",
        "clean_start",
        "connected",
    ]
    .map(|it| &connect[it]);
    assert_eq!(
        json!(fields),
        json!(["hall/pump", "ada", "127.0.0.1", 5, true, true])
    );
    assert_eq!(offer(&mut first, &topic, b"{}"), ReasonCode::NotAuthorized);

    let second = pump.connect(&broker);
    let (topic, disconnect) = receive_json(&mut watcher);
    assert_eq!(topic, "$SYS/brokers/one/clients/hall%2Fpump/disconnected");
    assert_eq!(
        (&disconnect["reason"], &disconnect["connected_at"]),
        (&json!("takenover"), &connect["ts"])
    );
    assert_eq!(
        disconnect["seq"].as_u64(),
        connect["seq"].as_u64().map(|it| it + 1)
    );
    second.disconnect();
    expect_events(&mut watcher, &["connected", "normal"]);
    pump.connect(&broker).lose();
    expect_events(&mut watcher, &["connected", "tcp_closed"]);
}

#[test]
fn a_queue_gets_the_disconnects_of_a_crash() {
    let queue = "queues = [{ name = 'events', topics = ['$SYS/brokers/+/clients/pump/+'], key = 'client_id' }]\n";
    let mut broker = Daemon::with(&format!("{ENABLED}{queue}"));
    let _lost = ["pump", "valve"].map(|it| broker.client(it));
    broker.crash();
    broker.start_again();
    let _pump = broker.client("pump");
    let mut worker = broker.client("worker");
    worker.subscribe("$queue/events", Qos::AtLeastOnce);
    expect_events(&mut worker, &["connected", "node_down", "connected"]);
    worker.subscribe("$SYS/clients/valve/state", Qos::AtLeastOnce);
    Wait::seconds(10).every_ms(20).matching(
        || receive_json(&mut worker).1,
        |it| it["reason"] == "node_down",
    );
}

#[test]
fn only_the_states_of_offline_clients_expire() {
    let broker = Daemon::with(&format!(
        "{ENABLED}presence.lifetime = '1s'\nsys.interval = '0s'\n"
    ));
    let mut watcher = broker.client("watcher");
    broker.client("pump").disconnect();
    Wait::seconds(30).until("only one state is left", || {
        let (_, retained) = broker.http("GET", "/api/v1/retained?filter=$SYS/clients/%23", "");
        retained.contains("watcher") && !retained.contains("pump")
    });
    watcher.subscribe("$SYS/clients/+/state", Qos::AtLeastOnce);
    assert_eq!(receive_json(&mut watcher).0, "$SYS/clients/watcher/state");
    watcher.ping();
}

#[test]
fn states_are_bounded_and_displace_no_retained_messages() {
    let broker = Daemon::with(&format!("{ENABLED}limits.retained_messages = 2\n"));
    let mut watcher = broker.client("watcher");
    watcher.subscribe(EVENTS, Qos::AtLeastOnce);
    for client_id in ["a", "b", "c"] {
        broker.client(client_id).disconnect();
        expect_events(&mut watcher, &["connected", "normal"]);
    }
    broker.expect_metric("retained_refused_total", 2);
    watcher.publish_retained("value", b"1", Qos::AtLeastOnce);
    watcher.subscribe("value", Qos::AtLeastOnce);
    watcher.expect_message("value", b"1");
}

#[test]
fn a_tenant_gets_only_its_own_events() {
    let broker = Daemon::with(&format!(
        "{ENABLED}tenants = [{{ name = 'a' }}, {{ name = 'b' }}]\n"
    ));
    let mut watchers =
        ["app@a", "app@b", "app"].map(|user| Device::new("watcher", user).connect(&broker));
    watchers
        .iter_mut()
        .for_each(|it| it.subscribe(EVENTS, Qos::AtLeastOnce));
    let _pump = Device::new("pump", "ada@a").connect(&broker);
    let (topic, event) = receive_json(&mut watchers[0]);
    assert_eq!(
        json!([topic, event["username"], event["tenant"]]),
        json!(["$SYS/brokers/one/clients/pump/connected", "ada", "a"])
    );
    watchers.iter_mut().for_each(|it| it.ping());
}

#[test]
fn a_tenant_needs_no_filter_to_get_its_events_from_a_queue_or_stream() {
    let feed = "[{ name = 'events', topics = ['$tenant/+/brokers/+/clients/pump/connected'] }]";
    let broker = Daemon::with(&format!(
        "{ENABLED}tenants = [{{ name = 'a' }}, {{ name = 'ab' }}]\nqueues = {feed}\nstreams = {feed}\n"
    ));
    let _pumps = ["ada@ab", "ada@a"].map(|user| Device::new("pump", user).connect(&broker));
    for filter in ["$queue/events", "$stream/events@earliest"] {
        let mut consumer = Device::new("consumer", "app@a").connect(&broker);
        consumer.subscribe(filter, Qos::AtLeastOnce);
        let (topic, event) = receive_json(&mut consumer);
        assert_eq!(topic, "$SYS/brokers/one/clients/pump/connected");
        assert_eq!(event["tenant"], "a");
        consumer.ping();
    }
}
