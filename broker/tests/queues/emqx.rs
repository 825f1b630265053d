//! Topics, events and stream properties that clients know from EMQX.

use dunlin_codec::{Connect, Disconnect, Packet, Property, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::fleet::{Device, EVENTS, expect_events, offer, receive_json};
use dunlin_testkit::managed::succeed;
use dunlin_testkit::{Daemon, Wait, properties};
use serde_json::json;

use crate::consumer::{Received, stream};

const HINT: &str = "unsupported EMQX topic";
const TENANT: &str = "tenants = [{ name = 'a' }]\n";

fn explain(daemon: &Daemon, client_id: &str, action: &str, topic: &str) -> String {
    let path = format!("/api/v1/explain?client={client_id}&action={action}&topic={topic}");
    daemon.http("GET", &path, "").1
}

fn drops(daemon: &Daemon) -> String {
    daemon.http("GET", "/api/v1/drops", "").1
}

#[test]
fn messages_without_subscribers_get_one_hint() {
    for (user, client_id) in [("ada", "pump"), ("ada@a", "$tenant/a/pump")] {
        let mut daemon = Daemon::with(TENANT);
        let mut pump = Device::new("pump", user).connect(&daemon);
        for number in 0..20 {
            let reason = offer(&mut pump, &format!("$delayed/2/cmd/{number}"), b"1");
            assert_eq!(reason, ReasonCode::NoMatchingSubscribers);
        }
        offer(&mut pump, "$file/7/init", b"{}");
        for feature in ["delayed publishing", "file transfer"] {
            let line = daemon.expect_log(HINT);
            assert!(line.contains(feature), "{line}");
            assert!(drops(&daemon).contains(feature));
        }
        let explanation = explain(&daemon, client_id, "publish", "$delayed/2/cmd/x");
        assert!(explanation.contains("delayed publishing"), "{explanation}");
    }
}

#[test]
fn denied_messages_get_the_hint() {
    let mut daemon = Daemon::with("");
    let rule = json!({ "clients": "all", "access": "readwrite", "topic": "#" });
    succeed(&daemon, "POST", "acl?confirm=true", &rule);
    let mut pump = daemon.client("pump");
    let reason = offer(&mut pump, "$delayed/2/cmd/x", b"1");
    assert_eq!(reason, ReasonCode::NotAuthorized);
    daemon.expect_log("publish denied");
    let line = daemon.expect_log(HINT);
    assert!(line.contains("delayed publishing"), "{line}");
}

#[test]
fn an_application_can_use_such_a_topic_without_hints() {
    let daemon = Daemon::with("");
    let mut scheduler = daemon.client("scheduler");
    scheduler.subscribe("$delayed/#", Qos::AtLeastOnce);
    let mut pump = daemon.client("pump");
    pump.publish("$delayed/2/cmd/x", b"1", Qos::AtLeastOnce);
    scheduler.expect_message("$delayed/2/cmd/x", b"1");
    assert!(!drops(&daemon).contains("EMQX"));
    assert!(!explain(&daemon, "pump", "publish", "$delayed/2/cmd/x").contains("EMQX"));
}

#[test]
fn subscriptions_get_a_hint_in_the_log_and_in_explanations() {
    for (user, prefix) in [("ada", ""), ("ada@a", "$tenant/a/")] {
        let mut daemon = Daemon::with(TENANT);
        let _pump = Device::new("pump", user).connect(&daemon);
        for (filter, advice, is_missed_by_publisher) in [
            ("$exclusive/cmd/x", "exclusive subscriptions", true),
            ("$q/cmd/#", "dunlin queues add NAME", true),
            ("$queue/cmd/#", "subscribe to $share/GROUP/FILTER", true),
            ("$queue/+/x", "subscribe to $share/GROUP/FILTER", true),
            ("$s/earliest/cmd/#", "$stream/NAME@START", false),
            (
                "$share/g/$SYS/brokers/+/clients/#",
                "presence.enabled = true",
                false,
            ),
        ] {
            let mut worker = Device::new("worker", user).connect(&daemon);
            worker.subscribe(filter, Qos::AtLeastOnce);
            daemon.expect_log(advice);
            let received = explain(&daemon, &format!("{prefix}worker"), "receive", "cmd/x");
            assert!(received.contains(advice), "{filter}: {received}");
            let published = explain(&daemon, &format!("{prefix}pump"), "publish", "cmd/x");
            assert_eq!(
                published.contains(advice),
                is_missed_by_publisher,
                "{filter}: {published}"
            );
        }
    }
}

#[test]
fn events_have_the_selected_properties_within_a_bound() {
    let mut daemon = Daemon::with(
        "presence = { enabled = true, properties = ['firmware', 'large', 'Reason-String'] }\n",
    );
    let mut watcher = daemon.client("watcher");
    watcher.subscribe(EVENTS, Qos::AtLeastOnce);
    let sent = properties(&[
        Property::UserProperty("token", "secret"),
        Property::UserProperty("large", &"x".repeat(2000)),
        Property::UserProperty("firmware", "1.2"),
    ]);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "pump",
        clean_start: true,
        properties: sent.as_properties(),
        ..Connect::default()
    };
    let expected = json!({
        "User-Property": { "firmware": "1.2" },
        "User-Property-Pairs": [{ "key": "firmware", "value": "1.2" }],
    });
    let pump = daemon.client_with(&connect);
    let (_, event) = receive_json(&mut watcher);
    assert_eq!(event["conn_props"], expected);
    assert_eq!(event.get("client_attrs"), None);
    daemon.expect_log("client event truncated");

    pump.disconnect_with(Disconnect {
        properties: properties(&[Property::ReasonString("battery low")]).as_properties(),
        ..Disconnect::default()
    });
    let (_, event) = receive_json(&mut watcher);
    assert_eq!(
        event["disconn_props"],
        json!({ "Reason-String": "battery low", "User-Property": {} })
    );

    let _lost = daemon.client_with(&connect);
    daemon.crash();
    daemon.start_again();
    let mut watcher = daemon.client("watcher");
    watcher.subscribe("$SYS/clients/pump/state", Qos::AtLeastOnce);
    let state = Wait::seconds(10).every_ms(20).matching(
        || receive_json(&mut watcher).1,
        |state| state["reason"] == "node_down",
    );
    assert_eq!(state["conn_props"], expected);
}

#[test]
fn a_clean_start_can_be_reported_as_discarded() {
    let daemon = Daemon::with("presence = { enabled = true, report_discarded = true }\n");
    let mut watcher = daemon.client("watcher");
    watcher.subscribe(EVENTS, Qos::AtLeastOnce);
    let pump = Device::new("pump", "ada");
    let _connections =
        [pump.persistent(), pump.persistent(), pump].map(|pump| pump.connect(&daemon));
    expect_events(
        &mut watcher,
        &[
            "connected",
            "takenover",
            "connected",
            "discarded",
            "connected",
        ],
    );
}

#[test]
fn stream_messages_get_the_configured_key() {
    for (source, expected) in [("none", "own"), ("client_id", "pump"), ("topic", "log/1")] {
        let daemon = Daemon::with(&format!(
            "{TENANT}sessions.stream_key = '{source}'\n{}",
            stream("").replace("\"log/#\"", "'log/#', '$tenant/a/log/#'")
        ));
        for user in ["ada", "ada@a"] {
            let mut reader = Device::new("reader", user).connect(&daemon);
            reader.subscribe("$stream/log", Qos::AtLeastOnce);
            let mut pump = Device::new("pump", user).connect(&daemon);
            pump.send(&Packet::Publish(Publish {
                topic: "log/1",
                properties: properties(&[Property::UserProperty("key", "own")]).as_properties(),
                ..Publish::default()
            }));
            assert_eq!(Received::by(&mut reader).property("key"), expected);
        }
    }
}
