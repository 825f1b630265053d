//! Message delivery by `dunlin pub` while the broker is temporarily unavailable.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use clap::Parser;
use dunlin_client::Publish;

const CONNACK: &[u8] = &[0x20, 3, 0, 0, 0];
const SERVER_UNAVAILABLE: &[u8] = &[0x20, 3, 0, 0x88, 0];

#[derive(Parser)]
struct Tool {
    #[command(flatten)]
    publish: Publish,
}

/// Reads an MQTT packet. All packets in these tests are shorter than 128 bytes, so their length is a single byte.
fn packet(stream: &mut TcpStream) -> Vec<u8> {
    let mut head = [0; 2];
    stream.read_exact(&mut head).expect("a packet");
    let mut rest = vec![0; head[1].into()];
    stream.read_exact(&mut rest).expect("a packet");
    [&head, &rest[..]].concat()
}

/// Accepts a client, reads its CONNECT and sends the given CONNACK.
fn answer(listener: &TcpListener, connack: &[u8]) -> TcpStream {
    let (mut stream, _) = listener.accept().expect("a client");
    packet(&mut stream);
    stream.write_all(connack).expect("the client is connected");
    stream
}

#[test]
fn unacknowledged_messages_are_resent_after_reconnect() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("a port").port().to_string();
    let broker = thread::spawn(move || {
        let lost = packet(&mut answer(&listener, CONNACK));
        // Simulates a node that closes new connections while it is being drained, then one that is unavailable because
        // it is disconnected from the cluster.
        drop(listener.accept().expect("a client"));
        answer(&listener, SERVER_UNAVAILABLE);
        let mut stream = answer(&listener, CONNACK);
        let sent = packet(&mut stream);
        // In the PUBLISH, the packet ID follows the topic "t".
        let puback = [0x40, 2, sent[5], sent[6]];
        stream.write_all(&puback).expect("the client is connected");
        assert_eq!(packet(&mut stream)[0], 0xE0, "DISCONNECT");
        [lost, sent].map(|publish| publish.ends_with(b"kept"))
    });
    let arguments = ["pub", "-h", "127.0.0.1", "-p", &port, "-V", "5"];
    let message = ["-t", "t", "-m", "kept", "-q", "1"];
    let tool = Tool::parse_from(arguments.iter().chain(&message));
    assert_eq!(tool.publish.run(), Ok(()));
    assert_eq!(broker.join().expect("no panic"), [true, true]);
}

#[test]
fn first_connection_failure_is_fatal() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("a port").port().to_string();
    let broker = thread::spawn(move || answer(&listener, SERVER_UNAVAILABLE));
    let tool = Tool::parse_from(["pub", "-h", "127.0.0.1", "-p", &port, "-t", "t", "-n"]);
    assert!(tool.publish.run().is_err());
    broker.join().expect("no panic");
}
