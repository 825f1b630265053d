//! The API paths `overview`, which reports problems, and `drops`, which lists dropped messages.

use dunlin_codec::{Connect, Property, Qos, Version};
use dunlin_testkit::{Daemon, properties};
use serde_json::{Value, json};

fn get(daemon: &Daemon, path: &str) -> Value {
    let (status, text) = daemon.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{text}");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn a_nearly_full_queue_is_reported() {
    let daemon = Daemon::with("limits.queued_messages = 10\nlimits.when_full = \"drop_new\"\n");
    assert_eq!(get(&daemon, "overview")["attention"], json!([]));
    let properties = properties(&[Property::SessionExpiryInterval(300)]);
    let mut client = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "historian",
        properties: properties.as_properties(),
        ..Connect::default()
    });
    client.subscribe("a", Qos::AtLeastOnce);
    client.lose();
    let mut publisher = daemon.client("pump");
    (0..9).for_each(|_| publisher.publish("a", b"x", Qos::AtLeastOnce));
    let overview = get(&daemon, "overview");
    let problem = &overview["attention"][0];
    assert_eq!(problem["title"], "Queue of historian is nearly full");
    assert_eq!(problem["page"], json!(["clients", "historian"]));
    let text = problem["text"].as_str().expect("a text");
    assert!(
        text.starts_with("9 messages are queued")
            && text.contains("The client is offline")
            && text.contains("`dunlin purge historian`"),
        "{text}"
    );
    assert_eq!(
        (&overview["queued_messages"], &overview["dropped_today"]),
        (&json!(9), &json!(0))
    );
    // The queue has room for one more message, so two of these three are dropped.
    (0..3).for_each(|_| publisher.publish("a", b"x", Qos::AtLeastOnce));
    let overview = get(&daemon, "overview");
    assert_eq!(overview["dropped_today"], 2);
    assert_eq!(
        overview["attention"][0]["title"],
        "Queue of historian is full"
    );
    assert_eq!(overview["attention"][0]["kind"], "queue_nearly_full");
    let drops = get(&daemon, "drops");
    let drop = &drops["drops"][0];
    assert_eq!(drop["reason"], "Message dropped");
    assert_eq!(
        (&drop["client_id"], &drop["count"]),
        (&json!("historian"), &json!(2))
    );
    let text = drop["text"].as_str().expect("a text");
    assert!(text.contains("limits.queued_messages"), "{text}");
}

#[test]
fn drops_are_listed_newest_first() {
    let daemon = Daemon::with("");
    let mut client = daemon.client("one");
    for topic in ["$SYS/a", "$SYS/b", "$SYS/b"] {
        client.publish(topic, b"x", Qos::AtLeastOnce);
    }
    let drops = get(&daemon, "drops?limit=1");
    assert_eq!(drops["drops"].as_array().map(Vec::len), Some(1));
    assert_eq!(
        (&drops["drops"][0]["topic"], &drops["drops"][0]["count"]),
        (&json!("$SYS/b"), &json!(2))
    );
}

#[test]
fn a_queue_that_is_full_by_bytes_is_reported_everywhere() {
    let daemon =
        Daemon::with("limits.queued_bytes = \"64 KiB\"\nlimits.when_full = \"drop_new\"\n");
    let properties = properties(&[Property::SessionExpiryInterval(300)]);
    let mut client = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "historian",
        properties: properties.as_properties(),
        ..Connect::default()
    });
    client.subscribe("a", Qos::AtLeastOnce);
    client.disconnect();
    daemon.expect_metric("clients_connected", 0);
    let mut publisher = daemon.client("pump");
    (0..40).for_each(|_| publisher.publish("a", &[0; 2000], Qos::AtLeastOnce));

    let details = get(&daemon, "clients/historian");
    let number = |key: &str| details[key].as_u64().expect(key);
    assert!(
        number("queued_bytes") < number("queue_limit_bytes"),
        "{details}"
    );
    assert_eq!(number("queued_messages") + number("queue_dropped"), 40);
    assert!(
        details["queue_full"] == true && number("queue_dropped_at") > 0,
        "{details}"
    );

    let problem = &get(&daemon, "overview")["attention"][0];
    assert_eq!(problem["title"], "Queue of historian is full");
    let text = problem["text"].as_str().expect("a text");
    assert!(
        text.contains("% of limits.queued_bytes") && text.contains("Dropped so far"),
        "{text}"
    );

    for query in ["client=pump", "client=historian&action=receive"] {
        let explained = get(&daemon, &format!("explain?topic=a&{query}"));
        assert_eq!(explained["stops_at"], 3, "{explained}");
        let text = explained["steps"][3]["text"].as_str().expect("a text");
        assert!(text.contains("queue is full"), "{text}");
    }
    let recipients = get(&daemon, "recipients?topic=a");
    assert_eq!(recipients["clients"][0]["queue_dropping"], true);
}
