//! Export of traces to an OpenTelemetry collector.

use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use dunlin_codec::{PropertiesBuf, Property, Publish, Qos};
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::{Client, Daemon};
use parking_lot::Mutex;
use serde_json::Value;

const TRACE_ID: &str = "0123456789abcdef0123456789abcdef";
const PARENT_ID: &str = "00000000000000ab";

/// Status, further header lines and body of a response.
type Reply = (u16, &'static str, &'static [u8]);

/// Collector that sends the given replies, and afterwards accepts everything.
struct Collector {
    config: String,
    /// Heads and bodies of the accepted requests.
    accepted: Receiver<(String, Vec<u8>)>,
}

impl Collector {
    fn start(replies: &'static [Reply]) -> Self {
        let (sender, accepted) = channel();
        let replies = Mutex::new(replies.iter());
        let server = HttpServer::start(move |request| {
            let (status, headers, body) =
                replies.lock().next().copied().unwrap_or((200, "", b"{}"));
            if status == 200 {
                // The test may have ended.
                let _ = sender.send((request.head, request.body));
            }
            ServerAction::Send(response(&format!("{status} X"), headers, body))
        });
        let address = server.detach();
        let config = format!(
            "opentelemetry = {{ endpoint = \"http://{address}\", headers = {{ X-Key = \"secret-key\" }} }}\n"
        );
        Collector { config, accepted }
    }

    /// Waits for `count` spans.
    fn spans(&self, count: usize) -> Vec<Value> {
        let mut spans = Vec::new();
        while spans.len() < count {
            let (head, body) = self
                .accepted
                .recv_timeout(Duration::from_secs(30))
                .expect("a request");
            assert!(
                head.starts_with("POST /v1/traces ") && head.contains("x-key: secret-key"),
                "{head}"
            );
            let body: Value = serde_json::from_slice(&body).expect("JSON");
            let of_broker = &body["resourceSpans"][0];
            assert_eq!(attribute(&of_broker["resource"], "service.name"), "dunlin");
            spans.extend_from_slice(
                of_broker["scopeSpans"][0]["spans"]
                    .as_array()
                    .expect("spans"),
            );
        }
        spans
    }
}

fn attribute<'v>(owner: &'v Value, key: &str) -> &'v str {
    let mut attributes = owner["attributes"].as_array().expect("attributes").iter();
    let value = &attributes.find(|it| it["key"] == key).expect(key)["value"];
    value["stringValue"]
        .as_str()
        .or(value["intValue"].as_str())
        .expect(key)
}

fn publish_with_flags(client: &mut Client, topic: &str, flags: &str) {
    let parent = format!("00-{TRACE_ID}-{PARENT_ID}-{flags}");
    let mut properties = PropertiesBuf::default();
    properties
        .push(Property::UserProperty("traceparent", &parent))
        .expect("a property");
    client.publish_packet(&Publish {
        properties: properties.as_properties(),
        topic,
        payload: b"21.5",
        ..Publish::default()
    });
}

#[test]
fn sampled_messages_have_spans_for_publisher_and_subscribers() {
    let collector = Collector::start(&[]);
    let daemon = Daemon::with(&collector.config);
    let (mut sensor, mut display) = (daemon.client("sensor"), daemon.client("display"));
    display.subscribe("#", Qos::AtMostOnce);
    sensor.publish("without-context", b"21.5", Qos::AtMostOnce);
    publish_with_flags(&mut sensor, "not-sampled", "00");
    publish_with_flags(&mut sensor, "$SYS/refused", "01");
    publish_with_flags(&mut sensor, "sampled", "01");
    display.expect_message("without-context", b"21.5");
    display.expect_message("not-sampled", b"21.5");
    let frame = display.expect_message("sampled", b"21.5");
    let properties: Vec<_> = frame.publish().properties.user_properties().collect();
    assert_eq!(
        properties,
        [("traceparent", &*format!("00-{TRACE_ID}-{PARENT_ID}-01"))]
    );

    let spans = collector.spans(3);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time")
        .as_nanos();
    let mut found = Vec::new();
    for span in &spans {
        assert_eq!(
            (&span["traceId"], &span["parentSpanId"]),
            (&TRACE_ID.into(), &PARENT_ID.into())
        );
        let time = |key: &str| {
            span[key]
                .as_str()
                .and_then(|it| it.parse::<u128>().ok())
                .expect(key)
        };
        assert!(
            [
                now - 60_000_000_000,
                time("startTimeUnixNano"),
                time("endTimeUnixNano"),
                now
            ]
            .is_sorted(),
            "{span}"
        );
        let (client, topic) = (
            attribute(span, "messaging.client.id"),
            attribute(span, "messaging.destination.name"),
        );
        found.push((
            span["name"].as_str().expect("a name"),
            client,
            topic,
            span["status"]["code"] == 2,
        ));
    }
    found.sort_unstable();
    assert_eq!(
        found,
        [
            ("process", "sensor", "$SYS/refused", true),
            ("process", "sensor", "sampled", false),
            ("send", "display", "sampled", false)
        ]
    );
    assert_ne!(spans[0]["spanId"], spans[1]["spanId"]);
    daemon.expect_metric("spans_exported_total", 3);
    assert!(
        !daemon
            .http("GET", "/api/v1/config", "")
            .1
            .contains("secret-key")
    );
}

#[test]
fn refused_batches_are_dropped_and_postponed_ones_repeated() {
    let collector = Collector::start(&[(400, "", b""), (503, "retry-after: 3\r\n", b"")]);
    let mut daemon = Daemon::with(&collector.config);
    let mut sensor = daemon.client("sensor");
    publish_with_flags(&mut sensor, "refused", "01");
    assert!(
        daemon
            .expect_log("cannot export traces")
            .contains("400 Bad Request")
    );
    daemon.expect_metric("spans_dropped_total", 1);
    let start = Instant::now();
    publish_with_flags(&mut sensor, "postponed", "01");
    assert_eq!(
        attribute(&collector.spans(1)[0], "messaging.destination.name"),
        "postponed"
    );
    assert!(start.elapsed() >= Duration::from_secs(3));
    daemon.expect_log("exporting traces again");
}

#[test]
fn rejected_spans_count_as_dropped_in_both_encodings() {
    const JSON: Reply = (
        200,
        "",
        br#"{"partialSuccess": {"rejectedSpans": "1", "errorMessage": "too old"}}"#,
    );
    const PROTOBUF: Reply = (
        200,
        "content-type: application/x-protobuf\r\n",
        b"\x0a\x0b\x08\x01\x12\x07too old",
    );
    for (protocol, replies, content_type, first_byte) in [
        ("http/json", &[JSON], "application/json", b'{'),
        ("http/protobuf", &[PROTOBUF], "application/x-protobuf", 0x0a),
    ] {
        let collector = Collector::start(replies);
        let protocol = format!("protocol = \"{protocol}\", endpoint");
        let mut daemon = Daemon::with(&collector.config.replace("endpoint", &protocol));
        let mut sensor = daemon.client("sensor");
        for topic in ["a", "b", "$SYS/refused"] {
            publish_with_flags(&mut sensor, topic, "01");
        }
        let request = collector.accepted.recv_timeout(Duration::from_secs(30));
        let (head, body) = request.expect("a request");
        assert!(
            head.contains(content_type) && body[0] == first_byte,
            "{head}"
        );
        assert!(
            daemon
                .expect_log("collector reports a problem")
                .contains("too old")
        );
        daemon.expect_metric("spans_dropped_total", 1);
        daemon.expect_metric("spans_exported_total", 2);
    }
}
