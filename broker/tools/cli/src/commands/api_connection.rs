//! HTTP connection to the admin address, which notices within seconds if the broker is frozen.
//!
//! The kernel accepts connections for a stopped process, and a working broker may need half a minute for a request that
//! involves other nodes. So a silent broker gets a second request, for `/livez`, which it answers at once. The
//! probe needs no TLS, because the refusal of plain HTTP is an answer, too.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_process::local_nodes;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

/// Time limit for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without data after which the broker is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Time limit for the response to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum time without response data, even if the broker answers liveness probes. It leaves the broker time to forward
/// a request to other nodes. Event streams send data at shorter intervals.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(45);

/// Connection whose reads fail with [`ErrorKind::TimedOut`] if the broker doesn't answer.
pub struct ApiConnection {
    socket: ProbedSocket,
    tls: Option<ClientConnection>,
}

/// TCP connection to the admin API. While a read waits for data, it sends `GET /livez` on a second connection to detect
/// a frozen broker.
struct ProbedSocket {
    stream: TcpStream,
    peer: SocketAddr,
    /// Time limit for the response to a probe, or `None` to send no probes.
    probe_timeout: Option<Duration>,
}

impl ApiConnection {
    /// Connects to the first reachable address of `HOST:PORT`.
    pub fn open(address: &str) -> io::Result<Self> {
        let mut failure = io::Error::other("the host has no address");
        for peer in address.to_socket_addrs()? {
            match TcpStream::connect_timeout(&peer, CONNECT_TIMEOUT) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(PROBE_INTERVAL))?;
                    stream.set_write_timeout(Some(SILENCE_TIMEOUT))?;
                    let probe_timeout = Some(PROBE_TIMEOUT);
                    let socket = ProbedSocket {
                        stream,
                        peer,
                        probe_timeout,
                    };
                    return Ok(ApiConnection { socket, tls: None });
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Performs the TLS handshake with the server of this name.
    pub fn start_tls(
        &mut self,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<()> {
        let mut tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
        self.socket.stream.set_nodelay(true)?;
        tls.complete_io(&mut self.socket)?;
        self.tls = Some(tls);
        Ok(())
    }

    /// Sends a request.
    pub fn send(&mut self, request: &str) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            return self.socket.write_all(request.as_bytes());
        };
        let mut stream = rustls::Stream::new(tls, &mut self.socket);
        stream.write_all(request.as_bytes())?;
        stream.flush()
    }

    /// Checks that the broker answers.
    pub fn probe(&self) -> io::Result<()> {
        self.socket.probe()
    }

    /// Sets the time limit for the response to a probe. With `None`, no probes are sent.
    pub fn set_liveness_check_timeout(&mut self, timeout: Option<Duration>) {
        self.socket.probe_timeout = timeout;
    }
}

impl Read for ApiConnection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.socket.read(buffer);
        };
        match rustls::Stream::new(tls, &mut self.socket).read(buffer) {
            // A broker that exits sends no TLS close_notify. Treating that as EOF is safe, because parsing detects
            // truncated JSON and chunked bodies.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(0),
            result => result,
        }
    }
}

impl ProbedSocket {
    fn probe(&self) -> io::Result<()> {
        self.probe_timeout
            .map_or(Ok(()), |timeout| probe(self.peer, timeout))
    }
}

impl Read for ProbedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let begin = Instant::now();
        loop {
            // On Windows, a read that times out can lose data, so the wait consumes none.
            match self.stream.peek(&mut [0]) {
                Ok(_) => return self.stream.read(buffer),
                Err(error) if is_read_timeout(&error) => {}
                Err(error) => return Err(error),
            }
            if begin.elapsed() >= SILENCE_TIMEOUT {
                return Err(ErrorKind::TimedOut.into());
            }
            // Only a probe that times out is an error. A broker that is stopping refuses the probe, but may still
            // answer the request.
            if let Err(error) = self.probe()
                && error.kind() == ErrorKind::TimedOut
            {
                return Err(error);
            }
        }
    }
}

impl Write for ProbedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// Returns `default`, unless no broker answers there and another node on this machine does answer.
pub fn find_responsive_local_admin_address(default: SocketAddr) -> SocketAddr {
    let non_default_admin_addresses = local_nodes::non_default_admin_addresses(default);
    if non_default_admin_addresses.is_empty() || is_broker_responding(default) {
        return default;
    }
    let other = non_default_admin_addresses
        .into_iter()
        .find(|it| is_broker_responding(*it));
    other
        .inspect(|other| eprintln!("No answer from {default}, asking the node at {other}."))
        .unwrap_or(default)
}

/// Returns whether a broker answers at this address within a few seconds.
fn is_broker_responding(address: SocketAddr) -> bool {
    probe(address, PROBE_TIMEOUT).is_ok()
}

fn probe(address: SocketAddr, timeout: Duration) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(format!("GET /livez HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    match stream.read(&mut [0; 1024]) {
        Err(error) if is_read_timeout(&error) => Err(ErrorKind::TimedOut.into()),
        result => result.map(drop),
    }
}

/// Whether the time limit of a socket has expired. Unix reports the first kind, and Windows the second.
fn is_read_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}
