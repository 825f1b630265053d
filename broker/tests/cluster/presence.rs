//! Events and states of clients while they change nodes, and while nodes fail.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::scope;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode, Version};
use dunlin_testkit::fleet::{Device, EVENTS, expect_events, receive_json};
use dunlin_testkit::{Client, Daemon, Wait, scaled};
use serde_json::Value;

use crate::nodes::{NO_FAILOVER, expect_voters, three_nodes_with};

const ENABLED: &str = "presence.enabled = true\n";
const THREADS: usize = 30;
const ROUNDS: usize = 4;

#[test]
fn events_alternate_while_clients_change_nodes_and_one_is_killed() {
    let mut nodes = three_nodes_with(ENABLED);
    let (clients, addresses) = (scaled(150), nodes.each_ref().map(|it| it.listener(0)));
    let mut watchers = [
        Device::new("watcher-1", "").connect(&nodes[1]),
        Device::new("watcher-2", "").persistent().connect(&nodes[2]),
    ];
    watchers
        .iter_mut()
        .for_each(|it| it.subscribe(EVENTS, Qos::AtLeastOnce));
    let connects = &AtomicUsize::new(0);
    scope(|scope| {
        let watching = watchers.map(|watcher| scope.spawn(|| collect_events(watcher)));
        let roam = |first| {
            scope.spawn(move || roam((first..clients).step_by(THREADS), addresses, connects))
        };
        let roaming = Vec::from_iter((0..THREADS).map(roam));
        Wait::seconds(120)
            .every_ms(1)
            .until("the second round", || {
                connects.load(Ordering::Relaxed) > clients * 3 / 2
            });
        nodes[0].crash();
        let connections: BTreeMap<_, _> = roaming
            .into_iter()
            .flat_map(|it| it.join().expect("clients"))
            .collect();
        let expected: BTreeMap<_, _> = connections
            .iter()
            .map(|(id, it)| (id.clone(), it.is_some()))
            .collect();
        nodes[1..]
            .iter()
            .for_each(|node| expect_states(node, &expected));

        let _last = nodes[1].client("last");
        for events in watching.map(|it| it.join().expect("events")) {
            for (client_id, is_online) in &expected {
                let events = &events[client_id];
                let alternate = events
                    .iter()
                    .enumerate()
                    .all(|(at, it)| it["connected"] == (at % 2 == 0));
                let are_ordered =
                    events.is_sorted_by(|one, next| one["seq"].as_u64() < next["seq"].as_u64());
                assert!(
                    alternate && are_ordered && (events.len() % 2 == 1) == *is_online,
                    "{}",
                    Value::from(&events[..])
                );
            }
            let all = Vec::from_iter(expected.keys().flat_map(|it| &events[it]));
            assert!(
                all.iter().filter(|it| it["connected"] == true).count()
                    >= connects.load(Ordering::Relaxed)
            );
            let crashed = all.iter().filter(|it| it["reason"] == "node_down").count();
            assert!(crashed > 0);
            println!(
                "{clients} clients, {} events, {crashed} after the crash: all alternate, all states right",
                all.len()
            );
        }
    });
}

#[test]
fn events_wait_in_order_for_a_subscriber_whose_node_is_down() {
    let mut nodes = three_nodes_with(&format!("{NO_FAILOVER}{ENABLED}"));
    let watcher = Device::new("watcher", "").persistent();
    watcher
        .connect(&nodes[0])
        .subscribe("$SYS/brokers/+/clients/pump/+", Qos::AtLeastOnce);
    nodes[0].crash();
    for node in [1, 2, 1, 2] {
        Device::new("pump", "").connect(&nodes[node]).disconnect();
    }
    nodes[0].start_again();
    expect_events(
        &mut watcher.connect(&nodes[0]),
        &["connected", "normal"].repeat(4),
    );
}

#[test]
fn clients_are_offline_after_all_nodes_have_crashed() {
    let mut nodes = three_nodes_with(ENABLED);
    let _lost = [
        Device::new("clean", ""),
        Device::new("stored", "").persistent(),
    ]
    .map(|it| it.connect(&nodes[1]));
    nodes.iter_mut().for_each(Daemon::crash);
    nodes.iter_mut().for_each(Daemon::begin_again);
    nodes.iter_mut().for_each(Daemon::expect_start);
    expect_voters(&nodes[0], 3);
    expect_states(
        &nodes[0],
        &[("clean".into(), false), ("stored".into(), false)].into(),
    );
}

#[test]
fn a_client_stays_online_when_its_session_moves() {
    let mut nodes = three_nodes_with(&format!("cluster.move_after = '1s'\n{ENABLED}"));
    let mut watcher = Device::new("watcher", "").connect(&nodes[2]);
    watcher.subscribe(EVENTS, Qos::AtLeastOnce);
    let pump = Device::new("pump", "").persistent();
    let mut client = pump.connect(&nodes[0]);
    expect_events(&mut watcher, &["connected"]);
    for node in [1, 0, 1, 0, 1].map(|at| &nodes[at]) {
        client.disconnect();
        expect_events(&mut watcher, &["normal"]);
        client = pump.connect(node);
        expect_events(&mut watcher, &["connected"]);
        // After this time, the store of a removed node would disconnect the client.
        Wait::seconds(10).until("the session has moved", || {
            node.metric("cluster_relays") == 0
        });
        client.ping();
    }
    watcher.ping();
    nodes[1].crash();
    expect_events(&mut watcher, &["node_down"]);
}

/// Connects clients to one node after the other. Returns their connections, or `None` for those that end up offline.
fn roam(
    numbers: impl Iterator<Item = usize> + Clone,
    nodes: [SocketAddr; 3],
    connects: &AtomicUsize,
) -> BTreeMap<String, Option<Client>> {
    let mut connections = BTreeMap::<_, Option<Client>>::new();
    for (round, number) in (0..ROUNDS).flat_map(|round| numbers.clone().map(move |it| (round, it)))
    {
        let client_id = format!("device-{number}");
        let device = Device {
            is_persistent: number % 4 == 0,
            ..Device::new(&client_id, "")
        };
        let connection = connections.entry(client_id.clone()).or_default();
        if number % 21 == 0 && number < THREADS && round > 0 {
            // These clients vanish with the first node, so their sockets stay open.
            std::mem::forget(connection.take());
            continue;
        }
        // The other connections are taken over.
        connection.take_if(|_| number % 5 < 2);
        let is_last = round == ROUNDS - 1;
        let mut targets = nodes[usize::from(is_last)..]
            .iter()
            .cycle()
            .skip(number + round);

        *connection = Some(Wait::seconds(90).every_ms(20).some(
            "a node accepts the client",
            || {
                let mut client =
                    Client::over(TcpStream::connect(targets.next()?).ok()?, Version::Mqtt5);
                client.set_timeout(Duration::from_secs(60));
                device.send_connect(&mut client);
                (client.read_until_gone()?.connack().reason == ReasonCode::Success)
                    .then_some(client)
            },
        ));
        connects.fetch_add(1, Ordering::Relaxed);
        connection.take_if(|_| is_last && number % 11 < 4);
    }
    connections
}

/// Returns the events of each client, until the client `last` connects.
fn collect_events(mut watcher: Client) -> BTreeMap<String, Vec<Value>> {
    let mut events = BTreeMap::<String, Vec<Value>>::new();
    while !events.contains_key("last") {
        let (_, event) = receive_json(&mut watcher);
        events
            .entry(event["clientid"].as_str().expect("an ID").into())
            .or_default()
            .push(event);
    }
    events
}

/// Waits until the states on a node say whether each client is online.
fn expect_states(node: &Daemon, expected: &BTreeMap<String, bool>) {
    let mut reader = Device::new("reader", "").connect(node);
    reader.subscribe("$SYS/clients/+/state", Qos::AtLeastOnce);
    let mut states = BTreeMap::new();
    while states != *expected {
        let (_, state) = receive_json(&mut reader);
        let client_id = state["clientid"].as_str().expect("an ID");
        if expected.contains_key(client_id) {
            states.insert(client_id.to_owned(), state["connected"] == true);
        }
    }
}
