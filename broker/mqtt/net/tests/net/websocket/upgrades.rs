//! Accepted and refused upgrade requests.

use super::*;

#[tokio::test]
async fn the_first_supported_subprotocol_is_chosen() {
    let mut server = start(WebSocketSettings::default());
    let table: &[(&[&'static str], Option<&str>)] = &[
        (&["mqtt"], Some("mqtt")),
        (&["mqttv3.1"], Some("mqttv3.1")),
        (&["chat, mqttv3.1", "mqtt"], Some("mqttv3.1")),
        (&[], None),
    ];
    for (offered, chosen) in table {
        let headers: Vec<_> = offered
            .iter()
            .map(|o| ("Sec-WebSocket-Protocol", *o))
            .collect();
        let mut client = server.connect().await;
        let connecting = async {
            client
                .write_all(raw_request("/mqtt", &headers).as_bytes())
                .await
                .unwrap();
            let mut response = Vec::new();
            while !response.ends_with(b"\r\n\r\n") {
                response.push(client.read_u8().await.unwrap());
            }
            String::from_utf8(response).unwrap()
        };
        let (_, peer, response) = server.accept_client(connecting).await;
        assert_eq!(peer.protocol, Protocol::Ws);
        let line = chosen.map(|chosen| format!("Sec-WebSocket-Protocol: {chosen}\r\n"));
        assert_eq!(
            response.contains("Sec-WebSocket-Protocol"),
            line.is_some(),
            "{response}"
        );
        assert!(response.contains(&line.unwrap_or_default()), "{response}");
    }
}

/// Creates a valid upgrade request that offers no subprotocols, and adds `headers`.
fn raw_request(path: &str, headers: &[(&str, &str)]) -> String {
    let base = REQUEST
        .replace("Sec-WebSocket-Protocol: mqtt\r\n", "")
        .replace("/mqtt", path);
    let more: String = headers
        .iter()
        .map(|(name, value)| format!("{name}: {value}\r\n"))
        .collect();
    format!(
        "{}{more}\r\n",
        base.trim_end_matches("\r\n").to_owned() + "\r\n"
    )
}

#[tokio::test]
async fn refused_requests_get_an_http_error() {
    let origins = Some(vec!["https://example.org".to_owned()]);
    let mut server = start(WebSocketSettings {
        allowed_origins: origins,
        ..WebSocketSettings::default()
    });
    let many = "X-Padding: x\r\n".repeat(65);
    let table: &[(String, &str)] = &[
        (raw_request("/other", &[]), "404"),
        (
            raw_request("/mqtt", &[("Origin", "https://example.com")]),
            "403",
        ),
        (
            raw_request("/mqtt", &[("Sec-WebSocket-Protocol", "chat")]),
            "400",
        ),
        (REQUEST.replace("Version: 13", "Version: 8"), "426"),
        (REQUEST.replace("dGhlIHNhbXBsZSBub25jZQ==", "short"), "400"),
        (REQUEST.replace("GET", "POST"), "405"),
        (REQUEST.replace("HTTP/1.1", "HTTP/1.0"), "426"),
        (
            "GET /mqtt HTTP/1.1\r\nHost: localhost\r\n\r\n".into(),
            "426",
        ),
        (
            "GET / HTTP/1.1\r\nHost: \r\nbad header\r\n\r\n".into(),
            "400",
        ),
        (REQUEST.replace("Host", &format!("{many}Host")), "431"),
    ];
    for (request, status) in table {
        let (response, error) = refusal(&mut server, request.as_bytes()).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{request}{response}"
        );
        assert!(
            error.starts_with("WebSocket: ") && !error.contains('\n'),
            "{error}"
        );
    }
}

#[tokio::test]
async fn mqtt_without_websocket_is_refused_immediately() {
    let mut server = start(WebSocketSettings::default());
    let connect = b"\x10\x0D\x00\x04MQTT\x04\x02\x00\x00\x00\x01c";
    let (response, error) = refusal(&mut server, connect).await;
    assert!(response.starts_with("HTTP/1.1 400 "), "{response}");
    assert!(error.contains("uses MQTT without WebSocket"), "{error}");
}

#[tokio::test]
async fn too_long_requests_are_refused() {
    let mut server = start(WebSocketSettings::default());
    let mut client = server.connect().await;
    let request = async {
        client
            .write_all(b"GET /mqtt HTTP/1.1\r\nX-Padding: ")
            .await
            .unwrap();
        // Errors are ignored, because the server may refuse the request and close the connection before everything is
        // sent.
        let _ = client.write_all(&[b'x'; 16 * 1024]).await;
    };
    let (error, ()) = server.reject_client(request).await;
    assert_eq!(error, "WebSocket: the request exceeds 8 KiB or 64 headers");
}

#[tokio::test]
async fn default_paths_and_allowed_origins_are_accepted() {
    let origins = Some(vec!["https://Example.org".to_owned()]);
    let mut server = start(WebSocketSettings {
        allowed_origins: origins,
        ..WebSocketSettings::default()
    });
    for path in ["/", "/mqtt", "/ws", "/mqtt?token=1"] {
        for headers in [&[][..], &[("Origin", "https://example.org")]] {
            let client = server.connect().await;
            let connecting = tokio_tungstenite::client_async(request(path, headers), client);
            let (_, _, connected) = server.accept_client(connecting).await;
            connected.unwrap();
        }
    }
}

#[tokio::test]
async fn cross_origin_pages_are_not_local() {
    let named = Some(vec!["https://example.org".to_owned()]);
    for (allowed, host, origin, is_local) in [
        (None, "localhost:8080", None, true),
        (None, "broker.lan:8080", None, true),
        (None, "localhost:8080", Some("http://localhost:8080"), true),
        (None, "localhost:8080", Some("https://example.org"), false),
        // DNS rebinding: an attacker's domain name resolves to this machine.
        (
            None,
            "example.org:8080",
            Some("http://example.org:8080"),
            false,
        ),
        (named, "localhost:8080", Some("https://example.org"), true),
    ] {
        let mut server = start(WebSocketSettings {
            allowed_origins: allowed,
            ..WebSocketSettings::default()
        });
        let mut request = request("/mqtt", &[]);
        let headers = request.headers_mut();
        headers.insert("Host", host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert("Origin", origin.parse().unwrap());
        }
        let client = server.connect().await;
        let connecting = tokio_tungstenite::client_async(request, client);
        let (_, peer, _) = server.accept_client(connecting).await;
        assert_eq!(
            (peer.is_loopback, peer.is_cross_origin),
            (is_local, !is_local),
            "{host} {origin:?}"
        );
    }
}

#[tokio::test]
async fn forwarded_requests_are_not_local() {
    for (proxies, header, address) in [
        (&[][..], ("X-Forwarded-For", "203.0.113.5"), "127.0.0.1"),
        (&[], ("X-Forwarded-For", "127.0.0.1"), "127.0.0.1"),
        (&[], ("Forwarded", "for=127.0.0.1"), "127.0.0.1"),
        (&[], ("Via", "1.1 proxy"), "127.0.0.1"),
        (&[], ("X-Real-IP", "127.0.0.1"), "127.0.0.1"),
        (
            &["127.0.0.0/8"],
            ("X-Forwarded-For", "203.0.113.5"),
            "203.0.113.5",
        ),
        (
            &["127.0.0.0/8"],
            ("X-Forwarded-For", "127.0.0.1"),
            "127.0.0.1",
        ),
    ] {
        let proxies = proxies.iter().map(|range| range.parse().unwrap());
        let mut server = start(WebSocketSettings {
            proxies: proxies.collect(),
            ..WebSocketSettings::default()
        });
        let client = server.connect().await;
        let connecting = tokio_tungstenite::client_async(request("/mqtt", &[header]), client);
        let (_, peer, _) = server.accept_client(connecting).await;
        assert_eq!(
            peer.address.unwrap().ip().to_string(),
            address,
            "{header:?}"
        );
        assert_eq!(
            (peer.is_loopback, peer.is_forwarded),
            (false, true),
            "{header:?}"
        );
    }
}
