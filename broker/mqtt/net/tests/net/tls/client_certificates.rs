//! Tests of alternative names, and of revocation after the handshake.

use std::path::PathBuf;
use std::sync::Arc;

use dunlin_net::{CertificateSerial, ClientCertificate, Tls, TlsSettings};
use rcgen::SanType;
use ring::digest::{SHA256, digest};
use rustls::HandshakeKind;
use rustls::version::{TLS12, TLS13};
use tokio_rustls::TlsConnector;

use super::{connect, start};
use crate::authority::{Authority, INTERMEDIATE_SERIAL, Identity};
use crate::server::{Server, exchange_bytes};

/// Returns settings that accept the clients of `root` at any date, which also allows them to resume sessions.
fn settings(root: &Authority) -> TlsSettings {
    TlsSettings {
        client_ca: vec![root.file("ca.pem")],
        ignore_client_dates: true,
        ..root.issue_server()
    }
}

async fn accept(
    server: &mut Server,
    connector: &TlsConnector,
) -> (ClientCertificate, HandshakeKind) {
    let client = connect(connector.clone(), server.connect().await);
    let (mut stream, peer, client) = server.accept_client(client).await;
    let mut client = client.unwrap();
    // The client receives its session ticket with the first data.
    exchange_bytes(&mut stream, &mut client).await;
    let kind = client.get_ref().1.handshake_kind().unwrap();
    (*peer.certificate.unwrap(), kind)
}

async fn serial_of(
    tls: &TlsSettings,
    root: &Authority,
    client: &Identity,
) -> Arc<CertificateSerial> {
    let connector = root.connector(&TLS13, Some(client));
    let (certificate, _) = accept(&mut start(tls), &connector).await;
    certificate.serial.unwrap()
}

fn revokes(tls: &TlsSettings, crl: PathBuf, serial: &CertificateSerial) -> bool {
    let settings = TlsSettings {
        crl: Some(crl),
        ..tls.clone()
    };
    Tls::load(&settings)
        .unwrap()
        .revocation_lists()
        .revokes(serial)
}

#[tokio::test]
async fn resumed_sessions_have_the_names_and_issuers_of_their_certificate() {
    let root = Authority::new("Root");
    let (intermediate, _) = root.issue_authority("Intermediate");
    let client = intermediate.issue_client_with_names(vec![
        SanType::URI("spiffe://example.org/pump".try_into().unwrap()),
        SanType::DnsName("pump.example.org".try_into().unwrap()),
        SanType::Rfc822Name("ada@example.org".try_into().unwrap()),
        SanType::IpAddress([192, 0, 2, 7].into()),
    ]);
    let client = client.with_intermediate(&intermediate);
    let hash = digest(&SHA256, client.certificate());
    let fingerprint: String = hash
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let mut server = start(&settings(&root));
    for version in [&TLS12, &TLS13] {
        let connector = root.connector(version, Some(&client));
        let (first, _) = accept(&mut server, &connector).await;
        let names = &first.alternative_names;
        assert_eq!(names.uri, ["spiffe://example.org/pump"]);
        assert_eq!(names.dns, ["pump.example.org"]);
        assert_eq!(names.email, ["ada@example.org"]);
        assert_eq!(names.ip, ["192.0.2.7"]);
        assert_eq!(first.fingerprint.as_ref(), Some(&fingerprint));
        assert_eq!(first.serial.as_ref().unwrap().to_parts().len(), 2);
        assert_eq!(
            accept(&mut server, &connector).await,
            (first, HandshakeKind::Resumed)
        );
    }
}

#[tokio::test]
async fn only_lists_of_the_issuer_revoke_and_dates_do_not_matter() {
    let root = Authority::new("Root");
    let tls = settings(&root);
    let serial = serial_of(&tls, &root, &root.issue_client_until("expired", 200, 2021)).await;
    for until in [2021, 4000] {
        assert!(revokes(&tls, root.revoke(&[1, 200], until), &serial));
        assert!(!revokes(&tls, root.revoke(&[1], until), &serial));
    }
    for name in ["Root", "Other"] {
        let other = Authority::new(name);
        assert!(
            !revokes(&tls, other.revoke(&[200], 4000), &serial),
            "{name}"
        );
    }
}

#[tokio::test]
async fn a_revoked_intermediate_authority_revokes_its_clients() {
    let root = Authority::new("Root");
    let (intermediate, file) = root.issue_authority("Intermediate");
    let client = || intermediate.issue_client_until("expired", 7, 2021);
    let only_root = settings(&root);
    let mut both = only_root.clone();
    both.client_ca.push(file);
    // A certificate with the name of the intermediate authority must not hide the real one.
    let decoy = Authority::new("Intermediate");
    for (tls, client) in [
        (&only_root, client().with_intermediate(&intermediate)),
        (
            &only_root,
            client()
                .with_intermediate(&decoy)
                .with_intermediate(&intermediate),
        ),
        (&both, client()),
        (&both, client().with_intermediate(&intermediate)),
    ] {
        let serial = serial_of(tls, &root, &client).await;
        assert!(revokes(
            tls,
            root.revoke(&[INTERMEDIATE_SERIAL], 4000),
            &serial
        ));
        assert!(revokes(tls, intermediate.revoke(&[7], 4000), &serial));
        assert!(!revokes(tls, root.revoke(&[7], 4000), &serial));
        assert!(!revokes(tls, decoy.revoke(&[7], 4000), &serial));
    }
}
