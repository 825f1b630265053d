//! Sockets of the clients, and waiting for them, for all transports.

use crate::poller::{Poller, Ready};
use crate::reactor::{AsyncSocket, Reactor};
use crate::stream::Stream;
use crate::transport::{Closing, RESPONSE_TIMEOUT, Transport};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use std::{
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    time::Duration,
};

/// Maximum number of connections from one source address. Linux has 28,232 ephemeral ports per address.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 5_000;

/// Set of monitored sockets. The token of a socket is the index of its client.
pub(crate) enum Sockets {
    /// Plain TCP uses epoll directly, which keeps the load generator faster than the brokers that it measures.
    Plain(Poller),
    Async(Box<Reactor>, Transport),
}

/// Non-blocking connection of a client.
pub(crate) enum Socket {
    Plain(TcpStream),
    Async(Box<AsyncSocket>),
}

impl Sockets {
    /// Creates an empty set for sockets of `transport`.
    pub fn new(transport: &Transport) -> io::Result<Sockets> {
        Ok(if transport.is_plain() {
            Sockets::Plain(Poller::new()?)
        } else {
            Sockets::Async(Box::new(Reactor::new()?), transport.clone())
        })
    }

    /// Connects `client` to `broker`. Handshakes continue while the stream is read and flushed.
    pub fn connect(&self, client: usize, broker: SocketAddr) -> io::Result<Stream<Socket>> {
        let source = source_address(client, broker);
        let socket = match self {
            Sockets::Plain(poller) => {
                let socket = connect_plain(source, broker)?;
                poller.add(&socket, client)?;
                Socket::Plain(socket)
            }
            Sockets::Async(reactor, transport) => {
                let opening =
                    transport
                        .clone()
                        .connect(broker, source, Closing::Reset, RESPONSE_TIMEOUT);
                Socket::Async(Box::new(reactor.add(opening, client)))
            }
        };
        Ok(Stream::with_socket(socket))
    }

    /// Sends the output of `client`. If its socket can't accept all data, it is later reported as writable.
    pub fn flush(&self, client: usize, stream: &mut Stream<Socket>) -> io::Result<()> {
        stream.flush_with(|socket, is_blocked| match (self, socket) {
            (Sockets::Plain(poller), Socket::Plain(socket)) => {
                poller.watch_writes(socket, client, is_blocked)
            }
            // A blocked write has registered the waker of the socket.
            _ => Ok(()),
        })
    }

    /// Waits until a socket is ready or `timeout` expires, and returns the number of ready sockets.
    pub fn wait(&mut self, timeout: Duration) -> io::Result<usize> {
        match self {
            Sockets::Plain(poller) => poller.wait(Some(timeout)),
            Sockets::Async(reactor, _) => reactor.wait(timeout),
        }
    }

    /// Returns the ready socket at `index` from the last call of [`wait`](Self::wait).
    pub fn ready(&self, index: usize) -> Ready {
        match self {
            Sockets::Plain(poller) => poller.ready(index),
            Sockets::Async(reactor, _) => reactor.ready(index),
        }
    }

    /// Waits for `duration`. QUIC connections keep acknowledging packets, as the kernel does for TCP.
    pub fn sleep(&self, duration: Duration) {
        match self {
            Sockets::Plain(_) => std::thread::sleep(duration),
            Sockets::Async(reactor, _) => reactor.sleep(duration),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Plain(socket) => socket.read(buffer),
            Socket::Async(socket) => socket.read(buffer),
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Plain(socket) => socket.write(bytes),
            Socket::Async(socket) => socket.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Socket::Plain(_) => Ok(()),
            Socket::Async(socket) => socket.flush(),
        }
    }
}

/// Returns the source address of `client`: the default for the first clients, then 127.0.0.2 and so on. IPv6 has only
/// one loopback address.
fn source_address(client: usize, broker: SocketAddr) -> Option<IpAddr> {
    let index = (client / MAX_CONNECTIONS_PER_ADDRESS) as u8;
    (broker.is_ipv4() && index > 0).then(|| Ipv4Addr::new(127, 0, 0, index + 1).into())
}

fn connect_plain(source: Option<IpAddr>, broker: SocketAddr) -> io::Result<TcpStream> {
    let family = match broker.ip() {
        IpAddr::V4(_) => AddressFamily::INET,
        IpAddr::V6(_) => AddressFamily::INET6,
    };
    let socket = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    if let Some(source) = source {
        net::bind(&socket, &SocketAddr::new(source, 0))?;
    }
    net::connect(&socket, &broker)?;
    // Closing with a reset avoids ports in state TIME_WAIT after a run.
    net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    let socket = TcpStream::from(socket);
    socket.set_nonblocking(true)?;
    socket.set_nodelay(true)?;
    Ok(socket)
}
