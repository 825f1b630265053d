//! API requests to one node that return data of the whole cluster.

use dunlin_codec::{Connect, Property, Qos, ReasonCode, Version};
use dunlin_testkit::managed::{delete, request};
use dunlin_testkit::{Daemon, Events, Wait, properties};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::failover::{create_session, expect_even_replicas, resume};
use crate::nodes::{NO_FAILOVER, cluster_command, three_nodes_with};

const NAMES: &str = "cluster.name = \"dunlin-{node}\"\n";

fn get(node: &Daemon, path: &str) -> Value {
    let (status, text) = node.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{path}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

fn list<'v>(value: &'v Value, name: &str, field: &str) -> Vec<&'v str> {
    let entries = value[name].as_array().expect("a list").iter();
    entries
        .map(|entry| entry[field].as_str().unwrap_or_default())
        .collect()
}

#[test]
fn clients_are_sorted_by_rate_across_nodes() {
    let nodes = three_nodes_with(NAMES);
    let mut clients = [(0, "b", 1), (1, "c", 40), (2, "a", 10), (1, "d", 0)]
        .map(|(at, id, messages)| (nodes[at].client(id), messages));
    Wait::seconds(60).every_ms(100).ok(|| {
        for (client, messages) in &mut clients {
            (0..*messages).for_each(|_| client.publish("t", b"x", Qos::AtLeastOnce));
        }
        let first = get(&nodes[0], "clients?sort=received_per_second&limit=3");
        let after = first["next"].as_str().unwrap_or_default();
        let rest = get(
            &nodes[2],
            &format!("clients?sort=received_per_second&after={after}"),
        );
        let overview = get(&nodes[2], "overview");
        let found = [
            list(&first, "clients", "client_id"),
            list(&rest, "clients", "client_id"),
            list(&overview, "busiest_clients", "client_id"),
        ];
        // Rates change between the requests, so a client may appear on both pages.
        if found == [vec!["c", "a", "b"], vec!["d"], vec!["c", "a", "b"]] {
            assert_eq!(
                (&first["total"], &first["missing"]),
                (&json!(4), &json!([]))
            );
            return Ok(());
        }
        Err(format!("{found:?}"))
    });
}

#[test]
fn a_filter_finds_and_disconnects_the_clients_of_all_stores() {
    let settings = "presence.properties = [\"fw\"]\ncluster.move_after = \"2s\"\n";
    let mut nodes = three_nodes_with(&format!("{NAMES}{settings}"));
    let connect = |node: &Daemon, client_id: &str, firmware: &str| {
        let list = properties(&[
            Property::SessionExpiryInterval(3600),
            Property::UserProperty("fw", firmware),
        ]);
        let mut client = node.client_with(&Connect {
            version: Version::Mqtt5,
            client_id,
            properties: list.as_properties(),
            ..Connect::default()
        });
        client.subscribe("t", Qos::AtLeastOnce);
        client
    };
    // The client returns with another firmware through another node, which relays it until its session has moved.
    connect(&nodes[0], "moved", "0").disconnect();
    let mut moved = connect(&nodes[1], "moved", "1");
    let mut good = connect(&nodes[0], "good", "2");
    connect(&nodes[2], "stranded", "1").disconnect();
    let matching = |node: &Daemon, expected: [&str; 2]| {
        Wait::seconds(60).until("the clients with the firmware", || {
            // The filter is refused until all nodes are known to support it.
            let (status, page) = request(node, "GET", "clients?property=fw=1", &Value::Null);
            status == 200
                && page["missing"] == json!([])
                && list(&page, "clients", "client_id") == expected
        });
    };
    matching(&nodes[0], ["moved", "stranded"]);
    Wait::seconds(60).until("the move", || {
        get(&nodes[1], "clients?node=dunlin-1")["connected"] == 1
    });
    expect_even_replicas(&nodes);
    nodes[2].crash();
    matching(&nodes[0], ["moved", "stranded"]);

    let path = "clients?property=fw=1&session=true";
    let (status, preview) = request(&nodes[0], "DELETE", path, &Value::Null);
    assert_eq!(status, 428);
    assert_eq!([&preview["matched"], &preview["connected"]], [2, 1]);
    assert_eq!(
        delete(&nodes[0], &format!("{path}&confirm=true")),
        json!({ "matched": 2, "disconnected": 1, "deleted": 2, "failed": 0, "missing": [] })
    );
    moved.expect_end(ReasonCode::AdministrativeAction);
    good.ping();
    let left = get(&nodes[1], "clients");
    assert_eq!(list(&left, "clients", "client_id"), ["good"]);
}

#[test]
fn every_node_lists_and_disconnects_the_clients_of_all_nodes() {
    let mut nodes = three_nodes_with(&format!("{NAMES}{NO_FAILOVER}"));
    let mut clients = [0, 1, 2].map(|at| {
        let mut client = nodes[at].client(&format!("client {at}"));
        client.subscribe(&format!("to/{at}"), Qos::AtLeastOnce);
        client
    });
    let all = get(&nodes[1], "clients");
    assert_eq!(
        list(&all, "clients", "client_id"),
        ["client 0", "client 1", "client 2"]
    );
    assert_eq!(
        list(&all, "clients", "node"),
        ["dunlin-0", "dunlin-1", "dunlin-2"]
    );
    assert_eq!((&all["total"], &all["missing"]), (&json!(3), &json!([])));
    let first = get(&nodes[2], "clients?limit=2");
    assert_eq!(first["next"], "client 1");
    let last = get(&nodes[0], "clients?limit=2&after=client+1");
    assert_eq!(list(&last, "clients", "client_id"), ["client 2"]);
    assert_eq!(last["next"], Value::Null);
    let one = get(&nodes[1], "clients?node=dunlin-2");
    assert_eq!(list(&one, "clients", "client_id"), ["client 2"]);
    let subscriptions = get(&nodes[0], "subscriptions");
    assert_eq!(
        list(&subscriptions, "subscriptions", "filter"),
        ["to/0", "to/1", "to/2"]
    );
    let one = get(&nodes[0], "clients/client%202");
    assert_eq!(one["subscriptions"], json!(["to/2"]));
    assert_eq!(one["subscription_details"][0]["filter"], "to/2");
    let connected = get(&nodes[0], "clients?state=connected&after=&_=1");
    assert_eq!(
        (&connected["total"], &connected["missing"]),
        (&json!(3), &json!([]))
    );
    assert_eq!(connected["clients"][2]["connected"], true);
    assert_eq!(
        nodes[0].http("DELETE", "/api/v1/clients/client%202", "").0,
        204
    );
    clients[2].expect_end(ReasonCode::AdministrativeAction);
    assert_eq!(nodes[0].http("GET", "/api/v1/clients/nobody", "").0, 404);
    assert_eq!(
        nodes[0].http("GET", "/api/v1/clients?node=nobody", "").0,
        404
    );
    assert_eq!(get(&nodes[0], "config?node=dunlin-1")["node"], "dunlin-1");
    assert_eq!(
        list(&get(&nodes[0], "listeners"), "listeners", "node").len(),
        3
    );
    let (status, text) = nodes[0].http("POST", "/api/v1/reload", "");
    assert_eq!(
        (status, text.matches("dunlin-").count()),
        (200, 3),
        "{text}"
    );

    nodes[2].signal(Signal::KILL);
    nodes[2].wait();
    let left = get(&nodes[0], "clients");
    assert_eq!(left["missing"], json!(["dunlin-2"]));
    let seen = get(&nodes[0], "nodes");
    assert_eq!(
        list(&seen, "nodes", "name"),
        ["dunlin-0", "dunlin-1", "dunlin-2"]
    );
    assert_eq!(list(&seen, "nodes", "state"), ["ready", "ready", "away"]);
    assert_eq!(seen["missing"], json!(["dunlin-2"]));
    assert_eq!(seen["nodes"][0]["this"], true);
    assert_eq!(seen["nodes"][1]["clients"], 1);
}

#[test]
fn single_objects_and_traces_name_a_node_that_is_down() {
    let mut nodes = three_nodes_with(&format!("{NAMES}{NO_FAILOVER}"));
    let settings = json!({ "topics": ["t"] });
    for path in ["queues/q", "streams/s"] {
        assert_eq!(request(&nodes[0], "PUT", path, &settings).0, 200);
    }
    create_session(&nodes[0], "offline");
    let _online = nodes[0].client("online");
    let paths = ["queues/q", "streams/s", "client?id=offline"];
    for path in paths {
        assert_eq!(get(&nodes[0], path)["missing"], Value::Null, "{path}");
    }
    let mut trace = Events::open(&nodes[0], "trace?topic=t");

    nodes[2].crash();
    let down = json!(["dunlin-2"]);
    for path in paths {
        Wait::seconds(30).until(path, || get(&nodes[0], path)["missing"] == down);
    }
    assert_eq!(get(&nodes[0], "client?id=online")["missing"], Value::Null);
    assert_eq!(nodes[0].http("GET", "/api/v1/client?id=nobody", "").0, 502);
    assert_eq!(trace.next("missing")["missing"], down);
    nodes[2].start_again();
    assert_eq!(trace.next("missing")["missing"], json!([]));
}

#[test]
fn a_failed_node_is_only_missing_where_its_failover_instance_cannot_answer() {
    let mut nodes = three_nodes_with(NAMES);
    create_session(&nodes[2], "patient");
    expect_even_replicas(&nodes);
    nodes[2].crash();
    resume(&nodes[0], "patient").disconnect();
    for path in [
        "clients",
        "presence",
        "subscriptions",
        "queues",
        "streams",
        "tenants",
        "explain?client=nobody&topic=a",
    ] {
        Wait::seconds(30).until(path, || get(&nodes[0], path)["missing"] == json!([]));
    }
    let clients = get(&nodes[0], "clients");
    assert_eq!(list(&clients, "clients", "client_id"), ["patient"]);
    let (status, text) = nodes[0].http("GET", "/api/v1/clients/nobody", "");
    assert!(status == 404 && !text.contains("missing"), "{text}");
    for path in ["nodes", "bridges", "listeners", "drops"] {
        assert_eq!(
            get(&nodes[0], path)["missing"],
            json!(["dunlin-2"]),
            "{path}"
        );
    }
}

#[test]
fn a_drained_node_redirects_clients_until_it_resumes() {
    let nodes = three_nodes_with(NAMES);
    let mut client = nodes[1].client("one");
    assert_eq!(
        nodes[0].http("POST", "/api/v1/nodes/dunlin-1/drain", "").0,
        200
    );
    client.expect_end(ReasonCode::UseAnotherServer);
    assert_eq!(nodes[1].http("GET", "/readyz", "").0, 503);
    assert_eq!(
        list(&get(&nodes[2], "nodes"), "nodes", "state"),
        ["ready", "draining", "ready"]
    );
    nodes[0].client("one").ping();
    assert_eq!(
        nodes[2].http("POST", "/api/v1/nodes/dunlin-1/resume", "").0,
        200
    );
    nodes[1].client("one").ping();
}

#[test]
fn nodes_with_too_many_clients_redirect_some() {
    let nodes = three_nodes_with(NAMES);
    let clients = [(); 6].map(|()| nodes[0].client(""));
    let said = cluster_command(&nodes[1], &["rebalance"]);
    assert_eq!(said, "dunlin-0 redirects 4 clients to other nodes\n");
    let left = || get(&nodes[0], "nodes?node=dunlin-0")["nodes"][0]["clients"].clone();
    Wait::seconds(10)
        .every_ms(50)
        .matching(left, |count| *count == 2);
    drop(clients);
}

#[test]
fn a_restarted_node_gets_changes_of_the_ban_list() {
    let mut nodes = three_nodes_with(NAMES);
    let pump = Connect {
        version: Version::Mqtt5,
        client_id: "pump",
        clean_start: true,
        ..Connect::default()
    };
    let ask = |node: &Daemon, method, path, body| {
        let (status, text) = node.http(method, path, body);
        assert_eq!(status, 200, "{text}");
        serde_json::from_str::<Value>(&text).expect("JSON")["missing"].clone()
    };
    nodes[2].crash();
    let ban = r#"{"kind": "client", "value": "pump"}"#;
    let missing = ask(&nodes[0], "POST", "/api/v1/bans", ban);
    assert_eq!(missing, json!(["dunlin-2"]));
    assert_eq!(nodes[1].ask(&pump).1, ReasonCode::Banned);
    nodes[2].start_again();
    let line = "banned kind=\"client\" value=\"pump\"";
    if !nodes[2].has_logged(line) {
        nodes[2].expect_log(line);
    }
    assert_eq!(nodes[2].ask(&pump).1, ReasonCode::Banned);

    nodes[2].crash();
    let missing = ask(&nodes[1], "DELETE", "/api/v1/bans/client/pump", "");
    assert_eq!(missing, json!(["dunlin-2"]));
    nodes[2].start_again();
    let wait = Wait::seconds(60).every_ms(50);
    wait.until("the ban ends", || {
        nodes[2].ask(&pump).1 != ReasonCode::Banned
    });
    assert_eq!(get(&nodes[0], "bans")["bans"], json!([]));

    let pattern = r#"{"kind": "client", "value": "cp-*", "pattern": true}"#;
    ask(&nodes[1], "POST", "/api/v1/bans?confirm=true", pattern);
    nodes[2].crash();
    let lift = |name: &str| nodes[1].http("DELETE", &format!("/api/v1/bans/client/{name}"), "");
    assert_eq!(lift("pump").0, 502);
    assert!(lift("cp-*").1.contains("pattern=true"));
}
