//! A test server with one listener, and helpers with time limits.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use dunlin_net::{
    HandshakeError, ListenAddress, Listener, ListenerSettings, Peer, ReadinessSource, Stream,
    Transport, handshake,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

/// Time limit for each step of a test.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

pub type Handshake = Result<(Stream, Peer), HandshakeError>;

pub struct Server {
    pub listener: Listener,
    pub transport: Transport,
}

/// Settings of a plain listener on a free port of the IPv4 loopback address.
pub fn settings() -> ListenerSettings {
    ListenerSettings::new(ListenAddress::Tcp(SocketAddr::from(([127, 0, 0, 1], 0))))
}

impl Server {
    pub fn start(settings: &ListenerSettings) -> Self {
        Self {
            listener: Listener::bind(settings).unwrap(),
            transport: Transport::load(settings).unwrap(),
        }
    }

    pub fn address(&self) -> SocketAddr {
        match self.listener.local_address() {
            ListenAddress::Tcp(address) => *address,
            other => panic!("{other} is no TCP address"),
        }
    }

    pub async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address()).await.unwrap()
    }

    /// Accepts the next connection and performs its handshake, while the future `client` runs.
    pub async fn handshake_with<T>(&mut self, client: impl Future<Output = T>) -> (Handshake, T) {
        let server = async {
            let accepted = self.listener.accept().await.unwrap();
            handshake(accepted, &self.transport).await
        };
        with_timeout(async { tokio::join!(server, client) }).await
    }

    /// Accepts the next connection while the future `client` runs. The handshake must succeed.
    pub async fn accept_client<T>(&mut self, client: impl Future<Output = T>) -> (Stream, Peer, T) {
        let (server, client) = self.handshake_with(client).await;
        let (stream, peer) = server.unwrap_or_else(|error| panic!("{error}"));
        (stream, peer, client)
    }

    /// Accepts the next connection while the future `client` runs. The handshake must fail. Returns the server's error
    /// message.
    pub async fn reject_client<T>(&mut self, client: impl Future<Output = T>) -> (String, T) {
        match self.handshake_with(client).await {
            (Ok((_, peer)), _) => panic!("{peer:?} was let in"),
            (Err(error), client) => (error.to_string(), client),
        }
    }
}

pub async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(STEP_TIMEOUT, future)
        .await
        .expect("a test that hangs")
}

/// Sends data in both directions at the same time, more than fits into any buffer.
pub async fn exchange_bytes(
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    client: &mut (impl AsyncRead + AsyncWrite + Unpin),
) {
    async fn side(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), sent: &[u8], due: &[u8]) {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let write = async {
            writer.write_all(sent).await.unwrap();
            writer.flush().await.unwrap();
        };
        let mut received = vec![0; due.len()];
        let read = async { reader.read_exact(&mut received).await.unwrap() };
        tokio::join!(write, read);
        assert!(received == due, "bytes arrive as they were sent");
    }
    let bytes = |seed: u32| -> Vec<u8> {
        (0..4_000_000_u32)
            .map(|i| (i.wrapping_mul(2_654_435_761 + seed) >> 24) as u8)
            .collect()
    };
    let (up, down) = (bytes(1), bytes(2));
    with_timeout(async { tokio::join!(side(server, &down, &up), side(client, &up, &down)) }).await;
}

/// Checks that received data can be read before the tokio runtime reports that the socket is readable.
pub async fn read_before_runtime(
    server: &mut Stream,
    client: &mut (impl AsyncWrite + Unpin),
    sent: &[u8],
    due: &[u8],
) {
    let mut received = [0; 64];
    let mut read = |server: &mut Stream| {
        let mut received = ReadBuf::new(&mut received);
        Pin::new(server)
            .poll_read(&mut Context::from_waker(Waker::noop()), &mut received)
            .map_ok(|()| received.filled().to_vec())
    };
    assert!(read(server).is_pending());
    client.write_all(sent).await.unwrap();
    client.flush().await.unwrap();
    assert!(read(server).is_pending());
    server.set_readiness_source(ReadinessSource::Socket);
    assert_eq!(poll_until_ready(|| read(server)).unwrap(), due);
    server.set_readiness_source(ReadinessSource::Runtime);
    assert!(read(server).is_pending());
}

/// Calls `attempt` until it returns `Ready`, without running the tokio runtime.
pub fn poll_until_ready<T>(mut attempt: impl FnMut() -> Poll<T>) -> T {
    let start = Instant::now();
    loop {
        if let Poll::Ready(outcome) = attempt() {
            return outcome;
        }
        assert!(start.elapsed() < STEP_TIMEOUT);
    }
}
