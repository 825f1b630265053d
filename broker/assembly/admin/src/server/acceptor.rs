//! Accepts connections to the admin address on a thread of its own, limits their number, and answers health checks. The main
//! thread serves all other connections.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dunlin_net::{Stream, TlsError};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{sleep, timeout};

use super::https;
use super::probes::{Probe, Probes};
use crate::context::AdminTls;
use crate::http::budget::{Budget, Reservation};

/// Number of connections that need no [`Reservation`] until the main thread serves them.
const UNRESERVED_CONNECTIONS: usize = 128;
/// Number of connections without a request from which the oldest one is closed if there is no room for a new one. With
/// fewer, most connections only wait for the main thread, and will soon make room.
const MIN_EVICTABLE_CONNECTIONS: usize = UNRESERVED_CONNECTIONS / 2;
/// Interval at which a new connection checks for room.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// Time limit for the TLS handshake, for receiving the headers of an HTTP request, and for idle connections.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of bytes at the start of a request that suffice to recognise a health check.
const PEEKED_BYTES: usize = 32;

pub struct Acceptor {
    pub tls: AdminTls,
    pub probes: Arc<Probes>,
    /// Budget for further connections, once the broker has started.
    pub budget: Arc<OnceLock<Arc<Budget>>>,
    /// Queue of the connections that have begun a request. Their tickets bound it.
    pub main_thread: mpsc::UnboundedSender<Connection>,
    /// Connections that this thread serves, by their number in the order of arrival.
    pub evictable: Mutex<BTreeMap<u64, (AbortHandle, Ticket)>>,
}

/// Connection for the main thread, after its TLS handshake.
pub struct Connection {
    pub stream: BufReader<Stream>,
    pub address: SocketAddr,
    pub is_encrypted: bool,
    pub ticket: Ticket,
}

/// Room for a connection until the main thread has a place for it.
pub enum Ticket {
    Unreserved { _permit: OwnedSemaphorePermit },
    Reserved { _reservation: Reservation },
}

impl Acceptor {
    /// Accepts connections. Never returns.
    pub async fn run(self: Arc<Self>, listener: TcpListener) {
        let permits = Arc::new(Semaphore::new(UNRESERVED_CONNECTIONS));
        for number in 0..u64::MAX {
            let (socket, address) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection to the admin address, retrying");
                    sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let ticket = loop {
                match self.find_ticket(&permits) {
                    Some(ticket) => break ticket,
                    None => sleep(ROOM_CHECK_INTERVAL).await,
                }
            };
            // The runtime has one thread, so the task starts after its entry is added.
            let task = tokio::spawn(self.clone().serve(socket, address, number)).abort_handle();
            self.evictable.lock().insert(number, (task, ticket));
            // Otherwise, connections in a burst would be evicted before they have read their requests.
            yield_now().await;
        }
    }

    /// Returns a free ticket, or else closes the oldest connection without a request and takes its ticket.
    fn find_ticket(&self, permits: &Arc<Semaphore>) -> Option<Ticket> {
        if let Ok(_permit) = permits.clone().try_acquire_owned() {
            return Some(Ticket::Unreserved { _permit });
        }
        if let Some(_reservation) = self.budget.get().and_then(Budget::reserve_arrival) {
            return Some(Ticket::Reserved { _reservation });
        }
        let mut evictable = self.evictable.lock();
        if evictable.len() < MIN_EVICTABLE_CONNECTIONS {
            return None;
        }
        let (_, (task, ticket)) = evictable.pop_first()?;
        task.abort();
        Some(ticket)
    }

    /// Answers a health check, or passes the connection to the main thread.
    async fn serve(self: Arc<Self>, socket: TcpStream, address: SocketAddr, number: u64) {
        let opened = self.open_unless_probe(socket, address).await;
        let entry = self.evictable.lock().remove(&number);
        if let Some(((stream, is_encrypted), (_, ticket))) = opened.zip(entry) {
            // Sending fails only at shutdown, and then closes the connection.
            let _ = self.main_thread.send(Connection {
                stream,
                address,
                is_encrypted,
                ticket,
            });
        }
    }

    /// Like [`open`](Self::open), but answers a health check. Returns `None` if the connection has ended.
    async fn open_unless_probe(
        &self,
        socket: TcpStream,
        address: SocketAddr,
    ) -> Option<(BufReader<Stream>, bool)> {
        match timeout(HEAD_TIMEOUT, self.open(socket)).await {
            Ok(Ok((stream, is_encrypted))) => match Probe::from_request_start(stream.buffer()) {
                Some(probe) => self.answer_probe(stream, is_encrypted, probe).await,
                None => return Some((stream, is_encrypted)),
            },
            Ok(Err(error)) => {
                tracing::debug!(%address, %error, "connection to the admin address failed before its first request");
            }
            Err(_) => {
                tracing::debug!(%address, "connection to the admin address timed out before its first request");
            }
        }
        None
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
