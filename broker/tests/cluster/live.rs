//! Live events: each node reports the events of the whole cluster.

use dunlin_codec::Qos;
use dunlin_testkit::fleet::Device;
use dunlin_testkit::{Daemon, Events, Wait};
use serde_json::{Value, json};

use crate::nodes::three_nodes_with;

const NAMES: &str = "cluster.name = \"dunlin-{node}\"\n";

fn get(node: &Daemon, path: &str) -> Value {
    let (status, text) = node.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{path}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn every_node_reports_the_state_and_traces_of_all_nodes() {
    let nodes = three_nodes_with(NAMES);
    let mut trace = Events::open(&nodes[0], "trace?topic=a");
    let mut events = Events::open(&nodes[0], "events");
    let mut subscriber = nodes[2].client("subscriber");
    subscriber.subscribe("a", Qos::AtLeastOnce);
    let mut publisher = nodes[1].client("publisher");
    let explained = get(&nodes[0], "explain?client=publisher&topic=a");
    assert_eq!(explained["arrives"], true, "{explained}");
    assert_eq!(
        explained["steps"][2]["text"],
        "Matching subscribers: subscriber on dunlin-2."
    );
    // Publish until the trace contains packets of both clients, because their nodes start to trace shortly after the
    // request.
    let mut seen = Vec::new();
    while seen.len() < 2 {
        publisher.publish("a", b"x", Qos::AtLeastOnce);
        subscriber.expect_message("a", b"x");
        let packet = trace.next("packet");
        let what = (packet["client_id"].clone(), packet["direction"].clone());
        if !seen.contains(&what) {
            seen.push(what);
        }
    }
    assert!(
        seen.contains(&(json!("publisher"), json!("in"))),
        "{seen:?}"
    );
    assert!(
        seen.contains(&(json!("subscriber"), json!("out"))),
        "{seen:?}"
    );
    // The sum shows that the stream has reached both other nodes. It would miss an earlier drop.
    crate::failover::WAIT.matching(|| events.next("figures"), |it| it["clients"] == 2);
    publisher.publish("$SYS/mine", b"x", Qos::AtLeastOnce);
    assert_eq!(events.next("drop")["client_id"], "publisher");
    let overview = get(&nodes[0], "overview");
    assert_eq!(overview["sessions"], 2);
    assert_eq!(overview["nodes"].as_array().map(Vec::len), Some(3));
    assert_eq!(get(&nodes[2], "drops")["drops"][0]["topic"], "$SYS/mine");
    let refused = get(&nodes[2], "drops?client=publisher&reason=reserved");
    assert_eq!(refused["drops"][0]["node"], "dunlin-1");
    assert_eq!(get(&nodes[2], "drops?node=dunlin-0")["total"], 0);
    let ban = r#"{"kind": "client", "value": "publisher"}"#;
    assert_eq!(nodes[0].http("POST", "/api/v1/bans", ban).0, 200);
    publisher.expect_end(dunlin_codec::ReasonCode::AdministrativeAction);
}

#[test]
fn streams_from_other_nodes_end_when_their_token_is_revoked() {
    let nodes = three_nodes_with(NAMES);
    let paths = ["trace?topic=a", "trace?topic=a&node=dunlin-1"];
    let streams = paths.map(|path| Events::open(&nodes[0], path));
    // A configured token replaces the one that the node has created.
    let settings = std::fs::read_to_string(nodes[0].file("dunlin.toml")).expect("a file");
    nodes[0].configure(&format!("admin.token = \"0123456789abcdef\"\n{settings}"));
    streams.into_iter().for_each(Events::expect_end);
}

#[test]
fn an_explanation_knows_who_misses_a_message_on_another_node() {
    let nodes = three_nodes_with(NAMES);
    let _publisher = nodes[0].client("publisher");
    let mut wall = Device::new("wall", "ada").persistent().connect(&nodes[1]);
    wall.subscribe("a", Qos::AtMostOnce);
    wall.subscribe("$share/g/b", Qos::AtMostOnce);
    let expect = |arrives: bool| {
        for topic in ["a", "b"] {
            let path = format!("explain?client=publisher&topic={topic}");
            Wait::seconds(30).matching(|| get(&nodes[0], &path), |it| it["arrives"] == arrives);
        }
    };
    expect(true);
    wall.disconnect();
    expect(false);
}
