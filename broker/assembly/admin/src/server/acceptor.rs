//! Accepts connections to the admin address on a thread of its own, limits their number, and answers health checks. The main
//! thread serves all other connections.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dunlin_net::{Stream, TlsError};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{sleep, timeout};

use super::https;
use super::probes::{Probe, Probes};
use super::startup::Startup;
use crate::context::AdminTls;
use crate::http::budget::Budget;

/// Number of connections that can always wait on this thread. For a burst of requests, further ones can wait while the
/// node has [unused room](Budget::unused_room). Anybody can open them, so they reserve nothing.
const MIN_ARRIVALS: usize = 128;
/// Maximum number of connections that wait on this thread.
const MAX_ARRIVALS: usize = 16_384;
/// Interval at which the connections beyond [`MIN_ARRIVALS`] give way to clients that need their room.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Time limit for the TLS handshake, for receiving the headers of an HTTP request, and for idle connections.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of bytes at the start of a request that suffice to recognise a health check.
const PEEKED_BYTES: usize = 32;

pub struct Acceptor {
    tls: AdminTls,
    probes: Arc<Probes>,
    /// Empty until the broker has started.
    budget: Arc<OnceLock<Arc<Budget>>>,
    main_thread: mpsc::Sender<Connection>,
    /// Number of the newest connection.
    newest: AtomicU64,
    /// Tasks of the connections that the main thread hasn't taken yet, by their numbers.
    arrivals: Mutex<BTreeMap<u64, AbortHandle>>,
    /// Held by each connection that starts late, so that their TLS handshakes can't queue up before a health check.
    late_turn: tokio::sync::Mutex<()>,
}

/// Connection for the main thread, after its TLS handshake.
pub struct Connection {
    pub stream: BufReader<Stream>,
    pub address: SocketAddr,
    pub is_encrypted: bool,
}

impl Acceptor {
    pub fn new(startup: &Startup, main_thread: mpsc::Sender<Connection>) -> Arc<Self> {
        Arc::new(Acceptor {
            tls: startup.tls.clone(),
            probes: startup.probes.clone(),
            budget: startup.budget.clone(),
            main_thread,
            newest: AtomicU64::new(0),
            arrivals: Mutex::default(),
            late_turn: tokio::sync::Mutex::new(()),
        })
    }

    /// Accepts connections. Never waits for room, because the next connection may be a health check. Never returns.
    pub async fn run(self: Arc<Self>, listener: TcpListener) {
        loop {
            let is_crowded = self.close_excess();
            // Otherwise, connections in a burst would be closed before they have read their requests.
            yield_now().await;
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = sleep(ROOM_CHECK_INTERVAL), if is_crowded => continue,
            };
            let (socket, address) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection to the admin address, retrying");
                    sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let number = self.newest.fetch_add(1, Relaxed) + 1;
            let acceptor = self.clone();
            // The runtime has one thread, so the task starts after its entry is added.
            let task = tokio::spawn(async move {
                acceptor.serve(socket, address, number).await;
                acceptor.arrivals.lock().remove(&number);
            });
            self.arrivals.lock().insert(number, task.abort_handle());
        }
    }

    /// Closes the oldest connections for which there is no room. Returns whether more than [`MIN_ARRIVALS`] remain.
    fn close_excess(&self) -> bool {
        let mut arrivals = self.arrivals.lock();
        if arrivals.len() <= MIN_ARRIVALS {
            return false;
        }
        let room = self.budget.get().map_or(0, |budget| budget.unused_room());
        while arrivals.len() > room.clamp(MIN_ARRIVALS, MAX_ARRIVALS)
            && let Some((_, task)) = arrivals.pop_first()
        {
            task.abort();
        }
        arrivals.len() > MIN_ARRIVALS
    }

    /// Answers a health check, or passes the connection to the main thread.
    async fn serve(&self, socket: TcpStream, address: SocketAddr, number: u64) {
        let (stream, is_encrypted) = match timeout(HEAD_TIMEOUT, self.open(socket, number)).await {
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
        let connection = Connection {
            stream,
            address,
            is_encrypted,
        };
        // Sending fails only at shutdown, and then closes the connection.
        let _ = self.main_thread.send(connection).await;
    }

    /// Performs the TLS handshake, and waits for the start of the first request. Also returns whether the client uses TLS.
    async fn open(
        &self,
        socket: TcpStream,
        number: u64,
    ) -> Result<(BufReader<Stream>, bool), TlsError> {
        socket.readable().await?;
        if self.newest.load(Relaxed) - number > MIN_ARRIVALS as u64 {
            let _turn = self.late_turn.lock().await;
            yield_now().await;
        }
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
