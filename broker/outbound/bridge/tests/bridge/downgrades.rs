//! Tests bridges to brokers that support fewer MQTT features than the bridge wants to use.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};

use dunlin_bridge::{BridgeSettings, Direction, Qos, Version};
use dunlin_codec::{Decoded, Packet, decode};
use dunlin_session::client::Options;
use dunlin_testkit::Mosquitto;

use crate::brokers::{Dunlin, RunningBridge, bridge, rule};
use crate::client::{TIMEOUT, TestClient};

/// A broker that supports one MQTT version, and reports QoS and RETAIN of each message it accepts.
struct LimitedBroker {
    port: u16,
    taken: Receiver<(Qos, bool)>,
}

impl LimitedBroker {
    /// Starts a broker that closes the connection on messages with QoS 2 or RETAIN.
    fn start(version: Version) -> LimitedBroker {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("a port").port();
        let (sender, taken) = channel();
        std::thread::spawn(move || {
            let mut known = 0;
            for stream in listener.incoming() {
                // Ignore errors, because the bridge may have closed the connection.
                let _ = serve(stream.expect("a connection"), version, &mut known, &sender);
            }
        });
        LimitedBroker { port, taken }
    }
}

fn serve(
    mut stream: TcpStream,
    version: Version,
    known: &mut u8,
    taken: &Sender<(Qos, bool)>,
) -> std::io::Result<()> {
    let (mut input, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let count = stream.read(&mut buffer)?;
        if count == 0 {
            return Ok(());
        }
        input.extend_from_slice(&buffer[..count]);
        while let Ok(Decoded::Packet { packet, length }) = decode(&input, version, 1 << 20) {
            let answer = match &packet {
                Packet::Connect(connect) if connect.version != version => vec![0x20, 2, 0, 1],
                Packet::Connect(_) if version == Version::Mqtt5 => {
                    // Set Session Present in the CONNACK of all connections except the first.
                    *known += 1;
                    vec![0x20, 3, (*known > 1).into(), 0, 0]
                }
                Packet::Connect(_) => vec![0x20, 2, 0, 0],
                Packet::Publish(publish) if publish.qos == Qos::ExactlyOnce => vec![0xE0, 1, 0x9B],
                Packet::Publish(publish) if publish.retain => vec![0xE0, 1, 0x9A],
                Packet::Publish(publish) => {
                    // Sending fails if the test has ended.
                    let _ = taken.send((publish.qos, publish.retain));
                    let id = publish.packet_id.map_or(0, |id| id.get()).to_be_bytes();
                    vec![0x40, 2, id[0], id[1]]
                }
                _ => Vec::new(),
            };
            stream.write_all(&answer)?;
            if matches!(answer[..], [0xE0, ..] | [0x20, 2, 0, 1]) {
                return Ok(());
            }
            input.drain(..length);
        }
    }
}

#[test]
fn mqtt_3_is_used_for_brokers_without_mqtt_5() {
    let near = Dunlin::start();
    let far = LimitedBroker::start(Version::Mqtt311);
    let rules = vec![rule("t", Direction::Out, Qos::AtLeastOnce, "", "")];
    let settings = BridgeSettings {
        notifications: false,
        ..bridge("old", far.port, rules)
    };
    assert_eq!(settings.version, Version::Mqtt5);
    let _running = RunningBridge::start_connected(settings, near.socket());
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    here.publish("t", b"1", Qos::AtLeastOnce, false);
    let taken = far.taken.recv_timeout(TIMEOUT);
    assert_eq!(taken, Ok((Qos::AtLeastOnce, false)));
}

#[test]
fn messages_are_downgraded_after_the_broker_closes_the_connection() {
    let near = Dunlin::start();
    let far = LimitedBroker::start(Version::Mqtt5);
    let rules = vec![rule("t", Direction::Out, Qos::ExactlyOnce, "", "")];
    let settings = BridgeSettings {
        notifications: false,
        ..bridge("picky", far.port, rules)
    };
    let _running = RunningBridge::start_connected(settings, near.socket());
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    here.publish("t", b"1", Qos::ExactlyOnce, true);
    let taken = far.taken.recv_timeout(TIMEOUT);
    assert_eq!(taken, Ok((Qos::AtLeastOnce, false)));
}

#[test]
fn a_refused_will_is_downgraded() {
    let near = Dunlin::start();
    for refuses in ["max_qos 0", "retain_available false"] {
        let far = Mosquitto::start(&format!("allow_anonymous true\n{refuses}\n"));
        let name = refuses.replace(' ', "-");
        let rules = vec![rule("t", Direction::Out, Qos::AtLeastOnce, "", "")];
        let running = RunningBridge::start_connected(bridge(&name, far.port, rules), near.socket());
        let mut here = TestClient::connect_unix(&near.socket(), Options::default());
        let mut there = TestClient::connect_tcp(far.port, Options::default());
        there.subscribe("t", Qos::AtMostOnce);
        here.publish("t", b"1", Qos::AtLeastOnce, true);
        assert_eq!(there.next().payload, b"1", "{refuses}");
        running.stop().expect("no error");
    }
}
