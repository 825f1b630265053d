//! The API path `retained`, which lists, returns and deletes retained messages.

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;
use serde_json::{Value, json};

#[test]
fn retained_messages_are_listed_returned_and_deleted() {
    let daemon = Daemon::with("sys.interval = \"0s\"\n");
    let mut client = daemon.client("one");
    for (topic, payload) in [
        ("a/1", &b"x"[..]),
        ("a/2", b"\xff"),
        ("a", b"y"),
        ("b", b"z"),
    ] {
        client.publish_retained(topic, payload, Qos::AtLeastOnce);
    }
    let get = |path: &str| {
        let (status, text) = daemon.http("GET", &format!("/api/v1/retained{path}"), "");
        assert_eq!(status, 200, "{path}: {text}");
        super::json(&text)
    };
    let topics = |page: &Value| -> Vec<String> {
        let messages = page["retained"].as_array().expect("a list").iter();
        messages
            .map(|message| message["topic"].as_str().unwrap_or_default().into())
            .collect()
    };
    let page = get("?filter=a/%23&limit=2");
    assert_eq!(topics(&page), ["a", "a/1"]);
    assert_eq!(page["next"], "a/1");
    let last = get("?filter=a/%23&limit=2&after=a/1");
    assert_eq!(
        (topics(&last), &last["next"]),
        (vec!["a/2".to_owned()], &Value::Null)
    );
    assert_eq!(topics(&get("")).len(), 4);
    let one = get("/a/1");
    assert_eq!(
        (&one["payload"], &one["bytes"], &one["qos"]),
        (&json!("x"), &json!(1), &json!(1))
    );
    assert_eq!(get("/a%2F2")["payload_base64"], "/w==");
    let status = |method: &str, path: &str| {
        daemon
            .http(method, &format!("/api/v1/retained{path}"), "")
            .0
    };
    assert_eq!(status("DELETE", "/a/1"), 204);
    assert_eq!(
        (status("GET", "/a/1"), status("DELETE", "/a/1")),
        (404, 404)
    );
    assert_eq!(status("GET", "/a/%23"), 400);
    assert_eq!(status("GET", "?filter=a/%23b"), 400);
    assert_eq!(topics(&get("")), ["a", "a/2", "b"]);
}
