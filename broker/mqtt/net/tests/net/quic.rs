//! QUIC listeners with a quinn client.

use std::future::poll_fn;
use std::net::{SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use dunlin_net::{ListenAddress, ListenerSettings, Peer, Protocol, Stream, TlsSettings};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{
    ClientConfig, Connecting, Connection, ConnectionError, Endpoint, RecvStream, SendStream,
    TransportConfig,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::authority::{Authority, Identity};
use crate::server::{Server, exchange_bytes, with_timeout};

fn settings(tls: TlsSettings) -> ListenerSettings {
    ListenerSettings {
        tls: Some(tls),
        ..ListenerSettings::new(ListenAddress::Udp(([127, 0, 0, 1], 0).into()))
    }
}

/// A QUIC client with its own socket.
struct Dialer {
    endpoint: Endpoint,
    config: ClientConfig,
    server: SocketAddr,
}

/// The client's side of a connection whose stream is open.
struct Client {
    connection: Connection,
    send: SendStream,
    receive: RecvStream,
}

impl Dialer {
    fn new(server: &Server, authority: &Authority) -> Self {
        Self::with(server, authority, None, &["mqtt"])
    }

    fn with(
        server: &Server,
        authority: &Authority,
        identity: Option<&Identity>,
        alpn: &[&str],
    ) -> Self {
        let connector = authority.connector(&rustls::version::TLS13, identity);
        let mut tls = rustls::ClientConfig::clone(connector.config());
        tls.alpn_protocols = alpn.iter().map(|name| name.as_bytes().into()).collect();
        tls.enable_early_data = true;
        let crypto = QuicClientConfig::try_from(tls).unwrap();
        let endpoint = Endpoint::client(([127, 0, 0, 1], 0).into()).unwrap();
        let config = ClientConfig::new(Arc::new(crypto));
        let ListenAddress::Udp(server) = *server.listener.local_address() else {
            panic!("the listener does not use UDP");
        };
        Self {
            endpoint,
            config,
            server,
        }
    }

    fn start(&self) -> Connecting {
        self.endpoint
            .connect_with(self.config.clone(), self.server, "localhost")
            .unwrap()
    }

    /// Connects, and opens the stream with one byte, which the server reads.
    async fn open(&self, server: &mut Server) -> (Stream, Peer, Client) {
        let client = async {
            let connection = self.start().await.unwrap();
            let (mut send, receive) = connection.open_bi().await.unwrap();
            send.write_all(b"!").await.unwrap();
            Client {
                connection,
                send,
                receive,
            }
        };
        let (mut stream, peer, client) = server.accept_client(client).await;
        assert_eq!(with_timeout(stream.read_u8()).await.unwrap(), b'!');
        (stream, peer, client)
    }
}

fn start() -> (Server, Dialer) {
    let authority = Authority::new("CA");
    let server = Server::start(&settings(authority.issue_server()));
    let dialer = Dialer::new(&server, &authority);
    (server, dialer)
}

fn is_pending(future: impl Future) -> bool {
    let context = &mut Context::from_waker(Waker::noop());
    pin!(future).poll(context).is_pending()
}

#[tokio::test]
async fn the_stream_carries_bytes_in_both_directions() {
    let (mut server, dialer) = start();
    let (mut stream, peer, client) = dialer.open(&mut server).await;
    assert_eq!(peer.protocol, Protocol::Quic);
    assert_eq!(peer.address, dialer.endpoint.local_addr().ok());
    assert!(peer.is_loopback && peer.certificate.is_none());
    exchange_bytes(
        &mut stream,
        &mut tokio::io::join(client.receive, client.send),
    )
    .await;
}

#[tokio::test]
async fn further_streams_and_datagrams_are_refused() {
    let (mut server, dialer) = start();
    let (mut stream, _, mut client) = dialer.open(&mut server).await;
    let connection = &client.connection;
    assert!(is_pending(connection.open_bi()) && is_pending(connection.open_uni()));
    assert_eq!(connection.max_datagram_size(), None);
    with_timeout(async {
        stream.shutdown().await.unwrap();
        client.receive.read_to_end(0).await.unwrap();
        client.send.finish().unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        client.send.stopped().await.unwrap();
    })
    .await;
    // Credit for another stream would arrive during the round trips of this handshake.
    dialer.open(&mut server).await;
    assert!(is_pending(connection.open_bi()));
}

#[tokio::test]
async fn clients_must_offer_the_application_protocol_mqtt() {
    let authority = Authority::new("CA");
    let mut server = Server::start(&settings(authority.issue_server()));
    for alpn in [&["h3"][..], &[]] {
        let dialer = Dialer::with(&server, &authority, None, alpn);
        let (error, client) = server.reject_client(dialer.start()).await;
        assert!(
            error.contains("(ALPN) \"mqtt\"") && client.is_err(),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_resuming_client_cannot_send_early_data() {
    let (mut server, dialer) = start();
    let (mut stream, _, mut client) = dialer.open(&mut server).await;
    // The session ticket precedes this byte.
    stream.write_all(b"?").await.unwrap();
    with_timeout(client.receive.read_u8()).await.unwrap();
    assert!(dialer.start().into_0rtt().is_err());
}

#[tokio::test]
async fn client_certificates_are_checked_against_revocation_lists() {
    let authority = Authority::new("CA");
    let namesake = Authority::new("CA");
    let mut server = Server::start(&settings(TlsSettings {
        client_ca: vec![namesake.file("ca.pem"), authority.file("ca.pem")],
        crl: Some(authority.write_lists(&[(&namesake, &[1], 4000), (&authority, &[2], 4000)])),
        ..authority.issue_server()
    }));
    let valid = authority.issue_client("valid", 1);
    let dialer = Dialer::with(&server, &authority, Some(&valid), &["mqtt"]);
    let (_, peer, _) = dialer.open(&mut server).await;
    assert_eq!(peer.certificate.unwrap().common_name.unwrap(), "valid");

    let revoked = authority.issue_client("revoked", 2);
    let dialer = Dialer::with(&server, &authority, Some(&revoked), &["mqtt"]);
    let (error, _) = server.reject_client(dialer.start()).await;
    assert!(error.contains("Revoked"), "{error}");
}

#[tokio::test]
async fn a_refusal_because_of_a_uri_constraint_is_explained() {
    let authority = Authority::new("CA");
    let constrained = Authority::with_uri_constraint();
    let mut server = Server::start(&settings(TlsSettings {
        client_ca: vec![constrained.file("ca.pem")],
        ..authority.issue_server()
    }));
    let name = rcgen::SanType::URI("spiffe://example.org/pump".try_into().unwrap());
    let client = constrained.issue_client_with_names(vec![name]);
    let dialer = Dialer::with(&server, &authority, Some(&client), &["mqtt"]);
    let (error, _) = server.reject_client(dialer.start()).await;
    assert!(error.contains("such as those for URIs"), "{error}");
}

#[tokio::test]
async fn the_handshake_timeout_includes_opening_the_stream() {
    let authority = Authority::new("CA");
    let mut server = Server::start(&ListenerSettings {
        handshake_timeout: Duration::from_millis(200),
        ..settings(authority.issue_server())
    });
    let dialer = Dialer::new(&server, &authority);
    let (error, _) = server.reject_client(dialer.start()).await;
    assert!(error.contains("not finished within"), "{error}");
}

#[tokio::test]
async fn a_move_without_stream_data_is_reported() {
    let (mut server, dialer) = start();
    let (mut stream, _, _client) = dialer.open(&mut server).await;
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    dialer.endpoint.rebind(socket).unwrap();
    let address = with_timeout(poll_fn(|context| stream.poll_address_change(context))).await;
    assert_eq!(address, dialer.endpoint.local_addr().unwrap());
    assert!(is_pending(poll_fn(
        |context| stream.poll_address_change(context)
    )));
}

#[tokio::test]
async fn received_bytes_are_readable_after_the_client_has_closed_the_connection() {
    let (mut server, dialer) = start();
    let (mut stream, _, mut client) = dialer.open(&mut server).await;
    let mut received = Vec::new();
    with_timeout(async {
        client.send.write_all(b"last").await.unwrap();
        client.send.finish().unwrap();
        client.send.stopped().await.unwrap();
        client.connection.close(0_u32.into(), b"");
        while stream.write_all(b".").await.is_ok() {
            tokio::task::yield_now().await;
        }
        stream.read_to_end(&mut received).await.unwrap();
    })
    .await;
    assert_eq!(received, b"last");
}

#[tokio::test]
async fn an_idle_client_gets_pings() {
    let authority = Authority::new("CA");
    let mut server = Server::start(&ListenerSettings {
        quic_ping_interval: Duration::from_millis(20),
        ..settings(authority.issue_server())
    });
    let dialer = Dialer::new(&server, &authority);
    let (_stream, _, client) = dialer.open(&mut server).await;
    // Path MTU discovery also sends PING frames, but only a few.
    with_timeout(async {
        while client.connection.stats().frame_rx.ping < 15 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_client_gets_packets_within_its_idle_timeout() {
    let authority = Authority::new("CA");
    let mut server = Server::start(&ListenerSettings {
        quic_ping_interval: Duration::from_secs(3600),
        ..settings(authority.issue_server())
    });
    let mut dialer = Dialer::new(&server, &authority);
    let mut transport = TransportConfig::default();
    transport.max_idle_timeout(Duration::from_secs(9).try_into().ok());
    dialer.config.transport_config(Arc::new(transport));
    let (stream, _, client) = dialer.open(&mut server).await;
    with_timeout(async {
        while client.connection.stats().frame_rx.max_data == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    drop(stream);
    let closed = with_timeout(client.connection.closed()).await;
    assert!(matches!(closed, ConnectionError::ApplicationClosed(_)));
}

#[tokio::test]
async fn clients_must_prove_their_address_while_many_handshakes_are_pending() {
    let (mut server, dialer) = start();
    let (mut attempts, mut pending) = (Vec::new(), Vec::new());
    loop {
        attempts.push(dialer.start());
        let accepted = with_timeout(server.listener.accept()).await.unwrap();
        if !accepted.has_unvalidated_address() {
            break;
        }
        pending.push(accepted);
        assert!(pending.len() <= 64);
    }
    assert_eq!(pending.len(), 64);
}
