//! Tests of error messages for operators, and of TLS connections.

use std::path::Path;

use dunlin_bridge::{
    BridgeSettings, Direction, IdentityMapper, Qos, SystemSettings, TlsSettings, Version,
};
use dunlin_session::client::Options;
use dunlin_testkit::tls::{Authority, Purpose};
use dunlin_testkit::{Mosquitto, free_port};

use crate::brokers::{Dunlin, RunningBridge, bridge, rule};
use crate::client::TestClient;

fn out() -> Vec<dunlin_bridge::TopicRule> {
    vec![rule("t", Direction::Out, Qos::AtLeastOnce, "", "")]
}

#[test]
fn a_wrong_password_is_reported() {
    let near = Dunlin::start();
    let far = Mosquitto::prepared(
        "allow_anonymous false\npassword_file {dir}/passwords\n",
        |directory| {
            let file = directory.join("passwords");
            let made = std::process::Command::new("mosquitto_passwd")
                .args(["-b", "-c"])
                .arg(&file)
                .args(["bridge", "right"])
                .status();
            assert!(made.expect("mosquitto_passwd").success());
        },
    );
    for version in [Version::Mqtt311, Version::Mqtt5] {
        let with = |password: &str| BridgeSettings {
            version,
            remote_username: Some("bridge".into()),
            remote_password: Some(password.into()),
            ..bridge("password", far.port, out())
        };
        let running = RunningBridge::start(with("wrong"), near.socket());
        let error = running.wait_for_error();
        assert!(error.contains("refused the connection"), "{error}");
        assert!(error.contains("(0x87)"), "{error}");
        running.stop().expect("no error");
        let running = RunningBridge::start_connected(with("right"), near.socket());
        running.stop().expect("no error");
    }
}

#[test]
fn refused_connections_and_unknown_hosts_are_reported() {
    let near = Dunlin::start();
    let running = RunningBridge::start(bridge("nobody", free_port(), out()), near.socket());
    let error = running.wait_for_error();
    assert!(error.contains("Connection refused"), "{error}");
    let settings = BridgeSettings {
        addresses: vec!["no.such.host.invalid".into()],
        ..bridge("nowhere", 1, out())
    };
    let running = RunningBridge::start(settings, near.socket());
    let error = running.wait_for_error();
    assert!(
        error.contains("cannot resolve no.such.host.invalid"),
        "{error}"
    );
}

/// A certificate authority, and certificates that it has issued for a server and a client.
const TLS: &str = "allow_anonymous true\ncafile {dir}/ca.pem\ncertfile {dir}/server.pem\n\
                   keyfile {dir}/server.key\nrequire_certificate true\n";

/// Writes the certificates of a new authority, a server and a client to each directory.
fn write_certificates(directories: &[&Path]) {
    let authority = Authority::new("an authority");
    let server = authority.issue_for("localhost", Purpose::ServerAuth);
    let client = authority.issue_for("bridge", Purpose::ClientAuth);
    for directory in directories {
        std::fs::write(directory.join("ca.pem"), authority.pem()).expect("a file");
        server.write(directory, "server.pem", "server.key");
        client.write(directory, "client.pem", "client.key");
    }
}

#[test]
fn tls_with_client_certificates_and_its_errors() {
    let near = Dunlin::start();
    let ours = tempfile::TempDir::new().expect("a directory");
    let far = Mosquitto::prepared(TLS, |theirs| write_certificates(&[ours.path(), theirs]));
    let tls = TlsSettings {
        authorities: vec![ours.path().join("ca.pem")],
        certificate: Some(ours.path().join("client.pem")),
        key: Some(ours.path().join("client.key")),
        ..TlsSettings::default()
    };
    let with = |host: &str, tls: TlsSettings| BridgeSettings {
        addresses: vec![format!("{host}:{}", far.port)],
        tls: Some(tls),
        ..bridge("tls", far.port, out())
    };
    let running = RunningBridge::start_connected(with("localhost", tls.clone()), near.socket());
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    here.publish("t", b"1", Qos::AtLeastOnce, false);
    crate::brokers::WAIT.until("it crosses", || running.status().outgoing.messages == 1);
    running.stop().expect("no error");

    let error = |settings| RunningBridge::start(settings, near.socket()).wait_for_error();
    let name = error(with("127.0.0.1", tls.clone()));
    assert!(name.contains("is only valid for localhost"), "{name}");
    let insecure = TlsSettings {
        insecure: true,
        ..tls.clone()
    };
    let running =
        RunningBridge::start_connected(with("127.0.0.1", insecure.clone()), near.socket());
    running.stop().expect("no error");

    // `insecure` skips the check of the server's name, but not of the certificate chain.
    let others = tempfile::TempDir::new().expect("a directory");
    write_certificates(&[others.path()]);
    let stranger = TlsSettings {
        authorities: vec![others.path().join("ca.pem")],
        ..insecure
    };
    let unknown = error(with("localhost", stranger));
    assert!(unknown.contains("invalid peer certificate"), "{unknown}");
    let anonymous = TlsSettings {
        certificate: None,
        key: None,
        ..tls.clone()
    };
    let missing = error(with("localhost", anonymous));
    assert!(
        missing.contains("certificate required")
            || missing.contains("CertificateRequired")
            || missing.contains("HandshakeFailure"),
        "{missing}"
    );
    let foreign = TlsSettings {
        certificate: Some(others.path().join("client.pem")),
        key: Some(others.path().join("client.key")),
        ..tls.clone()
    };
    let refused = error(with("localhost", foreign));
    assert!(refused.contains("alert"), "{refused}");

    let absent = TlsSettings {
        key: Some(ours.path().join("absent.key")),
        ..tls
    };
    let settings = with("localhost", absent);
    let wrong = settings.prepare(std::sync::Arc::new(IdentityMapper));
    let wrong = wrong.err().expect("no file").to_string();
    assert!(wrong.starts_with("tls key"), "{wrong}");
    assert!(wrong.contains("absent.key"), "{wrong}");
}
