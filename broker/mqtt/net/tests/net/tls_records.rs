//! Tests of TLS connections whose records are split, joined, damaged or delayed.

use std::io::{ErrorKind, Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use dunlin_net::{AcceptedConnection, Stream, Transport, handshake};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{cipher_suite, kx_group};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::version::{TLS12, TLS13};
use rustls::{
    AlertDescription, ClientConfig, ClientConnection, HandshakeKind, RootCertStore,
    SupportedCipherSuite, SupportedProtocolVersion,
};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex};

use crate::authority::Authority;
use crate::server::{settings, with_timeout};

const LARGE_PIPE_BYTES: usize = 1024 * 1024;

/// TLS client whose records the test transfers itself.
struct Client {
    tls: ClientConnection,
    pipe: DuplexStream,
}

impl Client {
    /// Returns the records that are ready to be sent, including those for `plaintext`.
    fn encrypt(&mut self, plaintext: &[u8]) -> Vec<u8> {
        self.tls.writer().write_all(plaintext).unwrap();
        let mut records = Vec::new();
        while self.tls.wants_write() {
            self.tls.write_tls(&mut records).unwrap();
        }
        records
    }

    async fn send(&mut self, plaintext: &[u8]) {
        let records = self.encrypt(plaintext);
        self.pipe.write_all(&records).await.unwrap();
    }

    /// Reads from the server once, and returns the plaintext of the records that are complete then.
    async fn receive(&mut self) -> Result<Vec<u8>, rustls::Error> {
        let mut buffer = [0; 4096];
        let count = with_timeout(self.pipe.read(&mut buffer)).await.unwrap();
        assert!(count > 0, "the server closed the connection");
        let (mut records, mut plaintext) = (&buffer[..count], Vec::new());
        while !records.is_empty() {
            self.tls.read_tls(&mut records).unwrap();
            let state = self.tls.process_new_packets()?;
            let mut bytes = vec![0; state.plaintext_bytes_to_read()];
            self.tls.reader().read_exact(&mut bytes).unwrap();
            plaintext.extend(bytes);
        }
        Ok(plaintext)
    }

    async fn receive_exactly(&mut self, length: usize) -> Vec<u8> {
        let mut plaintext = Vec::new();
        while plaintext.len() < length {
            plaintext.extend(self.receive().await.unwrap());
        }
        plaintext
    }
}

fn transport(authority: &Authority) -> Transport {
    let mut settings = settings();
    settings.tls = Some(authority.issue_server());
    Transport::load(&settings).unwrap()
}

/// Connects a client through a pipe that holds `pipe_bytes`.
async fn connect_with(
    authority: &Authority,
    config: ClientConfig,
    pipe_bytes: usize,
) -> (Stream, Client) {
    let transport = transport(authority);
    let (near, pipe) = duplex(pipe_bytes);
    let mut tls = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    tls.set_buffer_limit(None);
    let mut client = Client { tls, pipe };
    let server = handshake(AcceptedConnection::from_stream(near), &transport);
    let client_handshake = async {
        while client.tls.is_handshaking() {
            // In TLS 1.3, ChangeCipherSpec would block a small pipe while the server still writes.
            if client.tls.protocol_version() != Some(TLS13.version) {
                client.send(b"").await;
            }
            client.receive().await.unwrap();
        }
        client.send(b"").await;
    };
    let (server, ()) = with_timeout(async { tokio::join!(server, client_handshake) }).await;
    (server.unwrap().0, client)
}

async fn connect(
    version: &'static SupportedProtocolVersion,
    pipe_bytes: usize,
) -> (Stream, Client) {
    let authority = Authority::new("Test authority");
    let config = ClientConfig::clone(authority.connector(version, None).config());
    connect_with(&authority, config, pipe_bytes).await
}

async fn read(server: &mut Stream, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    with_timeout(server.read_exact(&mut bytes)).await.unwrap();
    bytes
}

fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|index| (index % 251) as u8).collect()
}

#[tokio::test]
async fn handshake_and_data_pass_in_fragments_of_any_size() {
    for (version, pipe_bytes) in [(&TLS12, 1), (&TLS13, 1), (&TLS12, 777), (&TLS13, 777)] {
        let authority = Authority::new("Test authority");
        let mut config = ClientConfig::clone(authority.connector(version, None).config());
        // Splits handshake messages into several records.
        config.max_fragment_size = Some(40);
        let (mut server, mut client) = connect_with(&authority, config, pipe_bytes).await;
        let data = pattern(100 * pipe_bytes);
        let (received, ()) = tokio::join!(read(&mut server, data.len()), client.send(&data));
        assert!(received == data);
        let write = async {
            server.write_all(&data).await.unwrap();
            server.flush().await.unwrap();
        };
        let ((), received) = tokio::join!(write, client.receive_exactly(data.len()));
        assert!(received == data);
    }
}

#[tokio::test]
async fn one_read_returns_all_complete_records() {
    let (mut server, mut client) = connect(&TLS13, LARGE_PIPE_BYTES).await;
    let data = pattern(50_000);
    let records: Vec<u8> = data.chunks(500).flat_map(|it| client.encrypt(it)).collect();
    let (most, last_byte) = records.split_at(records.len() - 1);
    client.pipe.write_all(most).await.unwrap();
    let mut buffer = vec![0; 60_000];
    let count = server.read(&mut buffer).await.unwrap();
    assert!(buffer[..count] == data[..49_500]);
    // The server can write while a record is incomplete.
    server.write_all(b"reply").await.unwrap();
    assert_eq!(client.receive_exactly(5).await, b"reply");
    client.pipe.write_all(last_byte).await.unwrap();
    for expected in data[49_500..].chunks(7) {
        assert_eq!(read(&mut server, expected.len()).await, expected);
    }
}

#[tokio::test]
async fn keys_are_updated_on_request() {
    let (mut server, mut client) = connect(&TLS13, LARGE_PIPE_BYTES).await;
    // The largest write must fit into the server's buffer together with its own key update.
    let data = pattern(70_000);
    for _ in 0..3 {
        client.send(b"old").await;
        client.tls.refresh_traffic_keys().unwrap();
        client.send(b"new").await;
        assert_eq!(read(&mut server, 6).await, b"oldnew");
        server.write_all(&data).await.unwrap();
        assert!(client.receive_exactly(data.len()).await == data);
    }
}

#[tokio::test]
async fn close_notify_ends_one_direction() {
    for version in [&TLS12, &TLS13] {
        let (mut server, mut client) = connect(version, LARGE_PIPE_BYTES).await;
        client.send(b"last").await;
        client.tls.send_close_notify();
        client.send(b"").await;
        client.pipe.write_all(b"ignored").await.unwrap();
        let mut received = Vec::new();
        let all = server.read_to_end(&mut received);
        with_timeout(all).await.unwrap();
        assert_eq!(received, b"last");
        server.write_all(b"reply").await.unwrap();
        server.shutdown().await.unwrap();
        assert_eq!(client.receive_exactly(5).await, b"reply");
        assert_eq!(client.tls.reader().read(&mut [0]).unwrap(), 0);
        assert!(server.write_all(b"late").await.is_err());
    }
}

#[tokio::test]
async fn an_end_without_close_notify_is_an_error() {
    let (mut server, mut client) = connect(&TLS13, LARGE_PIPE_BYTES).await;
    client.send(b"last").await;
    drop(client);
    assert_eq!(read(&mut server, 4).await, b"last");
    let error = server.read(&mut [0]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn a_damaged_record_ends_the_connection_for_good() {
    for version in [&TLS12, &TLS13] {
        let (mut server, mut client) = connect(version, LARGE_PIPE_BYTES).await;
        let (valid, next) = (client.encrypt(b"valid"), client.encrypt(b"next"));
        let mut damaged = next.clone();
        *damaged.last_mut().unwrap() ^= 1;
        let records = [valid, damaged, next].concat();
        client.pipe.write_all(&records).await.unwrap();
        assert_eq!(read(&mut server, 5).await, b"valid");
        for _ in 0..2 {
            let error = server.read(&mut [0]).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData);
        }
        assert!(server.write_all(b"late").await.is_err());
        let alert = rustls::Error::AlertReceived(AlertDescription::BadRecordMac);
        assert_eq!(client.receive().await, Err(alert));
    }
}

#[tokio::test]
async fn writes_follow_the_progress_of_a_slow_client() {
    let (mut server, mut client) = connect(&TLS12, 4096).await;
    let data = pattern(1_000_000);
    let mut written = 0;
    let mut write_until_blocked = |server: &mut Stream| {
        let context = &mut Context::from_waker(Waker::noop());
        while let Poll::Ready(count) = Pin::new(&mut *server).poll_write(context, &data[written..])
        {
            written += count.unwrap();
        }
        written
    };
    let buffered = write_until_blocked(&mut server);
    assert!(buffered < 80_000, "{buffered}");
    let mut received = client.receive().await.unwrap();
    let total = write_until_blocked(&mut server);
    assert!(total > buffered);
    let (flushed, rest) = tokio::join!(server.flush(), client.receive_exactly(total));
    flushed.unwrap();
    received.extend(rest);
    assert!(received == data[..total]);
}

#[tokio::test]
async fn an_endless_handshake_message_is_refused() {
    let transport = transport(&Authority::new("Test authority"));
    let (near, mut far) = duplex(LARGE_PIPE_BYTES);
    // A ClientHello of 65,535 bytes in records of four bytes.
    let mut records = vec![22, 3, 1, 0, 4, 1, 0, 0xff, 0xff];
    records.extend([22, 3, 1, 0, 4, 0, 0, 0, 0].repeat(8000));
    far.write_all(&records).await.unwrap();
    let server = handshake(AcceptedConnection::from_stream(near), &transport);
    let error = with_timeout(server).await.err().unwrap().to_string();
    assert_eq!(error, "TLS: the handshake message is larger than 64 KiB");
}

async fn connect_with_provider(provider: CryptoProvider) -> ClientConnection {
    let authority = Authority::new("Test authority");
    let mut roots = RootCertStore::empty();
    let root = CertificateDer::from_pem_file(authority.file("ca.pem")).unwrap();
    roots.add(root).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (_, client) = connect_with(&authority, config, LARGE_PIPE_BYTES).await;
    client.tls
}

async fn negotiate(offered: &[SupportedCipherSuite]) -> SupportedCipherSuite {
    let mut provider = dunlin_net::crypto_provider();
    provider.cipher_suites = offered.to_vec();
    let client = connect_with_provider(provider).await;
    client.negotiated_cipher_suite().unwrap()
}

#[tokio::test]
async fn the_first_key_exchange_of_the_client_needs_no_retry() {
    use kx_group::{SECP256R1, SECP384R1, X25519};
    for groups in [
        &[X25519, SECP256R1, SECP384R1][..],
        &[SECP256R1, SECP384R1],
        &[SECP384R1, X25519],
        &[SECP384R1],
    ] {
        let mut provider = dunlin_net::crypto_provider();
        provider.kx_groups = groups.to_vec();
        let client = connect_with_provider(provider).await;
        let selected = client.negotiated_key_exchange_group().unwrap();
        assert_eq!(selected.name(), groups[0].name());
        assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full));
        // The client lists this cipher first.
        let slowest = cipher_suite::TLS13_AES_256_GCM_SHA384;
        assert_ne!(client.negotiated_cipher_suite(), Some(slowest));
    }
}

#[tokio::test]
async fn the_cheapest_cipher_is_selected() {
    let aes_128 = cipher_suite::TLS13_AES_128_GCM_SHA256;
    let aes_256 = cipher_suite::TLS13_AES_256_GCM_SHA384;
    let chacha = cipher_suite::TLS13_CHACHA20_POLY1305_SHA256;
    // The result is AES-128 or ChaCha20, depending on the CPU.
    assert_ne!(negotiate(&[aes_256, chacha, aes_128]).await, aes_256);
    assert_eq!(negotiate(&[chacha, aes_128]).await, chacha);
    assert_eq!(negotiate(&[aes_256]).await, aes_256);
}
