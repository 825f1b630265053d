//! Log messages about refused clients, messages and subscriptions. Repeated events are logged once and then counted.

use std::io::{Read, Write};
use std::net::SocketAddr;

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, dial};
use rustix::process::Signal;

use crate::queues::publish;

fn with_rules() -> Daemon {
    let directory = tempfile::tempdir().expect("a directory");
    let rules = "user ada\ntopic readwrite home/#\ntopic deny home/safe\n";
    std::fs::write(directory.path().join("acl"), rules).expect("a file");
    let access = "access.acl_file = \"{dir}/acl\"\naccess.allow_anonymous = true\n";
    Daemon::prepared(directory, &format!("{access}{LISTENER}"))
}

fn ada(daemon: &Daemon) -> Client {
    daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "pump",
        clean_start: true,
        username: Some("ada"),
        ..Connect::default()
    })
}

#[test]
fn messages_denied_by_rules() {
    let mut daemon = with_rules();
    let mut client = ada(&daemon);
    for n in 1..=100 {
        let denied = publish(&mut client, "home/safe", b"x", n);
        assert_eq!(denied, ReasonCode::NotAuthorized);
    }
    let line = daemon.expect_log("publish denied");
    for part in [
        "client_id=\"pump\" user=\"ada\" address=127.0.0.1 ",
        "topic=\"home/safe\"",
        "/acl:3: this rule denies it",
    ] {
        assert!(line.contains(part), "{part}: {line}");
    }
    publish(&mut client, "office", b"x", 1);
    let line = daemon.expect_log("publish denied");
    assert!(
        line.contains("/acl: no rule allows this user to write it"),
        "{line}"
    );

    client.subscribe("office/#", Qos::AtMostOnce);
    daemon.expect_log("subscription without effect");
    client.subscribe("+/safe", Qos::AtMostOnce);
    // After a reload, the broker logs each denied publish again, because the access rules may have changed.
    daemon.signal(Signal::HUP);
    daemon.expect_log("publish denied, 99 more");
    publish(&mut client, "home/safe", b"x", 1);
    let line = daemon.expect_log("publish denied");
    assert!(line.contains("acl:3"), "{line}");
}

#[test]
fn refused_clients() {
    let mut daemon = Daemon::with("access.allow_anonymous = false\n");
    for _ in 0..3 {
        let (_, reason) = daemon.ask(&Connect {
            version: Version::Mqtt5,
            client_id: "pump",
            clean_start: true,
            username: Some("eve"),
            ..Connect::default()
        });
        assert_eq!(reason, ReasonCode::NotAuthorized);
    }
    let line = daemon.expect_log("client refused");
    let who = "client_id=\"pump\" user=\"eve\" address=127.0.0.1 ";
    assert!(line.contains(who), "{line}");
    assert!(line.contains("with `dunlin passwd`"), "{line}");
    daemon.signal(Signal::TERM);
    daemon.expect_log("client refused, 2 more");
}

#[test]
fn clients_at_the_wrong_port() {
    let mut daemon = Daemon::start(&format!("{LISTENER}{LISTENER}protocol = \"websockets\"\n"));
    let (mqtt, websocket) = (daemon.listener(0), daemon.listener(1));
    let mut say = |to: SocketAddr, first: &[u8], expected: &str| {
        let mut socket = dial(to);
        socket.write_all(first).expect("it is open");
        // Read the broker's answer, if there is any, until it closes the connection.
        let _ = socket.read_to_end(&mut Vec::new());
        daemon.expect_log(expected);
    };
    let tls = b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03";
    say(mqtt, tls, "the client uses TLS, but this listener does not");
    say(
        mqtt,
        b"GET / HTTP/1.1\r\n\r\n",
        "the client uses HTTP, but this listener expects MQTT",
    );
    say(
        websocket,
        b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0",
        "uses MQTT without WebSocket",
    );
}
