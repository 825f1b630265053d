//! Tests of the choice among several revocation lists in a handshake.

use dunlin_net::TlsSettings;
use rustls::version::TLS13;

use super::{attempt, start};
use crate::authority::{Authority, Identity};

/// Connects a client to a server with the certificate of `root`, and returns the server's error. Empty if there is none.
async fn refusal(tls: &TlsSettings, root: &Authority, client: &Identity) -> String {
    let outcome = attempt(&mut start(tls), root, &TLS13, Some(client)).await;
    outcome.err().unwrap_or_default()
}

#[tokio::test]
async fn each_key_of_an_authority_has_its_own_lists() {
    let root = Authority::new("Root");
    let (old, _) = root.issue_authority("Plant CA");
    let (new, _) = root.issue_authority("Plant CA");
    let (unlisted, _) = root.issue_authority("Plant CA");
    let crl = Some(root.write_lists(&[(&old, &[1], 4000), (&new, &[2], 3000)]));
    let all = [&old, &new, &unlisted].map(Authority::pem).concat();
    for (trusted, sends_issuer) in [
        (root.write("all.pem", &all), false),
        (root.file("ca.pem"), true),
    ] {
        let tls = TlsSettings {
            client_ca: vec![trusted],
            crl: crl.clone(),
            ..root.issue_server()
        };
        for (issuer, serial, cause) in [
            (&old, 1, "Revoked"),
            (&old, 2, ""),
            (&new, 1, ""),
            (&new, 2, "Revoked"),
            (&unlisted, 3, "tls.crl has no list"),
        ] {
            let mut client = issuer.issue_client("pump", serial);
            if sends_issuer {
                client = client.with_intermediate(issuer);
            }
            let error = refusal(&tls, &root, &client).await;
            assert!(error.contains(cause), "{cause}: {error}");
            assert_eq!(error.is_empty(), cause.is_empty(), "{error}");
        }
    }
}

#[tokio::test]
async fn one_current_list_is_enough_and_every_list_revokes() {
    let root = Authority::new("Root");
    // The encoding of years changes in 2050.
    let mut lists = [
        (&root, &[1][..], 2021),
        (&root, &[2], 1999),
        (&root, &[3], 4000),
    ];
    for _ in 0..lists.len() {
        lists.rotate_left(1);
        let tls = TlsSettings {
            client_ca: vec![root.file("ca.pem")],
            crl: Some(root.write_lists(&lists)),
            ..root.issue_server()
        };
        assert_eq!(
            refusal(&tls, &root, &root.issue_client("pump", 4)).await,
            ""
        );
        for serial in 1..=3 {
            let error = refusal(&tls, &root, &root.issue_client("pump", serial)).await;
            assert!(error.contains("Revoked"), "{serial}: {error}");
        }
    }
}

#[tokio::test]
async fn a_current_list_does_not_replace_the_other_checks() {
    let root = Authority::new("Root");
    let namesake = Authority::new("Root");
    let mut tls = TlsSettings {
        client_ca: vec![root.file("ca.pem")],
        crl: Some(root.write_lists(&[(&namesake, &[], 4000), (&root, &[2], 4000)])),
        ..root.issue_server()
    };
    let expired = |serial| root.issue_client_until("pump", serial, 2021);
    let forged = namesake.issue_client("pump", 1);
    assert!(refusal(&tls, &root, &forged).await.contains("BadSignature"));
    assert!(refusal(&tls, &root, &expired(1)).await.contains("expired"));

    tls.ignore_client_dates = true;
    assert_eq!(refusal(&tls, &root, &expired(1)).await, "");
    assert!(refusal(&tls, &root, &expired(2)).await.contains("Revoked"));

    tls.crl = Some(root.write_lists(&[(&namesake, &[], 4000), (&root, &[], 2021)]));
    let error = refusal(&tls, &root, &root.issue_client("pump", 1)).await;
    assert!(error.contains("revocation list expired"), "{error}");
}
