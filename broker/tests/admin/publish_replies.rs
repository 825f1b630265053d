//! `POST publish` waits for the reply of a device.

use std::io::Write;
use std::thread;

use dunlin_codec::{Property, Publish, Qos, Version};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{request, succeed};
use dunlin_testkit::{Client, Daemon, dial, properties};
use serde_json::{Value, json};

fn command(topic: &str, response_topic: Option<&str>) -> Value {
    json!({ "topic": topic, "payload": "start", "response_topic": response_topic, "reply_timeout_ms": 30_000 })
}

/// Sends a request while `device` runs, and checks that the request leaves no session behind.
fn ask(daemon: &Daemon, body: &Value, device: impl FnOnce() + Send) -> (u16, Value) {
    let sessions = daemon.metric("sessions");
    let answer = thread::scope(|scope| {
        scope.spawn(device);
        request(daemon, "POST", "publish", body)
    });
    daemon.expect_metric("sessions", sessions);
    answer
}

#[test]
fn only_the_correlated_reply_of_the_same_tenant_counts() {
    let daemon = Daemon::with("tenants = [{ name = 'a' }, { name = 'b' }]\n");
    let mut pump = Device::new("pump", "ada@a").connect(&daemon);
    let mut stranger = Device::new("pump", "ada@b").connect(&daemon);
    pump.subscribe("cmd", Qos::AtMostOnce);
    let long = "x".repeat(10_000);
    let (_, answer) = ask(&daemon, &command("$tenant/a/cmd", None), || {
        let frame = pump.expect_message("cmd", b"start");
        let received = frame.publish().properties;
        let topic = received.response_topic().expect("a topic");
        let data = received.correlation_data().expect("data");
        stranger.publish(topic, b"other tenant", Qos::AtLeastOnce);
        for (data, payload) in [(&b"other"[..], "other request"), (data, &long)] {
            pump.publish_packet(&Publish {
                topic,
                payload: payload.as_bytes(),
                properties: properties(&[Property::CorrelationData(data)]).as_properties(),
                ..Publish::default()
            });
        }
    });
    assert_eq!(answer["reply"]["payload"], long, "{answer}");
}

#[test]
fn an_mqtt_3_device_replies_on_a_given_topic() {
    let daemon = Daemon::with("limits.packet_size = '4 MiB'\n");
    let mut pump = Client::clean(&daemon, Version::Mqtt311, "pump");
    pump.subscribe("cmd", Qos::AtMostOnce);
    pump.publish_retained("state", b"old", Qos::AtLeastOnce);
    let mut exchange = |topic: &str, payload: &[u8]| {
        ask(&daemon, &command("cmd", Some(topic)), || {
            pump.expect_message("cmd", b"start");
            pump.publish(topic, payload, Qos::AtLeastOnce);
        })
    };
    let (_, answer) = exchange("state", &[0, 255]);
    assert_eq!(answer["reply"]["payload_base64"], "AP8=", "{answer}");
    let (status, answer) = exchange("state", &vec![0; 1 << 20]);
    assert_eq!(status, 502, "{answer}");
    assert!(answer.to_string().contains("exceeds 1048576"), "{answer}");
    // The request is not its own reply.
    let (_, answer) = exchange("cmd", b"running");
    assert_eq!(answer["reply"]["payload"], "running", "{answer}");
    assert_eq!(answer["matched"], 1);
}

#[test]
fn requests_without_a_reply_end_and_invalid_ones_publish_nothing() {
    let daemon = Daemon::with("");
    let mut pump = daemon.client("pump");
    pump.subscribe("cmd", Qos::AtMostOnce);
    for (field, value) in [
        ("response_topic", json!("a/#")),
        ("response_topic", json!("")),
        ("response_topic", json!("$queue/jobs")),
        ("response_topic", json!("$tenant/a/state")),
        ("correlation_data", json!("x".repeat(70_000))),
        ("content_type", json!("text\n")),
        ("reply_timeout_ms", json!(0)),
        ("reply_timeout_ms", json!(30_001)),
    ] {
        let mut body = command("cmd", None);
        body[field] = value;
        let (status, answer) = request(&daemon, "POST", "publish", &body);
        assert_eq!(status, 400, "{answer}");
        assert!(answer.to_string().contains(field), "{answer}");
    }
    let body = json!({
        "topic": "cmd", "response_topic": "state", "correlation_data": "7",
        "content_type": "text/plain", "expiry_seconds": 600,
    });
    let answer = succeed(&daemon, "POST", "publish", &body);
    assert_eq!(answer.get("reply"), None);
    let frame = pump.expect_message("cmd", b"");
    let received = frame.publish().properties;
    assert_eq!(received.response_topic(), Some("state"));
    assert_eq!(received.correlation_data(), Some(&b"7"[..]));
    assert_eq!(received.content_type(), Some("text/plain"));
    let expiry = received.message_expiry_interval();
    assert!(matches!(expiry, Some(500..=600)), "{expiry:?}");

    let brief = json!({ "topic": "cmd", "reply_timeout_ms": 20 });
    for (body, matched) in [(brief, 1), (command("unused", None), 0)] {
        let (_, answer) = ask(&daemon, &body, || {});
        assert_eq!(answer.get("reply"), Some(&Value::Null), "{answer}");
        assert_eq!(answer["matched"], matched);
    }
}

#[test]
fn the_number_of_waiting_requests_is_limited() {
    let daemon = Daemon::with("");
    let mut pump = daemon.client("pump");
    pump.subscribe("cmd", Qos::AtMostOnce);
    let body = command("cmd", Some("state"));
    let text = format!(
        "POST /api/v1/publish HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         {}Content-Length: {}\r\n\r\n{body}",
        daemon.authorization(),
        body.to_string().len()
    );
    for _ in 0..32 {
        let mut caller = dial(daemon.admin());
        caller.write_all(text.as_bytes()).expect("a connection");
        pump.expect_message("cmd", b"start");
    }
    assert_eq!(request(&daemon, "POST", "publish", &body).0, 429);
    pump.publish("state", b"running", Qos::AtLeastOnce);
    daemon.expect_metric("sessions", 1);
    succeed(&daemon, "POST", "publish", &command("unused", None));
}
