//! Clients that move to another address. On Linux, all addresses in 127.0.0.0/8 belong to the loopback interface.

use std::net::SocketAddr;
use std::process::Command;

use dunlin_codec::{Packet, Publish, Qos, ReasonCode, Version, encode};
use dunlin_testkit::{Client, LISTENER, Program, run_isolated};

use crate::connections::with_will;
use crate::fixture::{QUIC, QuicBroker, connect, wait};

pub fn ban(broker: &QuicBroker, address: &str) {
    let ban = format!(r#"{{"kind": "address", "value": "{address}", "reason": "test"}}"#);
    assert_eq!(broker.daemon.http("POST", "/api/v1/bans", &ban).0, 200);
}

/// Waits until the API shows this address for the client "mobile". The broker returns to the previous address for a
/// moment if the client is slow to confirm the new one.
fn expect_api_address(broker: &QuicBroker, client: &mut Client, address: SocketAddr) {
    let is_shown = (0..100).any(|_| {
        client.ping();
        let (_, details) = broker.daemon.http("GET", "/api/v1/clients/mobile", "");
        details.contains(&address.to_string())
    });
    assert!(is_shown, "the API never shows {address}");
}

#[test]
fn a_connection_survives_a_move_and_has_the_new_address() {
    let mut broker = QuicBroker::start(QUIC);
    let (mut client, quic) = broker.client("mobile");
    client.subscribe("a", Qos::AtLeastOnce);

    let new_port = quic.move_to([127, 0, 0, 1]);
    expect_api_address(&broker, &mut client, new_port);

    // The broker notices the move although the client sends no MQTT packet.
    let new_host = quic.move_to([127, 0, 0, 2]);
    let line = broker.daemon.expect_log("client address changed");
    assert!(line.contains(&format!(" address={new_host}")), "{line}");
    expect_api_address(&broker, &mut client, new_host);

    ban(&broker, "127.0.0.1");
    client.publish("a", b"moved", Qos::AtLeastOnce);
    client.expect_message("a", b"moved");
    ban(&broker, "127.0.0.2");
    client.expect_end(ReasonCode::AdministrativeAction);
    let line = broker.daemon.expect_log("client disconnected");
    assert!(line.contains(&format!(" address={new_host}")), "{line}");
}

#[test]
fn packets_from_a_banned_address_are_not_handled() {
    let broker = QuicBroker::start(&format!("{QUIC}{LISTENER}"));
    let mut watcher = broker.tcp_client("watcher");
    watcher.subscribe("#", Qos::AtMostOnce);
    ban(&broker, "127.0.0.2");
    let quic = broker.dial();
    let mut client = quic.accepted(&with_will("mobile"));
    quic.move_to([127, 0, 0, 2]);
    client.send_if_there(&Packet::Publish(Publish {
        topic: "after the move",
        ..Publish::default()
    }));
    client.expect_end(ReasonCode::AdministrativeAction);
    watcher.expect_message("will", b"mobile");
}

#[test]
fn a_client_that_moves_before_connect_is_refused() {
    let mut broker = QuicBroker::start(&format!("{QUIC}{LISTENER}"));
    let mut watcher = broker.tcp_client("watcher");
    watcher.subscribe("#", Qos::AtMostOnce);
    ban(&broker, "127.0.0.2");
    let publish = Publish {
        topic: "after the move",
        ..Publish::default()
    };
    let mut bytes = Vec::new();
    for packet in [
        Packet::Connect(with_will("mobile")),
        Packet::Publish(publish),
    ] {
        encode(&packet, Version::Mqtt5, &mut bytes).unwrap();
    }
    let quic = broker.dial();
    let (mut send, _receive) = wait(quic.connection.open_bi()).unwrap();
    wait(send.write_all(&bytes[..1])).unwrap();
    // The connection is counted when the broker has completed the handshake. An earlier move would prevent that.
    broker.daemon.expect_metric("connections", 2);
    quic.move_to([127, 0, 0, 2]);
    wait(send.write_all(&bytes[1..])).unwrap();
    broker
        .daemon
        .expect_log("changed its address before CONNECT");
    // Neither the message nor the will has arrived before this one.
    watcher.publish("later", b"", Qos::AtMostOnce);
    watcher.expect_message("later", b"");
}

#[test]
fn the_limit_per_address_counts_the_new_address() {
    let mut broker = QuicBroker::start(&format!("limits.connections_per_address = 1\n{QUIC}"));
    let (mut first, first_quic) = broker.client("first");
    first_quic.move_to([127, 0, 0, 2]);
    broker.daemon.expect_log("client address changed");

    let second_quic = broker.dial();
    let mut second = second_quic.accepted(&connect("second"));
    second_quic.move_to([127, 0, 0, 2]);
    second.expect_end(ReasonCode::QuotaExceeded);

    // A new port doesn't count as another connection.
    first_quic.move_to([127, 0, 0, 2]);
    first.ping();
}

#[test]
fn a_local_anonymous_client_may_not_move_to_a_remote_address() {
    let test = "moves::a_local_anonymous_client_may_not_move_to_a_remote_address";
    run_isolated(test, move_to_a_remote_address);
}

fn move_to_a_remote_address() {
    let script = "ip link set lo up && ip address add 192.0.2.7/32 dev lo";
    Program::start(Command::new("sh").args(["-c", script])).succeed();
    let broker = QuicBroker::start(&format!("{QUIC}{LISTENER}"));
    let mut watcher = broker.tcp_client("watcher");
    watcher.subscribe("#", Qos::AtMostOnce);
    let quic = broker.dial();
    let mut client = quic.accepted(&with_will("mobile"));
    quic.move_to([192, 0, 2, 7]);
    client.expect_end(ReasonCode::NotAuthorized);
    // A client that has lost its access publishes no will.
    watcher.ping();

    let open = QuicBroker::start(&format!("access.allow_anonymous = true\n{QUIC}"));
    let (mut client, quic) = open.client("mobile");
    quic.move_to([192, 0, 2, 7]);
    client.ping();
}
