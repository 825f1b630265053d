//! `POST publish` waits for the reply of a device.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::thread;

use dunlin_codec::{Property, Publish, Qos, Version};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{get, request, succeed};
use dunlin_testkit::{Client, Daemon, LISTENER, Wait, dial, properties};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::commands::dunlin;
use crate::tenant_admins::{header, token};

fn command(topic: &str, response_topic: Option<&str>) -> Value {
    json!({ "topic": topic, "payload": "start", "response_topic": response_topic, "reply_timeout_ms": 300_000 })
}

fn settings(tokens: &[String]) -> String {
    format!(
        "tenants = [{{ name = 'a' }}]\nadmin.address = '127.0.0.1:0'\nadmin.tokens = [{}]\n",
        tokens.join(", ")
    )
}

/// Sends a request on a new connection, and keeps the connection open.
fn send(daemon: &Daemon, authorization: &str, body: &str) -> TcpStream {
    let text = format!(
        "POST /api/v1/publish HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         {authorization}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut caller = dial(daemon.admin());
    caller.write_all(text.as_bytes()).expect("a connection");
    caller
}

/// Returns the status and the body of the response on a connection.
fn response(caller: TcpStream) -> (u16, Value) {
    let mut reader = BufReader::new(caller);
    let lines = (&mut reader).lines().map(|line| line.expect("a response"));
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let status = head[0].split(' ').nth(1).and_then(|code| code.parse().ok());
    let mut values = serde_json::Deserializer::from_reader(reader).into_iter();
    let body = values.next().expect("a body").expect("JSON");
    (status.expect("a status"), body)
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
                properties: properties(&[
                    Property::CorrelationData(data),
                    Property::UserProperty("b", "1"),
                    Property::UserProperty("a", "2"),
                ])
                .as_properties(),
                ..Publish::default()
            });
        }
    });
    let expected = json!([{ "name": "b", "value": "1" }, { "name": "a", "value": "2" }]);
    assert_eq!(answer["reply"]["user_properties"], expected);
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
        ("reply_timeout_ms", json!(300_001)),
        (
            "user_properties",
            json!([{ "name": "a", "value": "\u{0}" }]),
        ),
        (
            "user_properties",
            json!([{ "name": "dunlin-source", "value": "pump" }]),
        ),
        (
            "user_properties",
            json!([{ "name": "a", "value": "x".repeat(70_000) }]),
        ),
        (
            "user_properties",
            json!(vec![json!({ "name": "", "value": "" }); 101]),
        ),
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
        "user_properties": vec![json!({ "name": "a", "value": "1" }); 100],
    });
    let answer = succeed(&daemon, "POST", "publish", &body);
    assert_eq!(answer.get("reply"), None);
    let frame = pump.expect_message("cmd", b"");
    let received = frame.publish().properties;
    assert_eq!(received.response_topic(), Some("state"));
    assert_eq!(received.correlation_data(), Some(&b"7"[..]));
    assert_eq!(received.content_type(), Some("text/plain"));
    assert_eq!(received.user_properties().count(), 100);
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
fn a_burst_of_requests_waits_without_blocking_others() {
    let daemon = Daemon::with(&settings(&[token("a", "operate", Some("a"))]));
    let mut pump = Device::new("pump", "ada@a").connect(&daemon);
    pump.subscribe("cmd", Qos::AtMostOnce);
    let authorizations = [daemon.authorization(), header("a")];
    let start = |number: usize| {
        let mut body = command("$tenant/a/cmd", (number % 4 < 2).then_some("shared"));
        body["payload"] = number.to_string().into();
        send(&daemon, &authorizations[number % 2], &body.to_string())
    };
    let callers = Vec::from_iter((0..400).map(start));
    let commands = Vec::from_iter(callers.iter().map(|_| pump.receive()));
    assert_eq!(daemon.http("GET", "/readyz", "").0, 200);
    assert_eq!(get(&daemon, "clients")["total"], 1);
    for frame in commands.iter().rev() {
        let received = frame.publish();
        let data = received.properties.correlation_data().expect("data");
        pump.publish_packet(&Publish {
            topic: received.properties.response_topic().expect("a topic"),
            payload: received.payload,
            properties: properties(&[Property::CorrelationData(data)]).as_properties(),
            ..Publish::default()
        });
    }
    for (number, caller) in callers.into_iter().enumerate() {
        let (_, answer) = response(caller);
        assert_eq!(answer["reply"]["payload"], number.to_string(), "{answer}");
    }
}

#[test]
fn requests_and_replies_stay_within_the_memory_limit() {
    // The limit includes the program, of which the kernel can map over 60 MiB in a debug build. Even without it, replies
    // get only 100 MiB, and 40 of them need more.
    let daemon = Daemon::with("limits.memory = '160 MiB'\n");
    let mut pump = daemon.client("pump");
    pump.subscribe("cmd", Qos::AtMostOnce);
    let authorization = daemon.authorization();
    let body = command("cmd", Some("state")).to_string();
    let callers = [(); 40].map(|()| {
        let caller = send(&daemon, &authorization, &body);
        pump.expect_message("cmd", b"start");
        caller
    });
    pump.publish("state", &vec![b'x'; 900_000], Qos::AtLeastOnce);
    let answers = callers.map(response);
    let (served, refused): (Vec<_>, Vec<_>) =
        answers.iter().partition(|(status, _)| *status == 200);
    assert!((1..40).contains(&served.len()), "{}", served.len());
    for (status, answer) in &refused {
        assert_eq!(*status, 502, "{answer}");
        assert!(answer.to_string().contains("limits.memory"), "{answer}");
    }
    assert_eq!(
        daemon.metric("http_requests_over_limit_total"),
        refused.len() as u64
    );

    let padded = |topic| command(topic, None).to_string() + &" ".repeat(1 << 20);
    let probe = || daemon.http("POST", "/api/v1/publish", &padded("unused"));
    // The replies count until the next measurement of the memory, and must not be the cause of the refusal.
    Wait::seconds(30).until("room after the replies", || probe().0 == 200);
    let mut callers = Vec::new();
    let refusal = Wait::seconds(60).some("a refusal", || {
        callers.push(send(&daemon, &authorization, &padded("cmd")));
        let (status, text) = probe();
        (status == 429).then_some(text)
    });
    assert!(refusal.contains("limits.memory"), "{refusal}");
    assert!(callers.len() < 24, "{}", callers.len());
    succeed(&daemon, "POST", "publish", &json!({ "topic": "unused" }));
    drop(callers);
    Wait::seconds(30).until("room after the callers have left", || probe().0 == 200);
}

#[test]
fn a_scoped_token_publishes_and_reads_only_its_topics() {
    let scoped = "{ name = 'app', token = 'app-0123456789abcdef', role = 'publish', \
                  topics = ['cmd/+', 'state/own', '$tenant/a/cmd'] }";
    let daemon = Daemon::with(&settings(&[scoped.into()]));
    let mut pump = daemon.client("pump");
    pump.subscribe("#", Qos::AtMostOnce);
    let start = |body: Value| send(&daemon, &header("app"), &body.to_string());
    for body in [
        command("other", None),
        command("cmd/1", Some("state/other")),
        command("cmd/1", Some("replies/other")),
        command("$tenant/a/cmd", Some("state/own")),
        json!({ "topic": "cmd/1", "response_topic": "state/other" }),
    ] {
        let (status, answer) = response(start(body));
        assert_eq!(status, 403, "{answer}");
    }
    pump.ping();
    let mut replier = daemon.client("replier");
    for response_topic in [None, Some("state/own")] {
        let caller = start(command("cmd/2", response_topic));
        let frame = pump.expect_message("cmd/2", b"start");
        let received = frame.publish().properties;
        let topic = received.response_topic().expect("a topic");
        if response_topic.is_none() {
            // Even with the random topic, the token can neither send nor read this reply.
            for body in [json!({ "topic": topic }), command("cmd/1", Some(topic))] {
                assert_eq!(response(start(body)).0, 403);
            }
        }
        replier.publish(topic, b"running", Qos::AtLeastOnce);
        pump.expect_message(topic, b"running");
        assert_eq!(response(caller).1["reply"]["payload"], "running");
    }
}

#[test]
fn devices_reply_from_behind_mount_points() {
    let scoped = "{ name = 'app', token = 'app-0123456789abcdef', role = 'publish', topics = ['mp/cmd', 'mp/r/+'] }";
    let daemon = Daemon::start(&format!(
        "{}{LISTENER}{LISTENER}mount_point = 'mp/'\n",
        settings(&[scoped.into()])
    ));
    let mut outside = daemon.client("outside");
    let mut pump = Device::new("pump", "ada").on(1).connect(&daemon);
    pump.subscribe("cmd", Qos::AtMostOnce);
    let start = |authorization: &str, response_topic: Option<&str>| {
        let body = command("mp/cmd", response_topic);
        send(&daemon, authorization, &body.to_string())
    };
    let operator = daemon.authorization();
    let app = header("app");
    for (authorization, response_topic) in [
        (&operator, None),
        (&operator, Some("r/1")),
        (&operator, Some("mp/r/1")),
        (&app, None),
        (&app, Some("r/1")),
    ] {
        let caller = start(authorization, response_topic);
        let frame = pump.expect_message("cmd", b"start");
        let received = frame.publish().properties;
        let topic = received.response_topic().expect("a topic");
        pump.publish(topic, b"running", Qos::AtLeastOnce);
        let (_, answer) = response(caller);
        assert_eq!(answer["reply"]["topic"], format!("mp/{topic}"), "{answer}");
    }

    // A client without the mount point can reply too.
    let caller = start(&operator, Some("r/1"));
    pump.expect_message("cmd", b"start");
    outside.publish("r/1", b"running", Qos::AtLeastOnce);
    assert_eq!(response(caller).1["reply"]["topic"], "r/1");

    // The token reads only its own topics, on which a device with a fixed topic replies.
    assert_eq!(response(start(&app, Some("state"))).0, 403);
    for (response_topic, foreign) in [("r/1", "r/1"), ("mp/r/1", "mp/mp/r/1")] {
        let caller = start(&app, Some(response_topic));
        pump.expect_message("cmd", b"start");
        outside.publish(foreign, b"private", Qos::AtLeastOnce);
        pump.publish("r/1", b"running", Qos::AtLeastOnce);
        assert_eq!(response(caller).1["reply"]["payload"], "running");
    }
}

#[test]
fn a_revocation_and_a_shutdown_end_the_wait() {
    let daemon = Daemon::with(&settings(&[token("app", "operate", None)]));
    let mut pump = daemon.client("pump");
    pump.subscribe("cmd", Qos::AtMostOnce);
    let body = command("cmd", None).to_string();
    let [revoked, stopped] = [header("app"), daemon.authorization()].map(|authorization| {
        let caller = send(&daemon, &authorization, &body);
        pump.expect_message("cmd", b"start");
        caller
    });
    daemon.configure(&(settings(&[]) + LISTENER));
    assert_eq!(daemon.http("POST", "/api/v1/reload", "").0, 200);
    assert_eq!(response(revoked).0, 401);
    daemon.signal(Signal::TERM);
    let (status, answer) = response(stopped);
    assert_eq!(status, 502, "{answer}");
    assert!(answer.to_string().contains("stopping"), "{answer}");
}

#[test]
fn the_command_sends_user_properties_and_prints_the_reply() {
    let daemon = Daemon::with("");
    let mut pump = daemon.client("pump");
    pump.subscribe("cmd", Qos::AtMostOnce);
    let line = "request cmd start --wait 60 --response-topic state --property b=1 --property a=2=3 --property b=";
    let (is_success, output) = thread::scope(|scope| {
        scope.spawn(|| {
            let frame = pump.expect_message("cmd", b"start");
            let received = Vec::from_iter(frame.publish().properties.user_properties());
            assert_eq!(received, [("b", "1"), ("a", "2=3"), ("b", "")]);
            pump.publish("state", b"running", Qos::AtLeastOnce);
        });
        dunlin(&daemon, &Vec::from_iter(line.split(' ')))
    });
    assert_eq!((is_success, output.as_str()), (true, "running\n"));
    let (is_success, output) = dunlin(&daemon, &["request", "unused"]);
    assert!(!is_success && output.contains("no subscriber"), "{output}");
}
