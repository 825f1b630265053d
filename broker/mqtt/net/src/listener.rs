//! Binds listening sockets and accepts connections.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use dunlin_os::listener::{
    AcceptFailure, Accepted, FORBIDDEN_PORT_ADVICE, StreamListener, allow_rebinding,
};
use dunlin_os::socket::{LocalStream, set_keepalive};
use dunlin_os::unix_socket::UnixFile;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::quic::{QuicIncoming, QuicListener, QuicPort};
use crate::settings::{ListenAddress, ListenerSettings};
use crate::stream::{ByteStream, Stream};
use crate::wildcard::with_ipv4_fallback;

/// Shortest and longest pause before connections are accepted again, after the system ran out of file descriptors or
/// memory.
const RETRY_PAUSE: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_millis(500);
/// Number of TCP keepalive probes for a silent client. They take as long as the silence before them.
const KEEPALIVE_PROBES: u32 = 4;
/// Minimum interval between log messages about failures to accept connections.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// A listening socket. Dropping it closes the socket, and removes the file of a unix socket that [`Listener::bind`] has
/// created. The UDP socket of a QUIC listener stays open until its connections have ended.
pub struct Listener {
    socket: ListeningSocket,
    address: ListenAddress,
    last_failure_log: Option<Instant>,
    _unix_file: Option<UnixFile>,
}

enum ListeningSocket {
    /// A TCP or unix socket.
    Stream(StreamListener),
    Quic(QuicListener),
}

/// An accepted connection that is not registered with a tokio runtime yet.
pub struct AcceptedConnection {
    pub(crate) socket: AcceptedSocket,
}

pub(crate) enum AcceptedSocket {
    Tcp(TcpStream, SocketAddr),
    Unix(LocalStream),
    Stream(Box<dyn ByteStream>),
    /// A connection that was already upgraded to WebSocket. The buffer contains data received after the upgrade
    /// request.
    WebSocket(Box<Stream>, SocketAddr, BytesMut),
    Quic(Box<QuicIncoming>),
}

impl AcceptedConnection {
    /// Creates a connection from a stream that is not a socket of this process, such as a stream from another node. The
    /// client never counts as local, and has no address unless a PROXY header or an HTTP proxy reports one.
    pub fn from_stream(stream: impl ByteStream + 'static) -> Self {
        Self {
            socket: AcceptedSocket::Stream(Box::new(stream)),
        }
    }

    /// Creates a connection from a TCP or TLS stream that another server has already upgraded to WebSocket. `received` is
    /// the data that followed the upgrade request.
    pub fn from_websocket(stream: Stream, address: SocketAddr, received: &[u8]) -> Self {
        Self {
            socket: AcceptedSocket::WebSocket(Box::new(stream), address, received.into()),
        }
    }

    /// Returns the address of the client, or of the proxy in front of it. `None` for unix sockets and for streams that
    /// are not sockets. IPv4 clients of an IPv6 listener have an IPv4 address.
    pub fn address(&self) -> Option<SocketAddr> {
        match self.socket {
            AcceptedSocket::Tcp(_, address) | AcceptedSocket::WebSocket(_, address, ..) => {
                Some(address)
            }
            AcceptedSocket::Quic(ref attempt) => Some(attempt.address()),
            AcceptedSocket::Unix(_) | AcceptedSocket::Stream(_) => None,
        }
    }

    /// Returns whether the [address](Self::address) may be forged, like the source of the first packet of a QUIC
    /// connection. A successful handshake validates the address.
    pub fn has_unvalidated_address(&self) -> bool {
        matches!(&self.socket, AcceptedSocket::Quic(attempt) if !attempt.is_address_validated())
    }

    /// Asks a client with an [unvalidated address](Self::has_unvalidated_address) to prove its address and to connect
    /// again, which QUIC clients do automatically. Closes any other connection.
    pub fn request_address_validation(self) {
        if let AcceptedSocket::Quic(attempt) = self.socket {
            attempt.retry();
        }
    }
}

/// Creates a connection from a connected unix socket, such as one end of a socket pair, without a listener.
///
/// # Errors
/// The socket cannot be made non-blocking.
impl TryFrom<LocalStream> for AcceptedConnection {
    type Error = io::Error;

    fn try_from(socket: LocalStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket: AcceptedSocket::Unix(socket),
        })
    }
}

impl Listener {
    /// Binds a socket and starts listening. Must be called in the tokio runtime that accepts connections. Resolving a
    /// host name may block.
    ///
    /// # Errors
    /// The socket cannot be bound. The error contains the address, the cause and advice for the operator.
    pub fn bind(settings: &ListenerSettings) -> Result<Self, BindError> {
        let address = &settings.address;
        let listener = match address {
            ListenAddress::Tcp(address) => bind_tcp(*address, settings).and_then(Self::tcp),
            ListenAddress::Udp(address) => QuicListener::bind(*address, settings).map(Self::quic),
            ListenAddress::Name { host, port } => {
                bind_name(host, *port, settings).and_then(Self::tcp)
            }
            ListenAddress::Unix { path, mode } => UnixFile::bind(path, *mode, backlog(settings))
                .and_then(|(socket, file)| Self::new(socket, address.clone(), Some(file))),
        };
        listener.map_err(|cause| BindError::new(address.clone(), cause))
    }

    /// Creates a listener from a socket that another process has bound. Dropping the listener doesn't remove the file
    /// of a unix socket.
    ///
    /// # Errors
    /// The socket cannot be used.
    pub fn from_socket(
        address: ListenAddress,
        socket: &Socket,
        settings: &ListenerSettings,
    ) -> Result<Self, BindError> {
        let prepared = || {
            if let ListenAddress::Udp(address) = address {
                return QuicListener::from_socket(address, socket, settings).map(Self::quic);
            }
            let socket = socket.try_clone()?;
            if let ListenAddress::Tcp(_) = address {
                set_connection_options(&socket, settings)?;
            }
            socket.listen(backlog(settings))?;
            socket.set_nonblocking(true)?;
            Self::new(socket, address.clone(), None)
        };
        prepared().map_err(|cause| BindError::new(address.clone(), cause))
    }

    fn tcp(socket: TcpListener) -> io::Result<Self> {
        let address = ListenAddress::Tcp(socket.local_addr()?);
        Self::new(socket.into(), address, None)
    }

    fn quic(listener: QuicListener) -> Self {
        Self {
            address: ListenAddress::Udp(listener.address()),
            socket: ListeningSocket::Quic(listener),
            last_failure_log: None,
            _unix_file: None,
        }
    }

    fn new(socket: Socket, address: ListenAddress, file: Option<UnixFile>) -> io::Result<Self> {
        Ok(Self {
            socket: ListeningSocket::Stream(StreamListener::new(socket)?),
            address,
            last_failure_log: None,
            _unix_file: file,
        })
    }

    /// Returns the address to which the listener is bound, with the actual port if port 0 was configured.
    pub fn local_address(&self) -> &ListenAddress {
        &self.address
    }

    /// Returns a handle to the UDP socket of a QUIC listener, or `None` for other listeners.
    pub fn quic_port(&self) -> Option<QuicPort> {
        match &self.socket {
            ListeningSocket::Stream(_) => None,
            ListeningSocket::Quic(listener) => Some(listener.port()),
        }
    }

    /// Accepts the next connection. If the system is out of file descriptors or memory, waits and tries again, with at
    /// most one log message per second. Skips connections that fail while they are accepted. Cancel safe.
    ///
    /// # Errors
    /// The listener cannot accept connections any more.
    pub async fn accept(&mut self) -> io::Result<AcceptedConnection> {
        let mut pause = *RETRY_PAUSE.start();
        loop {
            let accepted = match &self.socket {
                ListeningSocket::Stream(socket) => Self::try_accept(socket).await,
                ListeningSocket::Quic(listener) => {
                    let socket = AcceptedSocket::Quic(Box::new(listener.accept().await?));
                    return Ok(AcceptedConnection { socket });
                }
            };
            let error = match accepted {
                Ok(socket) => return Ok(AcceptedConnection { socket }),
                Err(error) => error,
            };
            match AcceptFailure::of(&error) {
                AcceptFailure::Connection => {
                    tracing::debug!(listener = %self.address, %error, "connection failed while it was accepted")
                }
                AcceptFailure::Listener => return Err(error),
                AcceptFailure::System => {
                    self.log_accept_failure(&error);
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(*RETRY_PAUSE.end());
                }
            }
        }
    }

    /// Accepts a connection without registering its socket with the current tokio runtime, because a worker thread will
    /// serve the connection in its own runtime.
    async fn try_accept(socket: &StreamListener) -> io::Result<AcceptedSocket> {
        Ok(match socket.accept().await? {
            Accepted::Tcp(socket, address) => {
                let address = SocketAddr::new(address.ip().to_canonical(), address.port());
                AcceptedSocket::Tcp(socket, address)
            }
            Accepted::Unix(socket) => AcceptedSocket::Unix(socket),
        })
    }

    fn log_accept_failure(&mut self, error: &io::Error) {
        let now = Instant::now();
        if self
            .last_failure_log
            .is_none_or(|last| now - last >= LOG_INTERVAL)
        {
            self.last_failure_log = Some(now);
            tracing::error!(listener = %self.address, %error,
                "cannot accept connections, retrying: if too many files are open, raise LimitNOFILE or ulimit -n");
        }
    }
}

fn bind_name(host: &str, port: u16, settings: &ListenerSettings) -> io::Result<TcpListener> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in (host, port).to_socket_addrs()? {
        match bind_tcp(address, settings) {
            Ok(bound) => return Ok(bound),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn bind_tcp(address: SocketAddr, settings: &ListenerSettings) -> io::Result<TcpListener> {
    let address = if settings.ipv6_only {
        address
    } else {
        with_ipv4_fallback(address)
    };
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(settings.ipv6_only || !address.ip().is_unspecified())?;
    }
    allow_rebinding(&socket)?;
    set_connection_options(&socket, settings)?;
    socket.bind(&SockAddr::from(address))?;
    socket.listen(backlog(settings))?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Sets TCP options of a listening socket. Accepted connections inherit them, which saves system calls for each
/// connection.
fn set_connection_options(socket: &Socket, settings: &ListenerSettings) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    match settings.tcp_keepalive {
        Some(silence) => set_keepalive(
            socket,
            silence,
            silence / KEEPALIVE_PROBES,
            KEEPALIVE_PROBES,
        ),
        None => Ok(()),
    }
}

/// Returns the configured length of the queue of connections that are not accepted yet. The kernel limits it to
/// `net.core.somaxconn`.
fn backlog(settings: &ListenerSettings) -> i32 {
    i32::try_from(settings.backlog).unwrap_or(i32::MAX)
}

/// Reason why a listener could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {cause} ({})", self.advice())]
pub struct BindError {
    /// The configured address of the listener.
    pub address: ListenAddress,
    /// I/O error that prevented binding the socket.
    #[source]
    pub cause: io::Error,
}

impl BindError {
    fn new(address: ListenAddress, cause: io::Error) -> Self {
        Self { address, cause }
    }

    /// Returns advice for the operator on how to solve the problem.
    pub fn advice(&self) -> &'static str {
        let unix = matches!(self.address, ListenAddress::Unix { .. });
        match self.cause.kind() {
            io::ErrorKind::AddrInUse => {
                "another program uses this address: stop it, or choose another address"
            }
            io::ErrorKind::AddrNotAvailable => "no interface of this machine has this address",
            io::ErrorKind::PermissionDenied if unix => "the directory must be writable",
            io::ErrorKind::PermissionDenied => FORBIDDEN_PORT_ADVICE,
            io::ErrorKind::NotFound if unix => "create the directory first",
            io::ErrorKind::AlreadyExists => {
                "the file is not a socket: remove it, or choose another"
            }
            _ => "check the address",
        }
    }
}
