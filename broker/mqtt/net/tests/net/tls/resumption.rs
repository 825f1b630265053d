//! Resumption of TLS sessions.

use super::*;

/// Connects a client that can resume TLS sessions. Returns whether the handshake was full or resumed, or the server's
/// error message if it failed.
async fn connect_resumable(
    server: &mut Server,
    connector: &TlsConnector,
) -> Result<HandshakeKind, String> {
    let connecting = connect(connector.clone(), server.connect().await);
    let (handshake, connected) = server.handshake_with(connecting).await;
    let (mut stream, _) = handshake.map_err(|error| error.to_string())?;
    let mut connected = connected.unwrap();
    // In TLS 1.3, the client reads the server's session tickets together with the first data.
    with_timeout(stream.write_all(b"x")).await.unwrap();
    with_timeout(connected.read_exact(&mut [0])).await.unwrap();
    Ok(connected.get_ref().1.handshake_kind().unwrap())
}

#[tokio::test]
async fn sessions_resume_if_no_certificate_can_expire() {
    let authority = Authority::new("Test authority");
    let identity = authority.issue_client_until("sensor", 1, 2021);
    let plain = authority.issue_server();
    let mut without_expiry = plain.clone();
    without_expiry.client_ca = vec![authority.file("ca.pem")];
    without_expiry.ignore_client_dates = true;
    for (tls, identity) in [(plain, None), (without_expiry, Some(&identity))] {
        for version in [&TLS12, &TLS13] {
            let mut server = start(&tls);
            let connector = authority.connector(version, identity);
            for expected in [HandshakeKind::Full, HandshakeKind::Resumed] {
                assert_eq!(
                    connect_resumable(&mut server, &connector).await,
                    Ok(expected)
                );
            }
        }
    }
}

#[tokio::test]
async fn revoked_clients_cannot_resume_after_a_reload() {
    let authority = Authority::new("Test authority");
    let client = authority.issue_client("sensor", 1);
    for version in [&TLS12, &TLS13] {
        let mut tls = authority.issue_server();
        tls.client_ca = vec![authority.file("ca.pem")];
        tls.require_client_certificate = true;
        tls.ignore_client_dates = true;
        let mut server = start(&tls);
        let connector = authority.connector(version, Some(&client));
        for expected in [HandshakeKind::Full, HandshakeKind::Resumed] {
            assert_eq!(
                connect_resumable(&mut server, &connector).await,
                Ok(expected)
            );
        }
        tls.crl = Some(authority.revoke(&[1], 4000));
        server.transport = start(&tls).transport;
        let refused = connect_resumable(&mut server, &connector)
            .await
            .unwrap_err();
        assert!(refused.contains("Revoked"), "{refused}");
    }
}

#[tokio::test]
async fn sessions_do_not_resume_with_an_expired_certificate() {
    let authority = Authority::new("Test authority");
    let mut server = mutual(&authority, true, None);
    for version in [&TLS12, &TLS13] {
        let mut lifetime = Duration::from_secs(1);
        let (connector, end) = loop {
            let end = SystemTime::now() + lifetime;
            let identity = authority.issue_short_lived_client("sensor", end);
            let connector = authority.connector(version, Some(&identity));
            match connect_resumable(&mut server, &connector).await {
                Ok(_) => break (connector, end),
                // The certificate expired before the client was connected. The next attempt uses one that is valid for
                // longer.
                Err(error) if error.contains("expired") => lifetime *= 2,
                Err(error) => panic!("{error}"),
            }
            assert!(lifetime < Duration::from_secs(60));
        };
        // X.509 dates have a resolution of one second, and a certificate is valid until the end of its last second.
        let expired = end + Duration::from_secs(1);
        tokio::time::sleep(
            expired
                .duration_since(SystemTime::now())
                .unwrap_or_default(),
        )
        .await;
        let refused = connect_resumable(&mut server, &connector)
            .await
            .unwrap_err();
        assert!(refused.contains("expired"), "{refused}");
    }
}

#[tokio::test]
async fn sessions_do_not_resume_with_a_revocation_list() {
    let authority = Authority::new("Test authority");
    let client = authority.issue_client("sensor", 1);
    let mut tls = authority.issue_server();
    tls.client_ca = vec![authority.file("ca.pem")];
    tls.ignore_client_dates = true;
    tls.crl = Some(authority.revoke(&[], 4000));
    let mut server = start(&tls);
    for version in [&TLS12, &TLS13] {
        let connector = authority.connector(version, Some(&client));
        for _ in 0..2 {
            assert_eq!(
                connect_resumable(&mut server, &connector).await,
                Ok(HandshakeKind::Full)
            );
        }
    }
}
