//! Rates and recent values of topics: each node reports those of the whole cluster.

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, Wait};
use serde_json::{Value, json};

use crate::nodes::three_nodes_with;

fn get_when(node: &Daemon, path: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
    Wait::seconds(20).ok(|| {
        let (status, text) = node.http("GET", &format!("/api/v1/topics/{path}"), "");
        assert_eq!(status, 200, "{path}: {text}");
        let answer = serde_json::from_str(&text).expect("JSON");
        if is_ready(&answer) {
            return Ok(answer);
        }
        Err(format!("{path}: {answer}"))
    })
}

#[test]
fn topics_of_all_nodes_are_merged_and_counted_once() {
    let mut nodes = three_nodes_with("cluster.name = \"dunlin-{node}\"\n");
    let mut subscriber = nodes[0].client("subscriber");
    subscriber.subscribe("a/shared", Qos::AtMostOnce);
    let (mut one, mut two) = (nodes[1].client("one"), nodes[2].client("two"));
    one.publish_retained("a/kept", b"x", Qos::AtLeastOnce);
    one.publish("a/shared", b"1", Qos::AtLeastOnce);
    get_when(&nodes[0], "values?topic=a/shared", |answer| {
        answer["values"][0]["client_id"] == "one"
    });
    two.publish("a/shared", b"2", Qos::AtLeastOnce);
    let answer = get_when(&nodes[0], "values?topic=a/shared", |answer| {
        answer["values"][0]["node"] == "dunlin-2" && answer["values"][1]["node"] == "dunlin-1"
    });
    assert_eq!(answer["values"].as_array().map(Vec::len), Some(2));
    for node in &nodes {
        let root = get_when(node, "tree", |answer| answer["missing"] == json!([]));
        assert_eq!(root["topics"][0]["subtopics"], 2, "{root}");
        let found = get_when(node, "list?search=shared", |answer| {
            answer["topics"][0]["value"]["payload"] == "2"
        });
        assert_eq!(found["total"], 1, "{found}");
    }
    nodes[2].crash();
    for path in ["list", "values?topic=a/shared"] {
        get_when(&nodes[0], path, |answer| {
            answer["missing"] == json!(["dunlin-2"])
        });
    }
}
