//! MQTT over WebSocket on the admin address.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU16;

use dunlin_codec::{
    Connect, Packet, Properties, Publish, Qos, ReasonCode, Subscribe, SubscribeFiltersBuf,
    SubscriptionOptions, Version, Will, encode,
};

use dunlin_testkit::oidc::sign_out;
use dunlin_testkit::{Daemon, Frame, LISTENER, Wait, dial};
use rustix::process::Signal;

use crate::sign_in::broker_with_provider;

const TOKENS: &str = "admin.address = \"127.0.0.1:0\"\nadmin.token = \"0123456789abcdef\"\n\
                      admin.tokens = [{ name = \"wall\", token = \"fedcba9876543210\", role = \"read\" }, \
                      { name = \"prometheus\", token = \"scrape-scrape-scrape\", role = \"metrics\" }]\n";

/// Requests a WebSocket upgrade. Returns the status code and the connection.
pub fn upgrade(daemon: &Daemon, headers: &str) -> (String, TcpStream) {
    let mut stream = dial(daemon.admin());
    let request = format!(
        "GET /mqtt HTTP/1.1\r\n{headers}Upgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).expect("it reads");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("an answer");
        answer.push(byte[0]);
    }
    let answer = String::from_utf8(answer).expect("text");
    (answer[9..12].to_owned(), stream)
}

/// Sends a packet in a WebSocket frame and returns the response.
pub fn exchange(stream: &mut TcpStream, packet: &Packet<'_>) -> Frame {
    let mut bytes = Vec::new();
    encode(packet, Version::Mqtt5, &mut bytes).expect("it has an encoding");
    let header = [
        0x82,
        0x80 | u8::try_from(bytes.len()).expect("short"),
        0,
        0,
        0,
        0,
    ];
    let frame = [&header[..], &bytes].concat();
    stream.write_all(&frame).expect("it reads");
    receive(stream)
}

pub fn receive(stream: &mut TcpStream) -> Frame {
    let mut header = [0; 2];
    stream.read_exact(&mut header).expect("a frame");
    let mut length = usize::from(header[1]);
    if length == 126 {
        stream.read_exact(&mut header).expect("a length");
        length = u16::from_be_bytes(header).into();
    }
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).expect("a frame");
    Frame::take(&mut payload, Version::Mqtt5, u32::MAX).expect("a whole packet")
}

pub fn connect(stream: &mut TcpStream, token: &str) -> ReasonCode {
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "page",
        clean_start: true,
        username: Some("admin"),
        password: Some(token.as_bytes()),
        ..Connect::default()
    };
    exchange(stream, &Packet::Connect(connect)).connack().reason
}

fn publish(stream: &mut TcpStream) -> ReasonCode {
    let publish = Publish {
        topic: "a",
        payload: b"x",
        qos: Qos::AtLeastOnce,
        packet_id: NonZeroU16::new(1),
        ..Publish::default()
    };
    exchange(stream, &Packet::Publish(publish)).puback().1
}

pub fn subscribe(stream: &mut TcpStream, filter: &str) -> ReasonCode {
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        ..SubscriptionOptions::default()
    };
    let mut filters = SubscribeFiltersBuf::new();
    filters.push(filter, options).expect("it has an encoding");
    let subscribe = Subscribe {
        packet_id: NonZeroU16::MIN,
        properties: Properties::EMPTY,
        filters: filters.as_filters(),
    };
    let answer = exchange(stream, &Packet::Subscribe(subscribe));
    let reason = answer.suback().reasons.iter().next();
    reason.expect("a reason code")
}

#[test]
fn the_dashboard_takes_no_jobs_from_a_queue() {
    let daemon = Daemon::with("queues = [{ name = 'jobs', topics = ['jobs/#'] }]\n");
    let mut worker = daemon.client("worker");
    worker.publish("jobs/1", b"job", Qos::AtLeastOnce);
    let (_, mut page) = upgrade(&daemon, "Host: localhost\r\n");
    let token = daemon.admin_token().expect("a token");
    assert_eq!(connect(&mut page, &token), ReasonCode::Success);
    for filter in ["$queue/jobs", "$queue/jobs/#", "$share/jobs/jobs/#"] {
        let reason = subscribe(&mut page, filter);
        assert_eq!(reason, ReasonCode::NotAuthorized, "{filter}");
    }
    let request = r#"{"topic": "a", "response_topic": "$queue/jobs", "reply_timeout_ms": 1}"#;
    assert_eq!(daemon.http("POST", "/api/v1/publish", request).0, 400);
    worker.subscribe("$queue/jobs", Qos::AtLeastOnce);
    assert_eq!(worker.receive().publish().payload, b"job");
}

#[test]
fn the_dashboard_connects_without_a_websocket_listener() {
    let daemon = Daemon::with("");
    let mut client = daemon.client("one");
    client.subscribe("a", Qos::AtMostOnce);
    let own = format!("Host: {0}\r\nOrigin: http://{0}\r\n", daemon.admin());
    let (status, mut page) = upgrade(&daemon, &own);
    assert_eq!(status, "101");
    let token = daemon.admin_token().expect("a token");
    assert_eq!(connect(&mut page, &token), ReasonCode::Success);
    assert_eq!(publish(&mut page), ReasonCode::Success);
    client.expect_message("a", b"x");
    let (_, mut stranger) = upgrade(&daemon, &own);
    assert_eq!(
        connect(&mut stranger, ""),
        ReasonCode::BadUserNameOrPassword
    );
    assert_eq!(daemon.http("GET", "/mqtt", "").0, 426);
}

#[test]
fn clients_get_assigned_ids_and_cannot_share_subscriptions() {
    let daemon = Daemon::with(TOKENS);
    let mut page = daemon.client("page");
    let (_, mut upgraded) = upgrade(&daemon, "Host: broker.example.org\r\n");
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "page",
        clean_start: true,
        password: Some(b"fedcba9876543210"),
        ..Connect::default()
    };
    let answer = exchange(&mut upgraded, &Packet::Connect(connect));
    let assigned = answer.connack().properties.assigned_client_identifier();
    assert!(assigned.is_some_and(|id| id.starts_with("admin-")));
    let reason = subscribe(&mut upgraded, "$share/page/#");
    assert_eq!(reason, ReasonCode::SharedSubscriptionsNotSupported);
    page.ping();
}

#[test]
fn the_role_of_the_token_defines_permissions() {
    let daemon = Daemon::with(TOKENS);
    let host = "Host: broker.example.org\r\n";
    for (token, connected, published) in [
        (
            "0123456789abcdef",
            ReasonCode::Success,
            Some(ReasonCode::NoMatchingSubscribers),
        ),
        (
            "fedcba9876543210",
            ReasonCode::Success,
            Some(ReasonCode::NotAuthorized),
        ),
        ("0123456789abcdeX", ReasonCode::BadUserNameOrPassword, None),
        ("", ReasonCode::BadUserNameOrPassword, None),
        ("scrape-scrape-scrape", ReasonCode::NotAuthorized, None),
    ] {
        let (status, mut page) = upgrade(&daemon, host);
        assert_eq!(
            (status.as_str(), connect(&mut page, token)),
            ("101", connected),
            "{token}"
        );
        if let Some(expected) = published {
            assert_eq!(publish(&mut page), expected, "{token}");
        }
    }
}

#[test]
fn revoking_a_token_disconnects_its_clients() {
    let mut daemon = Daemon::with(TOKENS);
    let host = "Host: broker.example.org\r\n";
    let [mut stays, mut leaves, mut waits] = [(); 3].map(|()| upgrade(&daemon, host).1);
    assert_eq!(connect(&mut stays, "0123456789abcdef"), ReasonCode::Success);
    assert_eq!(
        connect(&mut leaves, "fedcba9876543210"),
        ReasonCode::Success
    );
    let (left, _) = TOKENS.split_once("admin.tokens").expect("more tokens");
    daemon.configure(&format!("{left}{LISTENER}"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    let reason = receive(&mut leaves).disconnect().reason;
    assert_eq!(reason, ReasonCode::NotAuthorized);
    let refused = connect(&mut waits, "fedcba9876543210");
    assert_eq!(refused, ReasonCode::BadUserNameOrPassword);
    assert_eq!(publish(&mut stays), ReasonCode::NoMatchingSubscribers);
}

#[test]
fn reloaded_limits_apply_to_clients_of_the_dashboard() {
    let mut daemon = Daemon::with("");
    let limits = "limits = { payload_size = 0, messages_per_second = 1 }";
    daemon.configure(&format!("{limits}{LISTENER}"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    let (_, mut page) = upgrade(&daemon, "Host: localhost\r\n");
    let token = daemon.admin_token().expect("a token");
    assert_eq!(connect(&mut page, &token), ReasonCode::Success);
    while daemon.metric("throttled_publishers_total") == 0 {
        assert_eq!(publish(&mut page), ReasonCode::QuotaExceeded);
        assert!(daemon.metric("publishes_received_total") < 100);
    }
}

#[test]
fn the_will_of_a_revoked_token_is_not_published() {
    let mut daemon = Daemon::with(&TOKENS.replace("\"read\"", "\"operate\""));
    let mut stream = upgrade(&daemon, "Host: broker.example.org\r\n").1;
    let connect = Connect {
        version: Version::Mqtt5,
        clean_start: true,
        username: Some("admin"),
        password: Some(b"fedcba9876543210"),
        will: Some(Will {
            topic: "door",
            ..Will::default()
        }),
        ..Connect::default()
    };
    let connack = exchange(&mut stream, &Packet::Connect(connect));
    assert_eq!(connack.connack().reason, ReasonCode::Success);
    let mut watcher = daemon.client("watcher");
    watcher.subscribe("door", Qos::AtMostOnce);
    let (left, _) = TOKENS.split_once("admin.tokens").expect("more tokens");
    daemon.configure(&format!("{left}{LISTENER}"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    // The socket closes after the will would have been published.
    stream.read_to_end(&mut Vec::new()).expect("it closes");
    watcher.publish("door", b"next", Qos::AtMostOnce);
    watcher.expect_message("door", b"next");
}

#[test]
fn a_sign_out_ends_the_connection() {
    let (daemon, provider) = broker_with_provider();
    let token = provider.sign_in(&daemon, &daemon);
    let (_, mut stream) = upgrade(&daemon, "Host: localhost\r\n");
    assert_eq!(connect(&mut stream, &token), ReasonCode::Success);
    assert_eq!(sign_out(&daemon, &provider.sign_in(&daemon, &daemon)), 200);
    assert_eq!(publish(&mut stream), ReasonCode::NoMatchingSubscribers);
    assert_eq!(sign_out(&daemon, &token), 200);
    stream.read_to_end(&mut Vec::new()).expect("the end");
}

#[test]
fn a_tenant_cannot_take_all_connections() {
    let daemon = Daemon::with(
        "tenants = [{ name = 'acme' }]\nadmin.address = '127.0.0.1:0'\nadmin.token = '0123456789abcdef'\n\
         admin.tokens = [{ name = 'ops@acme', token = 'fedcba9876543210', tenant = 'acme' }]\n",
    );
    let open = |token| {
        let (_, mut stream) = upgrade(&daemon, "Host: localhost\r\n");
        (connect(&mut stream, token) == ReasonCode::Success).then_some(stream)
    };
    let mut streams: Vec<_> = (0..10).filter_map(|_| open("fedcba9876543210")).collect();
    assert_eq!(streams.len(), 8);
    assert!(open("0123456789abcdef").is_some());
    streams.pop();
    Wait::seconds(20).some("a free connection", || open("fedcba9876543210"));
}
