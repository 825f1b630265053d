//! Restarts of both brokers while a bridge forwards messages: acknowledged messages are not lost.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::time::Duration;

use dunlin_codec::{Connect, Packet, PacketId, Property, Publish, Qos, Version, encode};
use dunlin_testkit::{Client, Daemon, LISTENER, Mosquitto, properties};

use super::strict_broker::{Reaction, StrictBroker};
use super::{CONNECTED, bridge, bridged};

/// Number of messages published in each phase of a test.
const MESSAGES: usize = 200;

/// Connects to the remote broker with a persistent session, which queues forwarded messages while the client is
/// offline.
fn subscriber(far: &Mosquitto) -> Client {
    let properties = properties(&[Property::SessionExpiryInterval(300)]);
    let (client, _) = Client::request_over(
        far.dial(),
        &Connect {
            version: Version::Mqtt5,
            client_id: "reader",
            properties: properties.as_properties(),
            ..Connect::default()
        },
    );
    client
}

/// Receives and acknowledges messages until the payload `last`. Counts in `seen` how often each payload arrived.
fn drain(client: &mut Client, seen: &mut HashMap<Vec<u8>, usize>, last: &[u8]) {
    loop {
        let frame = client.receive();
        if let Packet::Pubrel(ack) = frame.packet() {
            client.pubcomp(ack.packet_id);
            continue;
        }
        let publish = frame.publish();
        *seen.entry(publish.payload.to_vec()).or_default() += 1;
        match (publish.qos, publish.packet_id) {
            (Qos::AtLeastOnce, Some(id)) => client.puback(id),
            (Qos::ExactlyOnce, Some(id)) => client.pubrec(id),
            _ => {}
        }
        if publish.payload == last {
            return;
        }
    }
}

fn publish(near: &Daemon, half: &str, qos: Qos) {
    let mut client = near.client("writer");
    for n in 0..MESSAGES {
        let payload = format!("{half} {n}");
        client.publish("both/x", payload.as_bytes(), qos);
    }
}

fn crossing(qos: Qos, disturb: impl FnOnce(&mut Daemon, &mut Mosquitto)) {
    let mut far = Mosquitto::open();
    let topics = format!("{{ filter = \"both/#\", qos = {} }}", qos as u8);
    let bridge = bridge(far.port, "", &topics);
    let mut near = Daemon::start(&format!("{LISTENER}{bridge}"));
    near.expect_metric(CONNECTED, 1);
    subscriber(&far).subscribe("both/#", qos);
    publish(&near, "first", qos);
    disturb(&mut near, &mut far);
    publish(&near, "second", qos);
    publish(&near, "last", qos);
    let mut seen = HashMap::new();
    let last = format!("last {}", MESSAGES - 1);
    drain(&mut subscriber(&far), &mut seen, last.as_bytes());
    for half in ["first", "second", "last"] {
        for n in 0..MESSAGES {
            let payload = format!("{half} {n}");
            assert!(seen.contains_key(payload.as_bytes()), "{payload} is lost");
        }
    }
}

#[test]
fn the_remote_broker_restarts() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        crossing(qos, |near, far| {
            far.stop();
            publish(near, "away", qos);
            far.start_again();
            near.expect_metric(CONNECTED, 1);
        });
    }
}

#[test]
fn the_local_broker_crashes() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        crossing(qos, |near, far| {
            far.stop();
            publish(near, "away", qos);
            near.crash();
            far.start_again();
            near.start_again();
        });
    }
}

#[test]
fn an_outgoing_qos_2_message_is_not_repeated_after_a_crash() {
    let (has_arrived, arrival) = channel();
    let (resume, resumed) = channel::<()>();
    let far = StrictBroker::start(Version::Mqtt5, true, move |packet| {
        if matches!(packet, Packet::Publish(publish) if publish.payload == b"first") {
            // Accepts the message only when the bridge can't get the answer.
            let _ = has_arrived.send(());
            let _ = resumed.recv();
        }
        Reaction::Accept
    });
    let mut near = bridged(far.port, "", "{ filter = \"t\", qos = 2 }");
    near.expect_metric(CONNECTED, 1);
    // The topic and the mark of the session.
    near.expect_metric("subscriptions", 2);
    near.client("here").publish("t", b"first", Qos::ExactlyOnce);
    let timeout = Duration::from_secs(60);
    arrival.recv_timeout(timeout).expect("the message");
    near.crash();
    drop(resume);
    near.start_again();
    near.client("here").publish("t", b"last", Qos::ExactlyOnce);
    assert_eq!([far.next().0, far.next().0], ["first", "last"]);
}

/// Reads short packets from a bridge until one starts with this byte. Returns what follows its length.
fn expect_packet(far: &mut TcpStream, first_byte: u8) -> Vec<u8> {
    loop {
        let mut header = [0; 2];
        far.read_exact(&mut header).expect("a packet");
        assert!(header[1] < 0x80, "the length has one byte");
        let mut rest = vec![0; header[1].into()];
        far.read_exact(&mut rest).expect("a packet");
        if header[0] == first_byte {
            return rest;
        }
    }
}

#[test]
fn an_incoming_qos_2_message_is_not_repeated_after_a_crash() {
    const CONNECT: u8 = 0x10;
    const PUBREC: u8 = 0x50;
    const PUBREL: u8 = 0x62;
    const PUBCOMP: u8 = 0x70;
    const SUBSCRIBE: u8 = 0x82;
    let version = Version::Mqtt311;
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let accept = |has_session: bool| {
        let (mut far, _) = listener.accept().expect("the bridge");
        let timeout = Some(Duration::from_secs(60));
        far.set_read_timeout(timeout).expect("a socket");
        expect_packet(&mut far, CONNECT);
        let connack = [0x20, 2, u8::from(has_session), 0];
        far.write_all(&connack).expect("a socket");
        far
    };
    let publish = |far: &mut TcpStream, payload: &[u8], dup: bool| {
        let publish = Packet::Publish(Publish {
            topic: "t",
            payload,
            qos: Qos::ExactlyOnce,
            packet_id: Some(PacketId::MIN),
            dup,
            ..Publish::default()
        });
        let mut bytes = Vec::new();
        encode(&publish, version, &mut bytes).expect("a valid packet");
        far.write_all(&bytes).expect("a socket");
        if dup {
            // The SUBACK ends the retransmissions.
            let id = expect_packet(far, SUBSCRIBE);
            far.write_all(&[0x90, 3, id[0], id[1], 2])
                .expect("a socket");
        }
        expect_packet(far, PUBREC);
    };
    let port = listener.local_addr().expect("an address").port();
    let topics = "{ filter = \"t\", direction = \"in\", qos = 2 }";
    let mut near = bridged(port, "protocol_version = \"3.1.1\"", topics);
    let mut far = accept(false);
    near.expect_metric(CONNECTED, 1);
    let (mut reader, _) = Client::resuming(&near, version, "reader");
    reader.subscribe("t", Qos::AtLeastOnce);
    reader.disconnect();
    // The reader's topic and the mark of the bridge's session.
    near.expect_metric("subscriptions", 2);
    publish(&mut far, b"first", false);
    near.crash();
    near.start_again();

    // The remote broker acts as if the PUBREC was lost.
    let mut far = accept(true);
    publish(&mut far, b"first", true);
    far.write_all(&[PUBREL, 2, 0, 1]).expect("a socket");
    expect_packet(&mut far, PUBCOMP);
    publish(&mut far, b"last", false);
    let (mut reader, _) = Client::resuming(&near, version, "reader");
    let mut seen = HashMap::new();
    drain(&mut reader, &mut seen, b"last");
    assert_eq!(seen[&b"first"[..]], 1);
}

#[test]
fn a_clean_session_queues_no_messages_for_the_remote_broker() {
    for (more, expected) in [
        ("clean_session = true", &["before", "away", "after"][..]),
        ("local_clean_session = true", &["before", "after"]),
    ] {
        let mut far = Mosquitto::open();
        let bridge = bridge(far.port, more, "{ filter = \"x\", qos = 1 }");
        let near = Daemon::start(&format!("{LISTENER}{bridge}"));
        near.expect_metric(CONNECTED, 1);
        subscriber(&far).subscribe("x", Qos::AtLeastOnce);
        let mut here = near.client("here");
        here.publish("x", b"before", Qos::AtLeastOnce);
        let carried = "bridge_messages_total{bridge=\"cloud\",direction=\"out\"}";
        near.expect_metric(carried, 1);
        far.stop();
        near.expect_metric(CONNECTED, 0);
        // While the remote broker is down, publish more messages than the bridge keeps in memory.
        for _ in 0..300 {
            here.publish("x", b"away", Qos::AtLeastOnce);
        }
        far.start_again();
        near.expect_metric(CONNECTED, 1);
        here.publish("x", b"after", Qos::AtLeastOnce);
        let mut seen = HashMap::new();
        drain(&mut subscriber(&far), &mut seen, b"after");
        let mut seen: Vec<_> = seen.into_keys().collect();
        seen.sort_by_key(|payload| expected.iter().position(|one| one.as_bytes() == payload));
        let expected: Vec<_> = expected.iter().map(|one| one.as_bytes().to_vec()).collect();
        assert_eq!(seen, expected, "{more}");
    }
}
