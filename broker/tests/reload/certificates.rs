//! Certificates that are replaced while clients are connected.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use dunlin_codec::{Connect, Packet, Version, encode};
use dunlin_testkit::tls::{Identity, client_trusting};
use dunlin_testkit::{Daemon, dial};
use rustix::process::Signal;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, RootCertStore, StreamOwned};

type Tls = StreamOwned<ClientConnection, TcpStream>;

/// Connects a client that trusts only this certificate, and receives the CONNACK.
fn connect(daemon: &Daemon, trusted: &Identity) -> std::io::Result<Tls> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.certificate_der()).expect("a certificate");
    let config = client_trusting(roots).with_no_client_auth();
    let name = ServerName::try_from("localhost").expect("a name");
    let client = ClientConnection::new(Arc::new(config), name).expect("a configuration");
    let mut stream = StreamOwned::new(client, dial(daemon.listener(0)));
    let connect = Connect {
        version: Version::Mqtt311,
        client_id: "",
        clean_start: true,
        ..Connect::default()
    };
    let mut bytes = Vec::new();
    encode(&Packet::Connect(connect), Version::Mqtt311, &mut bytes).expect("it has an encoding");
    stream.write_all(&bytes)?;
    let mut connack = [0; 4];
    stream.read_exact(&mut connack)?;
    assert_eq!(connack, [0x20, 2, 0, 0]);
    Ok(stream)
}

fn ping(stream: &mut Tls) {
    stream.write_all(&[0xC0, 0]).expect("it reads");
    let mut answer = [0; 2];
    stream.read_exact(&mut answer).expect("it answers");
    assert_eq!(answer, [0xD0, 0]);
}

#[test]
fn new_connections_use_a_new_certificate() {
    let (first, second) = (
        Identity::self_signed("localhost"),
        Identity::self_signed("localhost"),
    );
    let directory = tempfile::tempdir().expect("a directory");
    first.write(&directory, "certificate.pem", "key.pem");
    let toml = "[[listeners]]\naddress = \"127.0.0.1:0\"\n\
                tls = { certificate = \"{dir}/certificate.pem\", key = \"{dir}/key.pem\" }\n";
    let mut daemon = Daemon::prepared(directory, toml);
    let mut stays = connect(&daemon, &first).expect("the first certificate");

    // The broker rejects a certificate without the matching key, and keeps the previous certificate.
    daemon.write("certificate.pem", &second.certificate);
    daemon.signal(Signal::HUP);
    daemon.expect_log("reload refused");
    connect(&daemon, &first).expect("the first certificate");

    daemon.write("key.pem", &second.key);
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    connect(&daemon, &second).expect("the second certificate");
    assert!(connect(&daemon, &first).is_err());
    ping(&mut stays);
}
