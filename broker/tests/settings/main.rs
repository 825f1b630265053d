//! Settings of listeners and sessions, and file permissions, tested with running processes.

mod files;
mod reference;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use dunlin_codec::{Connect, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, binary, dial};

#[test]
fn user_name_replaces_client_id() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let mut passwd = Command::new(binary())
        .args(["passwd", "--password-stdin"])
        .arg(directory.path().join("users"))
        .arg("ann")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("start process");
    let mut input = passwd.stdin.take().expect("piped stream");
    input.write_all(b"secret\n").expect("write to stream");
    drop(input);
    assert!(passwd.wait().expect("wait for process").success());
    let daemon = Daemon::prepared(
        directory,
        &format!(
            "access.password_file = \"{{dir}}/users\"\naccess.allow_anonymous = true\n{LISTENER}\
             access = {{ use_username_as_clientid = true }}\n"
        ),
    );
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "bob",
        clean_start: true,
        username: Some("ann"),
        password: Some(b"secret"),
        ..Connect::default()
    };
    let mut first = daemon.client_with(&connect);
    assert_eq!(daemon.http("GET", "/api/v1/clients/ann", "").0, 200);
    assert_eq!(daemon.http("GET", "/api/v1/clients/bob", "").0, 404);
    // The broker uses the user name as client ID, so this client takes over the session of the first one.
    let mut second = daemon.client_with(&Connect {
        client_id: "eve",
        ..connect
    });
    first.expect_end(ReasonCode::SessionTakenOver);
    second.ping();
    let (_, reason) = daemon.ask(&Connect {
        username: None,
        password: None,
        ..connect
    });
    assert_eq!(reason, ReasonCode::NotAuthorized);
}

#[test]
fn outgoing_qos_can_be_upgraded() {
    for (setting, expected) in [("false", Qos::AtMostOnce), ("true", Qos::ExactlyOnce)] {
        let daemon = Daemon::with(&format!("sessions.upgrade_outgoing_qos = {setting}\n"));
        let mut client = daemon.client("one");
        client.publish_retained("kept", b"x", Qos::AtMostOnce);
        client.subscribe("kept", Qos::ExactlyOnce);
        assert_eq!(client.expect_message("kept", b"x").publish().qos, expected);
        client.subscribe("live", Qos::ExactlyOnce);
        client.send(&dunlin_codec::Packet::Publish(Publish {
            topic: "live",
            payload: b"y",
            ..Publish::default()
        }));
        assert_eq!(client.expect_message("live", b"y").publish().qos, expected);
    }
}

#[test]
fn proxy_protocol_provides_address_and_user() {
    let mut daemon = Daemon::start(&format!(
        "{LISTENER}proxy_protocol = true\nproxy_tls = \"certificate\"\n\
         access = {{ use_identity_as_username = true, use_username_as_clientid = true }}\n"
    ));
    // PROXY protocol header (version 2) with the client address 192.0.2.7, TLS, and a verified certificate for "ann".
    let header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x1a\xC0\0\x02\x07\x0A\0\0\x01\xC0\x01\x07\x5B\
                   \x20\0\x0b\x03\0\0\0\0\x22\0\x03ann";
    let mut stream = daemon.dial();
    stream.write_all(header).expect("write to stream");
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "bob",
        clean_start: true,
        username: Some("bob"),
        ..Connect::default()
    };
    let (_client, connack) = Client::request_over(stream, &connect);
    assert_eq!(connack.connack().reason, ReasonCode::Success);
    let line = daemon.expect_log("client connected");
    assert!(line.contains("ann") && line.contains("192.0.2.7"), "{line}");
}

/// Sends a WebSocket upgrade request for `path`, and returns the status of the response.
fn upgrade(address: std::net::SocketAddr, path: &str) -> String {
    let mut stream = dial(address);
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    stream
        .write_all(request.as_bytes())
        .expect("write to stream");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("read response");
    String::from_utf8_lossy(&status[9..]).into_owned()
}

#[test]
fn trusted_http_proxy_provides_address() {
    let mut daemon = Daemon::start(&format!(
        "access.allow_anonymous = true\n{LISTENER}protocol = \"websockets\"\n\
         websocket = {{ proxies = [\"127.0.0.0/8\"] }}\n"
    ));
    let mut stream = daemon.dial();
    // The client forged the first address in `X-Forwarded-For`. The proxy added the second one, which the broker must
    // use.
    let request = "GET /mqtt HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                   X-Forwarded-For: 198.51.100.1, 192.0.2.7\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let connect = b"\x82\x8f\0\0\0\0\x10\x0D\x00\x04MQTT\x04\x02\x00\x00\x00\x01w";
    stream
        .write_all(request.as_bytes())
        .expect("write to stream");
    stream.write_all(connect).expect("write to stream");
    let line = daemon.expect_log("client connected");
    assert!(line.contains("address=192.0.2.7"), "{line}");
}

#[test]
fn forwarded_addresses_may_have_a_port_and_unreadable_ones_are_logged_once() {
    let mut daemon = Daemon::start(&format!(
        "access.allow_anonymous = true\n{LISTENER}protocol = \"websockets\"\n\
         websocket = {{ proxies = [\"127.0.0.0/8\"] }}\n"
    ));
    for (header, address, warns) in [
        ("192.0.2.7:50123", "192.0.2.7:50123", false),
        ("[2001:db8::7]:50123", "[2001:db8::7]:50123", false),
        ("first-invalid", "127.0.0.1", true),
        ("second-invalid", "127.0.0.1", false),
    ] {
        let request = format!(
            "GET /mqtt HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             X-Forwarded-For: {header}\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        let connect = b"\x82\x8f\0\0\0\0\x10\x0D\x00\x04MQTT\x04\x02\x00\x00\x00\x01w";
        let mut stream = daemon.dial();
        let bytes = [request.as_bytes(), connect].concat();
        stream.write_all(&bytes).expect("write to stream");
        if warns {
            let line = daemon.expect_log("cannot read the client's address");
            assert!(line.contains(header), "{line}");
        }
        let line = daemon.expect_log("client connected");
        assert!(line.contains(&format!("address={address}")), "{line}");
    }
    assert!(!daemon.has_logged("second-invalid"));
}

#[test]
fn asterisk_matches_all_websocket_paths() {
    let websocket = |paths: &str| {
        Daemon::start(&format!(
            "{LISTENER}protocol = \"websockets\"\nwebsocket = {{ paths = [{paths}] }}\n"
        ))
    };
    let every = websocket("\"*\"");
    for path in ["/", "/mqtt", "/any/where?x=1"] {
        assert_eq!(upgrade(every.listener(0), path), "101", "{path}");
    }
    let one = websocket("\"/only\"");
    assert_eq!(upgrade(one.listener(0), "/only"), "101");
    assert_eq!(upgrade(one.listener(0), "/mqtt"), "404");
}

#[test]
fn ipv6_only_refuses_ipv4() {
    let daemon = Daemon::start("[[listeners]]\naddress = \"[::]:0\"\nipv6_only = true\n");
    let port = daemon.listener(0).port();
    assert!(TcpStream::connect(("127.0.0.1", port)).is_err());
    assert!(TcpStream::connect(("::1", port)).is_ok());
}

#[test]
fn cluster_init_creates_a_private_directory() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let data = directory.path().join("data");
    let output = Command::new(binary())
        .args(["cluster", "init", "--data-dir"])
        .arg(&data)
        .output()
        .expect("start process");
    assert!(output.status.success(), "{output:?}");
    for private in [&data, &data.join("cluster")] {
        let permissions = std::fs::metadata(private)
            .expect("temporary directory")
            .permissions();
        assert_eq!(permissions.mode() & 0o777, 0o700, "{private:?}");
    }
}

#[test]
fn machines_without_ipv6_use_ipv4() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let output = Command::new(binary())
        .args(["cluster", "init", "--data-dir"])
        .arg(directory.path().join("data"))
        .output()
        .expect("start process");
    assert!(output.status.success(), "{output:?}");
    let mut without_ipv6 = Command::new("python3");
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/settings/without_ipv6.py"
    );
    without_ipv6.args([script, binary()]);
    let daemon = Daemon::within(
        without_ipv6,
        directory,
        "data_dir = \"{dir}/data\"\nadmin.address = \"[::]:0\"\nadmin.token = \"known to the test\"\n\
         cluster.address = \"[::]:0\"\n[[listeners]]\naddress = \"[::]:0\"\n",
    );
    for address in [daemon.listener(0), daemon.admin()] {
        assert_eq!(address.ip(), Ipv4Addr::UNSPECIFIED, "{address}");
    }
    assert!(daemon.has_logged("listening for other nodes"));
}

#[test]
fn listeners_override_global_settings() {
    let daemon = Daemon::start(&format!(
        "access.allow_anonymous = false\nlimits.topic_aliases = 7\nlimits.keepalive = \"60s\"\n\
         {LISTENER}{LISTENER}max_topic_alias = 3\nmax_keepalive = \"20s\"\nmax_qos = 1\n\
         retain_available = false\nmount_point = \"tenant/\"\n\
         access = {{ allow_anonymous = true, auto_id_prefix = \"own-\" }}\n"
    ));
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "",
        clean_start: true,
        ..Connect::default()
    };
    let (_, reason) = daemon.ask(&connect);
    assert_eq!(reason, ReasonCode::NotAuthorized);
    let stream = dial(daemon.listener(1));
    let (mut client, connack) = Client::request_over(stream, &connect);
    let properties = connack.connack().properties;
    assert_eq!(properties.topic_alias_maximum(), Some(3));
    assert_eq!(properties.server_keep_alive(), Some(20));
    let id = properties
        .assigned_client_identifier()
        .expect("assigned client ID");
    assert!(id.starts_with("own-"), "{id}");
    client.subscribe("a", Qos::AtLeastOnce);
    let (_, one) = daemon.http("GET", &format!("/api/v1/clients/{id}"), "");
    assert!(one.contains("\"tenant/a\""), "{one}");
    client.subscribe("#", Qos::AtLeastOnce);
    let publish = |topic| format!("{{\"topic\": \"{topic}\", \"payload\": \"x\"}}");
    for topic in ["tenant", "tenant/b"] {
        let (status, answer) = daemon.http("POST", "/api/v1/publish", &publish(topic));
        assert_eq!(status, 200, "{answer}");
    }
    client.expect_message("b", b"x");
}

#[test]
fn low_limit_of_open_files_is_a_warning() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("dunlin.toml");
    std::fs::write(
        &file,
        format!("admin.address = \"off\"\nlimits.connections = 20000\n{LISTENER}"),
    )
    .expect("write file");
    let mut process = Command::new("sh")
        .args(["-c", "ulimit -n 300 && exec \"$0\" --config \"$1\""])
        .arg(binary())
        .arg(&file)
        .current_dir(&directory)
        .stderr(Stdio::piped())
        .spawn()
        .expect("start process");
    let log = BufReader::new(process.stderr.take().expect("piped stream"));
    let before_listening = log
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.contains("listening"));
    let lines: Vec<_> = before_listening.collect();
    process.kill().expect("kill process");
    process.wait().expect("wait for process");
    let expected = "limits.connections is 20000";
    assert!(
        lines.iter().any(|line| line.contains(expected)),
        "{lines:#?}"
    );
}
