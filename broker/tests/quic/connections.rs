//! Messages, refusals, limits and the end of QUIC connections.

use dunlin_codec::{Connect, Disconnect, Packet, Publish, Qos, ReasonCode, Version, Will, encode};
use dunlin_testkit::LISTENER;
use quinn::ConnectionError;

use crate::fixture::{QUIC, QuicBroker, QuicConnection, connect, wait};

pub fn with_will(client_id: &str) -> Connect<'_> {
    Connect {
        will: Some(Will {
            topic: "will",
            payload: client_id.as_bytes(),
            ..Will::default()
        }),
        ..connect(client_id)
    }
}

#[test]
fn messages_pass_between_quic_and_tcp_clients() {
    let mut broker = QuicBroker::start(&format!("{QUIC}mount_point = \"site/\"\n{LISTENER}"));
    let (mut quic, _connection) = broker.client("quic");
    let line = broker.daemon.expect_log("client connected");
    assert!(line.contains("protocol=quic"), "{line}");
    let mut tcp = broker.tcp_client("tcp");
    quic.subscribe("down", Qos::ExactlyOnce);
    tcp.subscribe("site/up", Qos::ExactlyOnce);
    // The last payload is larger than the flow control windows.
    let large = vec![b'x'; 600_000];
    for (payload, qos) in [
        (&b"0"[..], Qos::AtMostOnce),
        (b"2", Qos::ExactlyOnce),
        (&large, Qos::AtLeastOnce),
    ] {
        quic.publish("up", payload, qos);
        tcp.expect_message("site/up", payload);
        tcp.publish("site/down", payload, qos);
        quic.expect_message("down", payload);
    }
    let (_, listeners) = broker.daemon.http("GET", "/api/v1/listeners", "");
    let listeners: serde_json::Value = serde_json::from_str(&listeners).unwrap();
    let mut listeners = listeners["listeners"].as_array().unwrap().iter();
    let listener = listeners.find(|it| it["protocol"] == "quic").unwrap();
    assert_eq!(listener["connections"], 1);
    assert_eq!(listener["tls"], true);
}

#[test]
fn a_refusal_reaches_the_client_before_the_connection_closes() {
    let broker = QuicBroker::start(&format!("{QUIC}max_connections = 1\n"));
    let (mut first, _connection) = broker.client("first");
    let second = broker.dial();
    let (mut client, reason) = second.request(&connect("second"));
    assert_eq!(reason, ReasonCode::QuotaExceeded);
    client.expect_close();
    let closed = second.closed();
    assert!(matches!(closed, ConnectionError::ApplicationClosed(_)));

    let _successor = broker.client("first");
    first.expect_end(ReasonCode::SessionTakenOver);
}

#[test]
fn a_banned_address_is_refused_before_the_handshake() {
    let broker = QuicBroker::start(QUIC);
    let ban = r#"{"kind": "address", "value": "127.0.0.1", "reason": "test"}"#;
    assert_eq!(broker.daemon.http("POST", "/api/v1/bans", ban).0, 200);
    let refused = QuicConnection::open(broker.daemon.listener(0), broker.authority.client(None));
    assert!(matches!(refused, Err(ConnectionError::ConnectionClosed(_))));
}

#[test]
fn clients_above_the_handshake_rate_still_connect() {
    let broker = QuicBroker::start(&format!("limits.handshakes_per_second = 4\n{QUIC}"));
    let connections: Vec<_> = (0..6).map(|_| broker.dial()).collect();
    for connection in &connections {
        connection.accepted(&connect("")).ping();
    }
}

#[test]
fn the_will_is_published_if_the_connection_ends_without_disconnect() {
    let broker = QuicBroker::start(&format!("{QUIC}{LISTENER}"));
    let mut watcher = broker.tcp_client("watcher");
    watcher.subscribe("will", Qos::AtMostOnce);

    let closing = broker.dial();
    let _client = closing.accepted(&with_will("closes"));
    closing.connection.close(0_u32.into(), b"");
    watcher.expect_message("will", b"closes");

    broker.dial().accepted(&with_will("finishes")).lose();
    watcher.expect_message("will", b"finishes");

    let mut silent = broker.dial().accepted(&Connect {
        keep_alive: 1,
        ..with_will("is silent")
    });
    silent.expect_end(ReasonCode::KeepAliveTimeout);
    watcher.expect_message("will", b"is silent");
}

#[test]
fn packets_are_handled_although_the_client_closes_the_connection_at_once() {
    let mut broker = QuicBroker::start(&format!("{QUIC}{LISTENER}"));
    let mut watcher = broker.tcp_client("watcher");
    watcher.subscribe("#", Qos::AtMostOnce);
    let publish = Publish {
        topic: "last",
        ..Publish::default()
    };
    let mut bytes = Vec::new();
    for packet in [
        Packet::Connect(with_will("hasty")),
        Packet::Publish(publish),
        Packet::Disconnect(Disconnect::default()),
    ] {
        encode(&packet, Version::Mqtt5, &mut bytes).unwrap();
    }
    let quic = broker.dial();
    wait(async {
        let (mut send, _receive) = quic.connection.open_bi().await.unwrap();
        send.write_all(&bytes).await.unwrap();
        send.finish().unwrap();
        // The result doesn't matter: the broker may close the connection before it acknowledges the bytes.
        let _ = send.stopped().await;
        quic.connection.close(0_u32.into(), b"");
    });
    watcher.expect_message("last", b"");
    let line = broker.daemon.expect_log("client disconnected");
    assert!(line.contains("disconnected normally"), "{line}");
    watcher.ping();
}

#[test]
fn a_client_certificate_provides_the_user_name() {
    let mut broker = QuicBroker::start(&format!(
        "{QUIC}tls.client_ca = [\"{{dir}}/ca.pem\"]\ntls.require_client_certificate = true\n\
         access.use_identity_as_username = true\n"
    ));
    let address = broker.daemon.listener(0);
    let quic = QuicConnection::open(address, broker.authority.client(Some("sensor"))).unwrap();
    quic.accepted(&connect("with certificate")).ping();
    let line = broker.daemon.expect_log("client connected");
    assert!(line.contains("user=\"sensor\""), "{line}");

    // In TLS 1.3, the client's handshake ends before the server has checked the certificate.
    let _without = QuicConnection::open(address, broker.authority.client(None));
    let line = broker.daemon.expect_log("handshake failed");
    assert!(line.contains("no certificates"), "{line}");
}
