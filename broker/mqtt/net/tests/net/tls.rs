//! Tests of TLS versions, client certificates, revocation and reloading.

mod client_certificates;
mod resumption;
mod revocation_lists;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use dunlin_net::{Protocol, Tls, TlsSettings, TlsVersion, Transport};
use rustls::version::{TLS12, TLS13};
use rustls::{HandshakeKind, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::authority::{Authority, Identity};
use crate::server::{Server, exchange_bytes, read_before_runtime, settings, with_timeout};

fn start(tls: &TlsSettings) -> Server {
    let mut settings = settings();
    settings.tls = Some(tls.clone());
    Server::start(&settings)
}

async fn connect(
    connector: TlsConnector,
    stream: TcpStream,
) -> std::io::Result<TlsStream<TcpStream>> {
    let mut stream = connector
        .connect("localhost".try_into().unwrap(), stream)
        .await?;
    // In TLS 1.3, the client completes the handshake before the server has verified the client certificate.
    stream.flush().await?;
    Ok(stream)
}

/// Starts a server that accepts client certificates of `authority`.
fn mutual(authority: &Authority, required: bool, crl: Option<PathBuf>) -> Server {
    let mut tls = authority.issue_server();
    tls.client_ca = vec![authority.file("ca.pem")];
    tls.require_client_certificate = required;
    tls.crl = crl;
    start(&tls)
}

/// Connects a client. Returns the subject of its certificate, or the server's error message if the handshake failed.
async fn attempt(
    server: &mut Server,
    authority: &Authority,
    version: &'static SupportedProtocolVersion,
    identity: Option<&Identity>,
) -> Result<Option<String>, String> {
    let client = connect(
        authority.connector(version, identity),
        server.connect().await,
    );
    match server.handshake_with(client).await {
        (Ok((_, peer)), _) => Ok(peer.certificate.map(|certificate| certificate.subject)),
        (Err(error), _) => Err(error.to_string()),
    }
}

#[tokio::test]
async fn both_tls_versions_work() {
    let authority = Authority::new("Test authority");
    let mut server = start(&authority.issue_server());
    for version in [&TLS12, &TLS13] {
        let client = connect(authority.connector(version, None), server.connect().await);
        let (mut stream, peer, client) = server.accept_client(client).await;
        assert_eq!(peer.protocol, Protocol::Tls);
        assert_eq!(peer.certificate, None);
        let mut client = client.unwrap();
        exchange_bytes(&mut stream, &mut client).await;
        read_before_runtime(&mut stream, &mut client, b"late", b"late").await;
        with_timeout(stream.shutdown()).await.unwrap();
        assert_eq!(
            with_timeout(client.read(&mut [0])).await.unwrap(),
            0,
            "a clean end"
        );
    }
}

#[tokio::test]
async fn the_minimum_version_is_enforced() {
    let authority = Authority::new("Test authority");
    let mut tls = authority.issue_server();
    tls.minimum_version = TlsVersion::Tls13;
    let mut server = start(&tls);
    let refused = attempt(&mut server, &authority, &TLS12, None)
        .await
        .unwrap_err();
    assert!(
        refused.starts_with("TLS: ") && !refused.contains('\n'),
        "{refused}"
    );
    attempt(&mut server, &authority, &TLS13, None)
        .await
        .unwrap();
}

#[tokio::test]
async fn application_protocols_are_negotiated() {
    let authority = Authority::new("Test authority");
    let mut tls = authority.issue_server();
    tls.alpn = vec!["mqtt".into()];
    let mut server = start(&tls);
    let settings_with_alpn = |protocol: &str| {
        let connector = authority.connector(&TLS13, None);
        let mut config = rustls::ClientConfig::clone(connector.config());
        config.alpn_protocols = vec![protocol.into()];
        TlsConnector::from(std::sync::Arc::new(config))
    };
    let client = connect(settings_with_alpn("mqtt"), server.connect().await);
    let (_, _, client) = server.accept_client(client).await;
    assert_eq!(
        client.unwrap().get_ref().1.alpn_protocol(),
        Some(&b"mqtt"[..])
    );
    let client = connect(settings_with_alpn("h2"), server.connect().await);
    let (error, _) = server.reject_client(client).await;
    assert!(error.contains("support any known protocol"), "{error}");
}

#[tokio::test]
async fn subjects_of_client_certificates_are_read() {
    let authority = Authority::new("Test authority");
    let client = authority.issue_client("sensor 7", 7);
    let mut server = mutual(&authority, true, None);
    for version in [&TLS12, &TLS13] {
        let connector = authority.connector(version, Some(&client));
        let (_, peer, _) = server
            .accept_client(connect(connector, server.connect().await))
            .await;
        let certificate = peer.certificate.unwrap();
        assert_eq!(certificate.common_name.as_deref(), Some("sensor 7"));
        assert_eq!(certificate.subject, r"CN=sensor 7,O=Example\, Inc.");
    }
}

#[tokio::test]
async fn client_certificates_are_required_or_optional() {
    let authority = Authority::new("Test authority");
    for version in [&TLS12, &TLS13] {
        let mut optional = mutual(&authority, false, None);
        assert_eq!(
            attempt(&mut optional, &authority, version, None).await,
            Ok(None)
        );
        let mut required = mutual(&authority, true, None);
        let refused = attempt(&mut required, &authority, version, None)
            .await
            .unwrap_err();
        assert!(refused.contains("no certificate"), "{refused}");
    }
}

#[tokio::test]
async fn certificates_of_unknown_cas_are_always_refused() {
    let authority = Authority::new("Test authority");
    let foreign_certificate = Authority::new("Another authority").issue_client("sensor 7", 7);
    let mut server = mutual(&authority, false, None);
    for version in [&TLS12, &TLS13] {
        let refused = attempt(&mut server, &authority, version, Some(&foreign_certificate)).await;
        assert!(refused.unwrap_err().contains("UnknownIssuer"));
    }
}

#[tokio::test]
async fn revoked_certificates_are_refused() {
    let authority = Authority::new("Test authority");
    let (good, bad) = (
        authority.issue_client("good", 1),
        authority.issue_client("bad", 2),
    );
    let mut server = mutual(&authority, true, Some(authority.revoke(&[2], 4000)));
    for version in [&TLS12, &TLS13] {
        attempt(&mut server, &authority, version, Some(&good))
            .await
            .unwrap();
        let refused = attempt(&mut server, &authority, version, Some(&bad))
            .await
            .unwrap_err();
        assert!(refused.contains("Revoked"), "{refused}");
    }
}

#[tokio::test]
async fn revocation_lists_must_be_current_and_match_the_ca() {
    let authority = Authority::new("Test authority");
    let client = authority.issue_client("sensor", 1);
    let mut expired = mutual(&authority, true, Some(authority.revoke(&[], 2021)));
    attempt(&mut expired, &authority, &TLS13, Some(&client))
        .await
        .unwrap_err();
    let other = Authority::new("Another authority");
    let mut foreign = mutual(&authority, true, Some(other.revoke(&[], 4000)));
    attempt(&mut foreign, &authority, &TLS13, Some(&client))
        .await
        .unwrap_err();
}

#[tokio::test]
async fn reloading_only_affects_new_connections() {
    let authority = Authority::new("Test authority");
    let tls = authority.issue_server();
    let mut server = start(&tls);
    let connector = authority.connector(&TLS13, None);
    let served_certificate =
        |stream: &TlsStream<TcpStream>| stream.get_ref().1.peer_certificates().unwrap()[0].to_vec();
    let client = connect(connector.clone(), server.connect().await);
    let (mut before, _, before_client) = server.accept_client(client).await;
    let mut before_client = before_client.unwrap();

    authority.issue_server();
    server.transport = start(&tls).transport;
    let client = connect(connector, server.connect().await);
    let (_, _, after_client) = server.accept_client(client).await;
    assert_ne!(
        served_certificate(&before_client),
        served_certificate(&after_client.unwrap())
    );
    exchange_bytes(&mut before, &mut before_client).await;
}

#[tokio::test]
async fn a_damaged_file_is_named_and_does_not_affect_a_running_listener() {
    let authority = Authority::new("Test authority");
    let tls = authority.issue_server();
    let mut server = start(&tls);
    authority.write("server.pem", "-----BEGIN CERTIFICATE-----\ncut short");
    let error = Tls::load(&tls).unwrap_err();
    assert_eq!(error.file.as_deref(), Some(tls.certificate.as_path()));
    attempt(&mut server, &authority, &TLS13, None)
        .await
        .unwrap();
}

#[tokio::test]
async fn missing_intermediates_are_added() {
    let root = Authority::new("Test root");
    let (middle, first) = root.issue_authority("Test authority 1");
    let (old_key, _) = middle.issue_authority("Test authority 2");
    let old_key = middle.write("old.pem", &old_key.pem());
    let (issuer, second) = middle.issue_authority("Test authority 2");
    let settings = |intermediates: &[PathBuf]| {
        let mut tls = issuer.issue_server();
        tls.intermediates = intermediates.to_vec();
        tls
    };
    let ca = root.file("ca.pem");
    let directory = root.write("key.pem", "none").with_file_name("");
    let cases = [
        (settings(&[]), false),
        (settings(std::slice::from_ref(&first)), false),
        (settings(&[ca, first.clone(), second.clone()]), true),
        (settings(&[old_key, first.clone(), second.clone()]), true),
        // A directory of intermediate certificates may contain other files, which are ignored.
        (settings(&[directory, second]), true),
    ];
    for (tls, complete) in cases {
        let mut server = start(&tls);
        let outcome = attempt(&mut server, &root, &TLS13, None).await;
        assert_eq!(outcome.is_ok(), complete, "{tls:?}: {outcome:?}");
    }
}

#[tokio::test]
async fn x509_version_1_is_reported() {
    let pem = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/net/version_1.pem");
    let expected = "the certificate does not have X.509 version 3; create it again";
    let mut own = settings();
    own.tls = Some(TlsSettings::new(&pem, &pem));
    let error = Transport::load(&own).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");

    let authority = Authority::new("Test authority");
    let mut server = mutual(&authority, true, None);
    let identity = Identity::read(&pem);
    let outcome = attempt(&mut server, &authority, &TLS13, Some(&identity)).await;
    let error = outcome.unwrap_err();
    assert!(error.contains(expected), "{error}");
}

#[tokio::test]
async fn expired_certificates_can_be_accepted() {
    let authority = Authority::new("Test authority");
    let expired_certificate = authority.issue_client_until("sensor 7", 7, 2021);
    let foreign_certificate = Authority::new("Another").issue_client_until("sensor 7", 7, 2021);
    for ignore_client_dates in [false, true] {
        let mut tls = authority.issue_server();
        tls.client_ca = vec![authority.file("ca.pem")];
        tls.require_client_certificate = true;
        tls.ignore_client_dates = ignore_client_dates;
        let mut server = start(&tls);
        for version in [&TLS12, &TLS13] {
            let outcome =
                attempt(&mut server, &authority, version, Some(&expired_certificate)).await;
            assert_eq!(outcome.is_ok(), ignore_client_dates, "{outcome:?}");
            let outcome =
                attempt(&mut server, &authority, version, Some(&foreign_certificate)).await;
            assert!(outcome.is_err(), "{outcome:?}");
        }
    }
}

#[tokio::test]
async fn files_may_begin_with_a_byte_order_mark() {
    let authority = Authority::new("Test authority");
    let tls = authority.issue_server();
    for file in [&tls.certificate, &tls.key] {
        let text = std::fs::read_to_string(file).unwrap();
        std::fs::write(file, format!("\u{FEFF}{text}")).unwrap();
    }
    let mut server = start(&tls);
    attempt(&mut server, &authority, &TLS13, None)
        .await
        .unwrap();
}

#[tokio::test]
async fn file_errors_contain_key_file_and_problem() {
    let authority = Authority::new("Test authority");
    let refused = |change: &dyn Fn(&mut TlsSettings)| {
        let mut settings = settings();
        let mut tls = authority.issue_server();
        change(&mut tls);
        settings.tls = Some(tls);
        Transport::load(&settings).unwrap_err().to_string()
    };
    let ca = authority.file("ca.pem");
    let other_key = authority.write(
        "other.key",
        &rcgen::KeyPair::generate().unwrap().serialize_pem(),
    );
    let encrypted = authority.write("encrypted.key", "-----BEGIN ENCRYPTED PRIVATE KEY-----\n");
    let none = authority.write("empty.pem", "");
    type Change<'a> = &'a dyn Fn(&mut TlsSettings);
    let table: &[(Change<'_>, &[&str])] = &[
        (
            &|tls| tls.certificate = "/no/such.pem".into(),
            &["tls.certificate", "cannot be read"],
        ),
        (
            &|tls| tls.certificate = none.clone(),
            &["tls.certificate", "contains no certificate"],
        ),
        (
            &|tls| tls.key = ca.clone(),
            &["tls.key", "ca.pem", "contains no private key"],
        ),
        (
            &|tls| tls.key = encrypted.clone(),
            &["tls.key", "is encrypted with a passphrase", "openssl pkey"],
        ),
        (
            &|tls| tls.key = other_key.clone(),
            &["tls.key", "other.key", "is not the key of"],
        ),
        (
            &|tls| tls.client_ca = vec![none.clone()],
            &["tls.client_ca", "empty.pem"],
        ),
        (
            &|tls| tls.intermediates = vec![none.clone()],
            &["tls.intermediates", "empty.pem"],
        ),
        (
            &|tls| tls.require_client_certificate = true,
            &["needs tls.client_ca"],
        ),
        (
            &|tls| tls.crl = Some(ca.clone()),
            &["tls.crl", "needs tls.client_ca"],
        ),
        (
            &|tls| (tls.client_ca, tls.crl) = (vec![ca.clone()], Some(ca.clone())),
            &["tls.crl", "contains no revocation list"],
        ),
    ];
    for (change, parts) in table {
        let error = refused(change);
        assert!(
            parts.iter().all(|part| error.contains(part)),
            "{error}: {parts:?}"
        );
    }
}

#[tokio::test]
async fn other_protocols_are_reported() {
    let authority = Authority::new("Test authority");
    let mut server = start(&authority.issue_server());
    let mut client = server.connect().await;
    let (error, _) = server
        .reject_client(client.write_all(b"\x10\x0C\0\x04MQTT\x04\x02\0\x3C\0\0"))
        .await;
    assert!(error.contains("uses MQTT without TLS"), "{error}");
    let client = server.connect().await;
    let (error, ()) = server.reject_client(async { drop(client) }).await;
    assert_eq!(
        error,
        "the client closed the connection without sending anything"
    );
}
