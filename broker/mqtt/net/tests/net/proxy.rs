//! Tests with the PROXY protocol.

use dunlin_net::{AcceptedConnection, Protocol, ProxyTls, WebSocketSettings, handshake};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::authority::Authority;
use crate::server::{Server, settings, with_timeout};

const V2_LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\x00\x00\x00";
const V2_IPV4: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0C\xC0\x00\x02\x07\x0A\x00\x00\x01\xC0\x01\x07\x5B";

fn behind_proxy() -> Server {
    let mut settings = settings();
    settings.proxy_protocol = true;
    Server::start(&settings)
}

#[tokio::test]
async fn the_header_contains_the_client_address() {
    let mut server = behind_proxy();
    let v1 = b"PROXY TCP4 192.0.2.7 10.0.0.1 49153 1883\r\n";
    for header in [&v1[..], V2_IPV4] {
        let mut client = server.connect().await;
        let (mut stream, peer, ()) = server
            .accept_client(async { client.write_all(&[header, b"MQTT"].concat()).await.unwrap() })
            .await;
        assert_eq!(peer.address, Some("192.0.2.7:49153".parse().unwrap()));
        assert!(
            !peer.is_loopback,
            "the proxy is on loopback, its client is not"
        );
        let mut behind = [0; 4];
        with_timeout(stream.read_exact(&mut behind)).await.unwrap();
        assert_eq!(&behind, b"MQTT");
    }
}

#[tokio::test]
async fn headers_may_arrive_in_single_bytes() {
    let mut server = behind_proxy();
    for header in [b"PROXY TCP6 ::1 ::1 49153 1883\r\n", V2_IPV4] {
        let mut client = server.connect().await;
        client.set_nodelay(true).unwrap();
        let slowly = async {
            for byte in header {
                client.write_all(&[*byte]).await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        let (_, peer, ()) = server.accept_client(slowly).await;
        assert_eq!(peer.address.unwrap().port(), 49153);
    }
}

#[tokio::test]
async fn unknown_clients_are_not_local() {
    let mut server = behind_proxy();
    let mut client = server.connect().await;
    let (_, peer, _) = server
        .accept_client(client.write_all(b"PROXY UNKNOWN\r\n"))
        .await;
    assert_eq!((peer.address, peer.is_loopback), (None, false));
}

#[tokio::test]
async fn loopback_clients_are_only_local_behind_a_local_proxy() {
    const V2_LOOPBACK: &[u8] =
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0C\x7F\x00\x00\x01\x7F\x00\x00\x01\xC0\x01\x07\x5B";
    let mut server = behind_proxy();
    for header in [
        b"PROXY TCP4 127.0.0.1 127.0.0.1 49153 1883\r\n",
        V2_LOOPBACK,
    ] {
        let mut client = server.connect().await;
        let (_, peer, _) = server.accept_client(client.write_all(header)).await;
        assert!(peer.is_loopback);

        let (proxy, mut client) = tokio::io::duplex(64);
        client.write_all(header).await.unwrap();
        let accepted = AcceptedConnection::from_stream(proxy);
        let (_, peer) = with_timeout(handshake(accepted, &server.transport))
            .await
            .unwrap();
        assert_eq!(peer.address, Some("127.0.0.1:49153".parse().unwrap()));
        assert!(!peer.is_loopback, "127.0.0.1 is another machine's");
    }
}

#[tokio::test]
async fn health_checks_have_the_address_of_the_proxy() {
    let mut server = behind_proxy();
    let mut client = server.connect().await;
    let own_address = client.local_addr().unwrap();
    let (_, peer, _) = server.accept_client(client.write_all(V2_LOCAL)).await;
    assert_eq!((peer.address, peer.is_loopback), (Some(own_address), true));
}

#[tokio::test]
async fn clients_that_bypass_the_proxy_are_refused() {
    let mut server = behind_proxy();
    let mut client = server.connect().await;
    let connect = b"\x10\x0C\0\x04MQTT\x04\x02\0\x3C\0\0";
    let (error, _) = server.reject_client(client.write_all(connect)).await;
    assert!(
        error.contains("does not start with a PROXY header"),
        "{error}"
    );
}

#[tokio::test]
async fn truncated_headers_are_refused() {
    let mut server = behind_proxy();
    let client = server.connect().await;
    let (error, ()) = server
        .reject_client(async {
            let mut client = client;
            client.write_all(b"PROXY TCP4 192.0").await.unwrap();
        })
        .await;
    assert_eq!(
        error,
        "the connection was closed before the end of the PROXY header"
    );
}

#[tokio::test]
async fn other_layers_can_follow_the_header() {
    let mut settings = settings();
    settings.proxy_protocol = true;
    settings.websocket = Some(WebSocketSettings::default());
    let mut server = Server::start(&settings);
    let mut client = server.connect().await;
    let (_, peer, ()) = server
        .accept_client(async {
            client.write_all(V2_IPV4).await.unwrap();
            tokio_tungstenite::client_async("ws://localhost/mqtt", client)
                .await
                .unwrap();
        })
        .await;
    assert_eq!(peer.address, Some("192.0.2.7:49153".parse().unwrap()));
    assert_eq!(peer.protocol, Protocol::Ws);
}

/// Creates a PROXY header of a client that uses TLS (PP2_TYPE_SSL). If `fields` is not empty, the header reports a
/// verified client certificate with these fields.
fn with_certificate(fields: &[(u8, &[u8])]) -> Vec<u8> {
    let field = |kind: u8, value: &[u8]| {
        let length = u16::try_from(value.len()).unwrap().to_be_bytes();
        [&[kind], &length[..], value].concat()
    };
    let mut tls = vec![if fields.is_empty() { 1 } else { 3 }, 0, 0, 0, 0];
    tls.extend(fields.iter().flat_map(|(kind, value)| field(*kind, value)));
    let tls = field(0x20, &tls);
    let mut header = [V2_IPV4, &tls].concat();
    header[14..16].copy_from_slice(&u16::try_from(12 + tls.len()).unwrap().to_be_bytes());
    header
}

#[tokio::test]
async fn the_proxy_reports_the_client_certificate() {
    let mut settings = settings();
    settings.proxy_protocol = true;
    settings.proxy_tls = ProxyTls::Certificate;
    let mut server = Server::start(&settings);
    let mut client = server.connect().await;
    let header = with_certificate(&[(0x22, b"sensor 7")]);
    let (_, peer, _) = server.accept_client(client.write_all(&header)).await;
    let certificate = peer.certificate.unwrap();
    assert_eq!(certificate.common_name.as_deref(), Some("sensor 7"));

    let whole = Authority::new("ca").issue_client("sensor 8", 1);
    let header = with_certificate(&[(0x22, b"sensor 8"), (0x28, whole.certificate())]);
    let mut client = server.connect().await;
    let (_, peer, _) = server.accept_client(client.write_all(&header)).await;
    let certificate = peer.certificate.unwrap();
    assert_eq!(certificate.subject, r"CN=sensor 8,O=Example\, Inc.");

    for header in [V2_IPV4, &with_certificate(&[])] {
        let mut client = server.connect().await;
        let (error, _) = server.reject_client(client.write_all(header)).await;
        assert!(error.contains("no verified client certificate"), "{error}");
    }
    let mut health_check = server.connect().await;
    let (_, peer, _) = server.accept_client(health_check.write_all(V2_LOCAL)).await;
    assert!(peer.is_loopback);
}

#[tokio::test]
async fn tls_to_the_proxy_can_be_required() {
    let mut settings = settings();
    settings.proxy_protocol = true;
    settings.proxy_tls = ProxyTls::Required;
    let mut server = Server::start(&settings);
    let mut client = server.connect().await;
    let (_, peer, _) = server
        .accept_client(client.write_all(&with_certificate(&[])))
        .await;
    assert_eq!(peer.certificate, None);
    let mut client = server.connect().await;
    let (error, _) = server.reject_client(client.write_all(V2_IPV4)).await;
    assert!(
        error.contains("does not say that the client used TLS"),
        "{error}"
    );
}
