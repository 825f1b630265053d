//! Alarms in the API, on the command line and on `$SYS`, and the history of statistics.

use std::time::Duration;

use dunlin_codec::{Connect, Property, Qos, Version};
use dunlin_testkit::{Client, Daemon, properties};
use serde_json::{Value, json};

use super::commands::dunlin;

const TIMEOUT: Duration = Duration::from_secs(60);

fn get(daemon: &Daemon, path: &str) -> Value {
    let (status, text) = daemon.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{text}");
    serde_json::from_str(&text).expect("JSON")
}

fn next_message(client: &mut Client, topic: &str) -> Value {
    let frame = client.receive();
    let publish = frame.publish();
    assert_eq!(publish.topic, format!("$SYS/broker/alarms/{topic}"));
    serde_json::from_slice(publish.payload).expect("JSON")
}

/// Creates the session of an offline client, and fills its queue of ten messages.
fn fill_queue(daemon: &Daemon) {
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
    (0..10).for_each(|_| publisher.publish("a", b"x", Qos::AtLeastOnce));
}

#[test]
fn an_alarm_is_raised_published_and_cleared() {
    let daemon = Daemon::with("limits.queued_messages = 10\n");
    let mut monitor = daemon.client("monitor");
    monitor.set_timeout(TIMEOUT);
    monitor.subscribe("$SYS/broker/alarms/#", Qos::AtMostOnce);
    assert_eq!(next_message(&mut monitor, "active"), json!([]));
    assert_eq!(dunlin(&daemon, &["alarms"]), (true, "No alarms.\n".into()));

    fill_queue(&daemon);
    let raised = next_message(&mut monitor, "activate");
    assert_eq!(raised["kind"], "queue_nearly_full");
    assert_eq!(
        raised["title"],
        "The queue of a client is full or nearly full"
    );
    assert!(!raised.to_string().contains("historian"), "{raised}");
    assert!(raised["cleared_at"].is_null() && raised.get("text").is_none());
    assert_eq!(next_message(&mut monitor, "active"), json!([raised]));
    let (_, output) = dunlin(&daemon, &["alarms", "--active"]);
    assert!(output.contains("Queue of historian is full"), "{output}");
    assert_eq!(get(&daemon, "alarms?state=cleared")["total"], 0);

    let deleted = daemon.http("DELETE", "/api/v1/clients/historian?session=true", "");
    assert_eq!(deleted.0, 204);
    let cleared = next_message(&mut monitor, "deactivate");
    assert_eq!(cleared["raised_at"], raised["raised_at"]);
    assert!(cleared["cleared_at"].as_u64() > raised["raised_at"].as_u64());
    assert_eq!(next_message(&mut monitor, "active"), json!([]));
    let alarms = get(&daemon, "alarms");
    assert_eq!(alarms["total"], 1);
    assert_eq!(alarms["alarms"][0]["cleared_at"], cleared["cleared_at"]);
    assert_eq!(alarms["alarms"][0]["page"], json!(["clients", "historian"]));

    // The monitor has been connected for several seconds.
    for (range, seconds) in [("5m", 300), ("1h", 3_600), ("6h", 21_600), ("24h", 86_400)] {
        let history = get(&daemon, &format!("history?range={range}"));
        let clients = history["clients"].as_array().expect("a list");
        let step = history["step_seconds"].as_u64().expect("a number");
        assert_eq!(clients.len() as u64 * step, seconds);
        assert!(clients[0].is_null(), "{history}");
        assert!(clients[clients.len() - 1].as_f64() > Some(0.0), "{history}");
    }
    let (is_success, output) = dunlin(&daemon, &["history", "--range", "1h"]);
    assert!(is_success && output.lines().count() > 1, "{output}");
    assert_eq!(daemon.http("GET", "/api/v1/history?range=2d", "").0, 400);
}
