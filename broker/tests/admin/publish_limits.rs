//! Messages that the broker refuses from operators as it does from clients.

use dunlin_codec::{
    Connect, Packet, Properties, Publish, Qos, ReasonCode, SubscriptionOptions, Version, Will,
};
use dunlin_testkit::{Daemon, Events, id};
use serde_json::json;

const CONTROL: &str = "$CONTROL/dynamic-security/v1";

fn publish(daemon: &Daemon, topic: &str, bytes: usize, qos: u8) -> (u16, String) {
    let body = json!({ "topic": topic, "payload": "x".repeat(bytes), "qos": qos });
    daemon.http("POST", "/api/v1/publish", &body.to_string())
}

#[test]
fn the_api_follows_the_limits_for_messages() {
    let daemon = Daemon::with(
        "limits = { topic_length = 40, topic_levels = 3, payload_size = 90, packet_size = 100 }\n",
    );
    let longest = "t".repeat(40);
    assert_eq!(publish(&daemon, "t", 90, 1).0, 200);
    assert_eq!(publish(&daemon, &longest, 56, 0).0, 200);
    for (topic, bytes, part) in [
        (&*"t".repeat(41), 0, "limits.topic_length"),
        ("a/b/c/d", 0, "limits.topic_levels"),
        ("t", 91, "limits.payload_size"),
        (&longest, 57, "limits.packet_size"),
        (CONTROL, 0, "`dunlin users`"),
    ] {
        let (status, text) = publish(&daemon, topic, bytes, 0);
        assert!(status == 400 && text.contains(part), "{part}: {text}");
    }
}

#[test]
fn the_api_leaves_the_disk_reserve_alone() {
    let daemon = Daemon::with("limits.disk_reserve = \"1000000 GiB\"\n");
    daemon.expect_metric("short_of_storage", 1);
    let (_, text) = publish(&daemon, "t", 1, 1);
    assert!(text.contains("limits.disk_reserve"), "{text}");
    assert!(!publish(&daemon, "t", 1, 0).1.contains("disk_reserve"));
}

#[test]
fn commands_for_mosquitto_are_refused_and_never_shown() {
    let mut daemon = Daemon::with("");
    let mut trace = Events::open(&daemon, "trace?topic=$CONTROL/%23&payloads=true");
    let mut client = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "control",
        clean_start: true,
        will: Some(Will {
            topic: CONTROL,
            payload: b"secret",
            qos: Qos::AtMostOnce,
            retain: true,
            properties: Properties::EMPTY,
        }),
        ..Connect::default()
    });
    let filters = [("$CONTROL/#", SubscriptionOptions::default())];
    let reasons = client.subscribe_all(&filters, Properties::EMPTY);
    assert_eq!(reasons, [ReasonCode::NotAuthorized]);
    client.send(&Packet::Publish(Publish {
        topic: CONTROL,
        payload: b"secret",
        qos: Qos::AtLeastOnce,
        packet_id: Some(id(9)),
        retain: true,
        ..Publish::default()
    }));
    assert_eq!(client.receive().puback(), (9, ReasonCode::NotAuthorized));
    let traced = trace.next("packet").to_string();
    assert!(
        traced.contains("dunlin users") && !traced.contains("secret"),
        "{traced}"
    );
    daemon.expect_log("`dunlin users`");
    client.lose();
    daemon.expect_metric("publishes_denied_total", 2);
    assert_eq!(daemon.metric("wills_published_total"), 0);
    let (_, retained) = daemon.http("GET", "/api/v1/retained?filter=$CONTROL/%23", "");
    assert!(retained.contains("\"retained\":[]"), "{retained}");
}
