//! Accepts connections to the admin address on a thread of its own, limits their number, and answers health checks. The main
//! thread serves all other connections.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use dunlin_net::{Stream, TlsError};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::https;
use super::probes::{Probe, Probes};
use crate::context::AdminTls;

/// Maximum number of connections to the admin address. When it is reached, a new connection replaces the oldest
/// unauthenticated one. If all connections are authenticated, the new one waits.
pub const MAX_CONNECTIONS: usize = 128;
/// Time limit for the TLS handshake, for receiving the headers of an HTTP request, and for idle connections.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of bytes at the start of a request that suffice to recognise a health check.
const PEEKED_BYTES: usize = 32;

pub struct Acceptor {
    pub tls: AdminTls,
    pub probes: Arc<Probes>,
    pub main_thread: mpsc::Sender<Connection>,
}

/// Connection for the main thread, after its TLS handshake.
pub struct Connection {
    pub stream: BufReader<Stream>,
    pub address: SocketAddr,
    pub is_encrypted: bool,
    /// Whether any request on the connection was authenticated.
    pub is_authenticated: Arc<AtomicBool>,
    /// Place among the [`MAX_CONNECTIONS`]. Dropping the sender frees the place, and an eviction closes its channel.
    pub place: oneshot::Sender<Infallible>,
}

/// Admin connection that may be closed to make room for a new one, as long as no request on it was authenticated.
struct EvictableConnection {
    connection: AbortHandle,
    is_authenticated: Arc<AtomicBool>,
}

impl Acceptor {
    /// Accepts connections. Never returns.
    pub async fn run(self: Arc<Self>, listener: TcpListener) {
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        // Connections without an authenticated request, oldest first.
        let mut unauthenticated: VecDeque<EvictableConnection> = VecDeque::new();
        loop {
            let (socket, address) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection to the admin address, retrying");
                    sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            unauthenticated.retain(|connection| {
                !connection.is_authenticated.load(Relaxed) && !connection.connection.is_finished()
            });
            if permits.available_permits() == 0
                && let Some(oldest) = unauthenticated.pop_front()
            {
                oldest.connection.abort();
            }
            // Acquiring a permit only fails if the semaphore is closed, which never happens.
            let Ok(permit) = permits.clone().acquire_owned().await else {
                return;
            };
            let is_authenticated = Arc::<AtomicBool>::default();
            let served = self
                .clone()
                .serve(socket, address, is_authenticated.clone());
            let connection = tokio::spawn(async move {
                served.await;
                drop(permit);
            });
            unauthenticated.push_back(EvictableConnection {
                connection: connection.abort_handle(),
                is_authenticated,
            });
        }
    }

    /// Answers a health check, or passes the connection to the main thread. Returns when the connection has ended.
    async fn serve(
        self: Arc<Self>,
        socket: TcpStream,
        address: SocketAddr,
        is_authenticated: Arc<AtomicBool>,
    ) {
        let (stream, is_encrypted) = match timeout(HEAD_TIMEOUT, self.open(socket)).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => {
                return tracing::debug!(%address, %error, "connection to the admin address failed before its first request");
            }
            Err(_) => {
                return tracing::debug!(%address, "connection to the admin address timed out before its first request");
            }
        };
        if let Some(probe) = Probe::from_request_start(stream.buffer()) {
            return self.answer_probe(stream, is_encrypted, probe).await;
        }
        let (place, freed) = oneshot::channel();
        let connection = Connection {
            stream,
            address,
            is_encrypted,
            is_authenticated,
            place,
        };
        // Sending fails only at shutdown, and then closes the connection.
        let _ = self.main_thread.send(connection).await;
        let _ = freed.await;
    }

    /// Performs the TLS handshake, and waits for the start of the first request. Also returns whether the client uses TLS.
    async fn open(&self, socket: TcpStream) -> Result<(BufReader<Stream>, bool), TlsError> {
        let (stream, is_encrypted) = https::negotiate(socket, self.tls.get().as_deref()).await?;
        let mut stream = BufReader::with_capacity(PEEKED_BYTES, stream);
        stream.fill_buf().await?;
        Ok((stream, is_encrypted))
    }

    /// Answers one request, and closes the connection, because its next request could need the main thread.
    async fn answer_probe(&self, stream: BufReader<Stream>, is_encrypted: bool, probe: Probe) {
        let reply = if !is_encrypted && self.tls.get().is_some() {
            https::refuse_plain_http()
        } else {
            self.probes.reply(probe).await
        };
        let answer = service_fn(|_| std::future::ready(Ok::<_, Infallible>(reply.clone())));
        let connection = http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .serve_connection(TokioIo::new(stream), answer);
        if let Ok(Err(error)) = timeout(HEAD_TIMEOUT, connection).await {
            tracing::debug!(%error, "a connection to the admin address failed");
        }
    }
}
