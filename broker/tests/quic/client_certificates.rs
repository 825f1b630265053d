//! User names from alternative names, and revocation of connected clients, over QUIC, TLS and WSS.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{Connect, Properties, Property, Qos, ReasonCode, Version, Will};
use dunlin_testkit::tls::Identity;
use dunlin_testkit::{Client, Daemon, binary, dial, free_port, properties};
use rustls::{ClientConnection, StreamOwned};
use tempfile::TempDir;

use crate::fixture::{Authority, QuicConnection, connect};

const PUMP: &str = "spiffe://example.org/ns/plant/sa/pump";
const VALVE: &str = "spiffe://example.org/ns/plant/sa/valve";

/// Listeners with client certificates, numbered as in the configuration.
#[derive(Clone, Copy, PartialEq)]
enum Via {
    Quic,
    Tls,
    Wss,
}

/// Index of the listener without TLS.
const PLAIN: usize = 3;

/// Returns the listeners of [`Via`], which have the keys `keys`, and a listener without TLS.
fn listeners(keys: &str) -> String {
    let listener = |protocol| {
        format!(
            "[[listeners]]\naddress = \"127.0.0.1:0\"\nprotocol = \"{protocol}\"\n\
             tls.certificate = \"{{dir}}/server.pem\"\ntls.key = \"{{dir}}/server.key\"\n\
             tls.client_ca = [\"{{dir}}/ca.pem\"]\ntls.require_client_certificate = true\n\
             access.use_identity_as_username = \"spiffe\"\n{keys}\n"
        )
    };
    let secured = ["quic", "mqtt", "websockets"].map(listener).concat();
    format!("{secured}[[listeners]]\naddress = \"127.0.0.1:0\"\n")
}

fn with_crl() -> String {
    listeners("tls.crl = \"{dir}/crl.pem\"")
}

fn directory(authority: &Authority) -> TempDir {
    let directory = authority.directory();
    let list = authority.0.revocation_list(&[]);
    std::fs::write(directory.path().join("crl.pem"), list).unwrap();
    directory
}

fn revoke(daemon: &Daemon, authority: &Authority, serials: &[u64]) {
    daemon.write("crl.pem", &authority.0.revocation_list(serials));
    assert_eq!(daemon.http("POST", "/api/v1/reload", "").0, 200);
}

/// Connection whose TLS handshake is complete.
enum Secured {
    Quic(QuicConnection),
    /// Plain socket, whose bytes a thread passes through TLS.
    Tunnel(TcpStream),
}

impl Secured {
    fn open(daemon: &Daemon, via: Via, authority: &Authority, identity: &Identity) -> Self {
        let address = daemon.listener(via as usize);
        if via == Via::Quic {
            let config = authority.client_with(Some(identity));
            return Secured::Quic(QuicConnection::open(address, config).unwrap());
        }
        Secured::Tunnel(tunnel(
            address,
            authority.tls_client(Some(identity)),
            via == Via::Wss,
        ))
    }

    fn request(self, connect: &Connect<'_>) -> (Client, ReasonCode) {
        match self {
            Secured::Quic(quic) => quic.request(connect),
            Secured::Tunnel(socket) => {
                let (client, connack) = Client::request_over(socket, connect);
                (client, connack.connack().reason)
            }
        }
    }

    fn accepted(self, connect: &Connect<'_>) -> Client {
        let (client, reason) = self.request(connect);
        assert_eq!(reason, ReasonCode::Success);
        client
    }
}

fn tunnel(address: SocketAddr, config: rustls::ClientConfig, is_websocket: bool) -> TcpStream {
    let connection = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap());
    let mut tls = StreamOwned::new(connection.unwrap(), dial(address));
    tls.conn.complete_io(&mut tls.sock).unwrap();
    if is_websocket {
        let request = "GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                       Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Protocol: mqtt\r\n\r\n";
        tls.write_all(request.as_bytes()).unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            tls.read_exact(&mut byte).unwrap();
            response.extend(byte);
        }
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let near = dial(listener.local_addr().unwrap());
    let (mut far, _) = listener.accept().unwrap();
    for socket in [&far, &tls.sock] {
        socket
            .set_read_timeout(Some(Duration::from_millis(5)))
            .unwrap();
    }
    std::thread::spawn(move || -> Option<()> {
        let mut received = Vec::new();
        loop {
            let mut sent = read_available(&mut far)?;
            if is_websocket && !sent.is_empty() {
                // A binary frame whose mask is 0.
                sent.splice(..0, [0x82, 0x80 | sent.len() as u8, 0, 0, 0, 0]);
            }
            tls.write_all(&sent).ok()?;
            received.extend(read_available(&mut tls)?);
            if !is_websocket {
                far.write_all(&std::mem::take(&mut received)).ok()?;
            }
            while let [first, length, ref rest @ ..] = received[..]
                && let Some(payload) = rest.get(..length.into())
            {
                assert!(length < 126, "only short frames are supported");
                let is_close = first == 0x88;
                if is_close {
                    return None;
                }
                far.write_all(payload).ok()?;
                received.drain(..2 + usize::from(length));
            }
        }
    });
    near
}

/// Reads up to 125 bytes, which fit into a short WebSocket frame. Returns `None` at the end of the stream.
fn read_available(stream: &mut impl Read) -> Option<Vec<u8>> {
    let mut buffer = [0; 125];
    match stream.read(&mut buffer) {
        Ok(count @ 1..) => Some(buffer[..count].to_vec()),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            Some(Vec::new())
        }
        _ => None,
    }
}

/// Returns the CONNECT of a client with a persistent session and a will.
fn persistent<'a>(client_id: &'a str, expiry: Properties<'a>) -> Connect<'a> {
    Connect {
        clean_start: false,
        properties: expiry,
        will: Some(Will {
            topic: "wills",
            payload: b"gone",
            qos: Qos::AtMostOnce,
            retain: false,
            properties: Properties::default(),
        }),
        ..connect(client_id)
    }
}

fn will_watcher(daemon: &Daemon) -> Client {
    let (mut watcher, _) = Client::request_over(dial(daemon.listener(PLAIN)), &connect("watcher"));
    watcher.subscribe("wills", Qos::AtMostOnce);
    watcher
}

#[test]
fn a_spiffe_id_is_the_user_name_for_rules_and_bans() {
    let authority = Authority::new();
    let directory = authority.directory();
    let rules = format!(
        "pattern write users/%u/#\npattern write status/%c\nuser {PUMP}\ntopic write plant/pump/#\n"
    );
    std::fs::write(directory.path().join("acl"), rules).unwrap();
    let mut daemon = Daemon::prepared(directory, &listeners("access.acl_file = \"{dir}/acl\""));
    let open = |daemon: &Daemon, via, uris: &[&str]| {
        Secured::open(daemon, via, &authority, &authority.0.issue_uris(1, uris))
    };
    for via in [Via::Quic, Via::Tls, Via::Wss] {
        let mut pump = open(&daemon, via, &[PUMP]).accepted(&connect("pump"));
        pump.publish("plant/pump/speed", b"1", Qos::AtLeastOnce);
        pump.publish("status/pump", b"1", Qos::AtLeastOnce);
        let line = daemon.expect_log("client connected");
        assert!(line.contains(&format!("user=\"{PUMP}\"")), "{line}");
        pump.disconnect();
    }

    // A user name with `/` fills no `%u`. MQTT 3.1.1 has no other way to refuse a message than to drop it.
    let (mut watcher, _) = Client::request_over(dial(daemon.listener(PLAIN)), &connect("watcher"));
    watcher.subscribe("#", Qos::AtMostOnce);
    let old = Connect {
        version: Version::Mqtt311,
        ..connect("valve")
    };
    let mut valve = open(&daemon, Via::Tls, &[VALVE]).accepted(&old);
    for topic in [
        &format!("users/{VALVE}/a"),
        "plant/pump/speed",
        "status/valve",
    ] {
        valve.publish(topic, b"2", Qos::AtMostOnce);
    }
    watcher.expect_message("status/valve", b"2");

    let ban = format!(r#"{{"kind": "user", "value": "{VALVE}"}}"#);
    assert_eq!(daemon.http("POST", "/api/v1/bans", &ban).0, 200);
    valve.expect_close();
    let (_, reason) = open(&daemon, Via::Tls, &[VALVE]).request(&connect("valve"));
    assert_eq!(reason, ReasonCode::Banned);

    let (_, reason) = open(&daemon, Via::Tls, &[PUMP, VALVE]).request(&connect("both"));
    assert_eq!(reason, ReasonCode::BadUserNameOrPassword);
    daemon.expect_log("has 2 valid alternative names of the type URI");
}

#[test]
fn a_new_revocation_list_ends_the_connections_wills_and_sessions_of_its_clients() {
    let authority = Authority::new();
    let daemon = Daemon::prepared(directory(&authority), &with_crl());
    let mut watcher = will_watcher(&daemon);
    let expiry = properties(&[Property::SessionExpiryInterval(3600)]);
    let valid = authority.0.issue_uris(100, &[PUMP]);
    for (serial, via) in [(1, Via::Quic), (2, Via::Tls), (3, Via::Wss)] {
        let revoked = authority.0.issue_uris(serial, &[PUMP]);
        let open = |identity| Secured::open(&daemon, via, &authority, identity);
        let (client_id, offline_id) = (format!("pump-{serial}"), format!("offline-{serial}"));
        let mut client = open(&revoked).accepted(&persistent(&client_id, expiry.as_properties()));
        let mut offline = open(&revoked).accepted(&persistent(&offline_id, expiry.as_properties()));
        client.subscribe("jobs", Qos::AtLeastOnce);
        offline.subscribe("jobs", Qos::AtLeastOnce);
        offline.disconnect();
        let connecting = open(&revoked);
        let mut other = open(&valid).accepted(&connect("other"));

        revoke(&daemon, &authority, &[serial]);
        client.expect_end(ReasonCode::NotAuthorized);
        assert_eq!(
            connecting.request(&connect("late")).1,
            ReasonCode::NotAuthorized
        );
        other.publish("jobs", b"next", Qos::AtLeastOnce);
        other.disconnect();

        // With a new certificate, only the client that was offline still has its subscription.
        let mut offline = open(&valid).accepted(&persistent(&offline_id, expiry.as_properties()));
        offline.expect_message("jobs", b"next");
        offline.disconnect();
        let mut client = open(&valid).accepted(&persistent(&client_id, expiry.as_properties()));
        client.ping();
        client.disconnect();
        watcher.ping();
    }
}

#[test]
fn a_first_revocation_list_applies_to_clients_of_earlier_configurations() {
    let authority = Authority::new();
    let daemon = Daemon::prepared(directory(&authority), &listeners(""));
    let open = |serial| {
        Secured::open(
            &daemon,
            Via::Tls,
            &authority,
            &authority.0.issue_uris(serial, &[PUMP]),
        )
    };
    let mut first = open(1).accepted(&connect("first"));
    let mut second = open(2).accepted(&connect("second"));
    daemon.configure(&with_crl());
    revoke(&daemon, &authority, &[1]);
    first.expect_end(ReasonCode::NotAuthorized);
    second.ping();

    // Only the QUIC listener stays. A changed file is enough, without a request to reload.
    let all = with_crl();
    let quic = all.split("[[listeners]]").nth(1).unwrap();
    daemon.configure(&format!("[[listeners]]{quic}"));
    revoke(&daemon, &authority, &[1]);
    second.ping();
    daemon.write("crl.pem", &authority.0.revocation_list(&[1, 2]));
    second.expect_end(ReasonCode::NotAuthorized);
}

fn two_nodes(authority: &Authority) -> [Daemon; 2] {
    let first_directory = directory(authority);
    let mut init = Command::new(binary());
    init.args(["cluster", "init"]).current_dir(&first_directory);
    let output = String::from_utf8(init.output().unwrap().stdout).unwrap();
    let token = output.split("--token ").nth(1).unwrap().trim();
    let address = format!("127.0.0.1:{}", free_port());
    let toml = format!("cluster.address = \"{address}\"\n{}", with_crl());
    let owner = Daemon::prepared(first_directory, &toml);
    let toml = format!(
        "cluster.address = \"127.0.0.1:0\"\ncluster.join = [\"{address}\"]\ncluster.token = \"{token}\"\n{}",
        with_crl()
    );
    let relaying = Daemon::prepared(directory(authority), &toml);
    owner.expect_status("/readyz", 200);
    relaying.expect_status("/readyz", 200);
    [owner, relaying]
}

#[test]
#[cfg_attr(not(feature = "cluster"), ignore = "needs the feature `cluster`")]
fn the_node_with_the_session_disconnects_a_revoked_relayed_client() {
    let authority = Authority::new();
    let [owner, relaying] = two_nodes(&authority);
    let identity = authority.0.issue_uris(1, &[PUMP]);
    let expiry = properties(&[Property::SessionExpiryInterval(3600)]);
    let pump = persistent("pump", expiry.as_properties());
    let open = |daemon| Secured::open(daemon, Via::Tls, &authority, &identity);
    open(&owner).accepted(&pump).disconnect();
    let mut watcher = will_watcher(&owner);
    let mut client = open(&relaying).accepted(&pump);
    relaying.expect_metric("relays_opened_total", 1);
    revoke(&owner, &authority, &[1]);
    // On a slow machine, the session may have moved to the node of its client.
    revoke(&relaying, &authority, &[1]);
    client.expect_end(ReasonCode::NotAuthorized);
    watcher.ping();
}

#[test]
#[cfg_attr(not(feature = "cluster"), ignore = "needs the feature `cluster`")]
fn the_list_of_the_relaying_node_ends_the_connection_will_and_session_of_a_client() {
    let authority = Authority::new();
    let [owner, relaying] = two_nodes(&authority);
    let mut watcher = will_watcher(&owner);
    let expiry = properties(&[Property::SessionExpiryInterval(3600)]);
    let open = |daemon, via, serial| {
        let identity = authority.0.issue_uris(serial, &[PUMP]);
        Secured::open(daemon, via, &authority, &identity)
    };
    let relayed = |client_id: &str, via, serial| {
        let connect = persistent(client_id, expiry.as_properties());
        let mut client = open(&owner, via, serial).accepted(&connect);
        client.subscribe("jobs", Qos::AtLeastOnce);
        client.disconnect();
        open(&relaying, via, serial).accepted(&connect)
    };
    let mut valid = relayed("valid", Via::Tls, 100);
    for (serial, via) in [(1, Via::Quic), (2, Via::Tls), (3, Via::Wss)] {
        let client_id = format!("pump-{serial}");
        let mut client = relayed(&client_id, via, serial);
        relaying.expect_metric("relays_opened_total", serial + 1);

        revoke(&relaying, &authority, &[serial]);
        client.expect_end(ReasonCode::NotAuthorized);

        // With a new certificate, the client has lost its subscription.
        let connect = persistent(&client_id, expiry.as_properties());
        let mut client = open(&owner, via, 100).accepted(&connect);
        client.publish("jobs", b"next", Qos::AtLeastOnce);
        valid.expect_message("jobs", b"next");
        client.ping();
        client.disconnect();
        watcher.ping();
    }
}
