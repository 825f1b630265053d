//! Servers whose certificates don't name their host.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ALL_VERSIONS, ServerConfig};

use super::{deadline, pair, tls_client, tls_echo};
use crate::net::tls::{ClientTls, TlsFiles};

/// Result of `openssl x509 -req` without extensions, for the key below.
const VERSION_1: &str = include_str!("../../../tests/keys/rsa.v1.crt");
const RSA_KEY: &str = include_str!("../../../tests/keys/rsa.pem");

/// Certificate and private key in PEM format.
type Server = (String, String);

#[derive(Clone, Copy, Default)]
struct Settings<'a> {
    authority: Option<&'a str>,
    pinned: Option<&'a str>,
    server_name: Option<&'a str>,
}

fn params(common_name: &str, names: &[&str]) -> CertificateParams {
    let mut params =
        CertificateParams::new(Vec::from_iter(names.iter().map(|it| (*it).to_owned()))).unwrap();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params
}

fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = params(name, &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn issue(authority: &CertifiedIssuer<'_, KeyPair>, params: &CertificateParams) -> Server {
    let key = KeyPair::generate().unwrap();
    (
        params.signed_by(&key, authority).unwrap().pem(),
        key.serialize_pem(),
    )
}

/// Connects to `db.test` with each version of TLS. Expects success, or an error with this text.
#[track_caller]
fn check((certificate, key): &Server, settings: Settings<'_>, expected: Result<(), &str>) {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, pem: Option<&str>| {
        let path = directory.path().join(name);
        std::fs::write(&path, format!("\u{feff}{}", pem?)).unwrap();
        Some(path)
    };
    let files = TlsFiles {
        authorities: file("ca.pem", settings.authority),
        pinned_certificates: file("pinned.pem", settings.pinned),
        server_name: settings.server_name.map(str::to_owned),
        ..TlsFiles::default()
    };
    let client = tls_client(ClientTls::load(&files).unwrap());
    for &version in ALL_VERSIONS {
        let provider = Arc::new(dunlin_net::crypto_provider());
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
        let identity = CertifiedKey::new(
            vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
            provider.key_provider.load_private_key(key).unwrap(),
        );
        let config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        let (mut connection, stream) = pair(&client, "db.test");
        tls_echo(stream, &Arc::new(config));
        match (connection.start_tls(deadline()), expected) {
            (Ok(()), Ok(())) => {}
            (Err(error), Err(text)) if error.to_string().contains(text) => {}
            (result, _) => panic!("{version:?}: expected {expected:?}, got {result:?}"),
        }
    }
}

#[test]
fn only_pinned_certificates_with_their_keys_are_accepted() {
    let own = authority("db.test");
    let self_signed = (own.pem(), own.key().serialize_pem());
    let version_1 = (VERSION_1.to_owned(), RSA_KEY.to_owned());
    let both = own.pem() + VERSION_1;
    let pinned = Settings {
        pinned: Some(&both),
        ..Settings::default()
    };
    for (server, cause) in [(&self_signed, "CA certificate"), (&version_1, "version 1")] {
        let trusted = Settings {
            authority: Some(&both),
            ..Settings::default()
        };
        check(server, trusted, Err(cause));
        check(server, trusted, Err("set tls.pinned_certificates"));
        check(server, pinned, Ok(()));
    }
    let issued = issue(&own, &params("db.test", &["db.test"]));
    check(&issued, pinned, Err("not one of the pinned"));
    check(&(own.pem(), issued.1), pinned, Err("BadSignature"));
}

#[test]
fn a_server_name_replaces_the_host_but_not_the_authority() {
    let (trusted, other) = (authority("trusted"), authority("other"));
    let pem = trusted.pem();
    for (common_name, names, server_name, expected) in [
        (
            "db.test",
            &[][..],
            None,
            Err("set tls.server_name to its common name"),
        ),
        ("db.test", &[], Some("DB.test"), Ok(())),
        ("project:db", &[], Some("project:db"), Ok(())),
        (
            "project:other",
            &[],
            Some("project:db"),
            Err("only valid for project:other;"),
        ),
        (
            "a",
            &["a.test", "10.0.0.1"],
            None,
            Err("only valid for a.test, 10.0.0.1;"),
        ),
        ("a", &["a.test"], Some("a.test"), Ok(())),
        (
            "a",
            &["db.test"],
            Some("a.test"),
            Err("only valid for db.test;"),
        ),
        (
            "a.test",
            &["b.test"],
            Some("a.test"),
            Err("only valid for b.test;"),
        ),
        (
            "a",
            &["invalid"],
            Some("project:db"),
            Err("invalid peer certificate"),
        ),
    ] {
        let settings = Settings {
            authority: Some(&pem),
            server_name,
            pinned: None,
        };
        let mut params = params(common_name, names);
        check(&issue(&trusted, &params), settings, expected);
        check(
            &issue(&other, &params),
            settings,
            Err("issuer is not trusted"),
        );
        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        check(&issue(&trusted, &params), settings, Err("expired"));
    }
}
