//! MQTT over QUIC with aioquic, flowsdk, `dunlin pub` and `dunlin sub`.

use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use dunlin_testkit::tls::Identity;
use dunlin_testkit::{Program, installed, script};

use crate::broker::{Broker, dunlin_command, temp_dir};
use crate::tls::{listener, write_certificates};

const QUIC: &str = "protocol = \"quic\"";

/// Starts a broker with two QUIC listeners, of which the second requires client certificates. Also returns the
/// directory with the certificates.
fn start_broker() -> (Broker, PathBuf) {
    let directory = temp_dir();
    write_certificates(&directory);
    let path = directory.path().to_owned();
    let strict =
        format!("{QUIC}\ntls.client_ca = [\"ca.pem\"]\ntls.require_client_certificate = true");
    let toml = listener(QUIC) + &listener(&strict);
    (Broker::with_config(directory, &toml, 2), path)
}

/// Runs a `dunlin` command in the directory with the certificates. Spaces separate the `arguments`.
fn dunlin(directory: &Path, arguments: &str) -> Program {
    let mut command = dunlin_command();
    Program::start(command.args(arguments.split(' ')).current_dir(directory))
}

/// Runs a test of the script `quic.py`, and returns the broker.
fn aioquic(test: &str) -> Broker {
    let (broker, directory) = start_broker();
    let mut command = Command::new(installed("aioquic/bin/python"));
    command.arg(script("quic.py")).arg(broker.port(0));
    command.arg(directory.join("ca.pem")).arg(test);
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
    broker
}

#[test]
fn aioquic_exchanges_messages() {
    aioquic("messages");
}

#[test]
fn aioquic_cannot_open_a_second_stream() {
    let mut broker = aioquic("second_stream");
    broker.program().signal("TERM");
    broker.program().line_with("stopped");
    let lines = broker.program().output().iter();
    assert_eq!(
        lines
            .filter(|it| it.contains("waits for a second stream"))
            .count(),
        1
    );
}

#[test]
fn aioquic_resumes_without_early_data() {
    aioquic("no_early_data");
}

#[test]
fn aioquic_survives_address_changes() {
    aioquic("address_change");
}

#[test]
fn flowsdk_exchanges_messages() {
    // flowsdk only tries the first address of a host name, so the certificate is for an IP address.
    let directory = temp_dir();
    Identity::self_signed("127.0.0.1").write(&directory, "server.pem", "server.key");
    let certificate = directory.path().join("server.pem");
    let broker = Broker::with_config(directory, &listener(QUIC), 1);
    let mut command = Command::new(installed("flowsdk/flowsdk-client"));
    command.arg(broker.address().to_string()).arg(certificate);
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
}

#[test]
fn pub_and_sub_exchange_messages() {
    let (broker, directory) = start_broker();
    let (port, strict) = (broker.port(0), broker.port(1));
    let url = format!("quic://localhost:{port}/t");
    let sub = format!("sub -L {url} --cafile ca.pem -q 2 -C 3 -d -F >%q%p");
    let mut subscriber = dunlin(&directory, &sub);
    subscriber.line_with("Subscribed");
    for (qos, options) in [
        format!("-L {url}"),
        format!("--quic -h 127.0.0.1 -p {port} -t t --insecure -V 311"),
        format!("--quic -h localhost -p {strict} -t t --cert client.pem --key client.key"),
    ]
    .iter()
    .enumerate()
    {
        let publish = format!("pub {options} --cafile ca.pem -q {qos} -m hello");
        dunlin(&directory, &publish).succeed();
        assert_eq!(subscriber.line_with(">"), format!(">{qos}hello"));
    }
    subscriber.succeed();
}

#[test]
fn pub_sends_its_last_packets_despite_packet_loss() {
    let (mut broker, directory) = start_broker();
    let common = "--quic -h 127.0.0.1 --cafile ca.pem --insecure -t t";
    let sub = format!("sub {common} -p {} -d -F >%l", broker.port(0));
    let mut subscriber = dunlin(&directory, &sub);
    subscriber.line_with("Subscribed");
    std::fs::write(directory.join("payload"), [0; 30_000]).expect("a file");
    let relay = start_lossy_relay(broker.address());
    let publish = format!("pub {common} -p {relay} -i lossy -f payload");
    dunlin(&directory, &publish).succeed();
    assert_eq!(subscriber.line_with(">"), ">30000");
    let line = broker.program().line_with("disconnected normally");
    assert!(line.contains("lossy"), "{line}");
}

/// Relays the datagrams of one client, and drops every fourth one on its way to the broker. Returns the relay's port.
fn start_lossy_relay(broker: SocketAddr) -> u16 {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let port = socket.local_addr().expect("an address").port();
    let idle_timeout = Some(Duration::from_secs(120));
    socket.set_read_timeout(idle_timeout).expect("a timeout");
    thread::spawn(move || {
        let (mut buffer, mut client, mut from_client) = ([0; 2048], None, 0);
        while let Ok((length, sender)) = socket.recv_from(&mut buffer) {
            let receiver = if sender == broker {
                client
            } else if length == 0 {
                // The client checks from another socket whether the port is closed.
                None
            } else {
                client = Some(sender);
                from_client += 1;
                (from_client % 4 != 0).then_some(broker)
            };
            if let Some(receiver) = receiver {
                socket
                    .send_to(&buffer[..length], receiver)
                    .expect("a datagram");
            }
        }
    });
    port
}

#[test]
fn pub_explains_failures() {
    let (broker, directory) = start_broker();
    let (port, strict) = (broker.port(0), broker.port(1));
    // A socket that is connected to itself reserves its port, but is closed for all other senders.
    let reserved = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let closed = reserved.local_addr().expect("an address");
    reserved.connect(closed).expect("a connection");
    let trusted = "--cafile ca.pem -h 127.0.0.1 --insecure";
    for (options, advice) in [
        (
            format!("-p {port} -h 127.0.0.1 --cafile other.pem"),
            "set its CA certificate with --cafile",
        ),
        (
            format!("-p {port} -h 127.0.0.1 --cafile ca.pem"),
            "is only valid for localhost; use one of these names with -h",
        ),
        (
            format!("-p {strict} {trusted}"),
            "set a client certificate with --cert and --key",
        ),
        (
            format!("-p {port} {trusted} --tls-alpn h3"),
            "doesn't support the requested application protocol",
        ),
        (
            format!("-p {} {trusted}", closed.port()),
            "nothing listens on this UDP port",
        ),
        (format!("-L mqtts://127.0.0.1:{port}"), "use a quic:// URL"),
        ("--unix socket".to_owned(), "cannot be used with"),
    ] {
        let output = dunlin(&directory, &format!("pub --quic -t t -m m {options}")).fail();
        assert!(output.contains(advice), "{options}: {output}");
    }
}
