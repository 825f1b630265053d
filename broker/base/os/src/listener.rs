//! Accepts connections for the runtime of another thread.

use std::io;
use std::net::{SocketAddr, TcpStream};

use rustix::io::Errno;
use socket2::Socket;

use crate::socket::LocalStream;

/// Advice for an operator who may not listen on a port.
pub const FORBIDDEN_PORT_ADVICE: &str = cfg_select! {
    target_os = "linux" => "ports below 1024 need CAP_NET_BIND_SERVICE: grant it, or choose another port",
    target_os = "macos" => "ports below 1024 need root, except on all addresses: choose another port",
    windows => "Windows or another program has reserved this port: choose another one",
};

/// A listening TCP or unix socket that is registered with a tokio runtime.
pub struct StreamListener {
    #[cfg(unix)]
    socket: tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>,
    #[cfg(windows)]
    socket: tokio::net::TcpListener,
}

/// A non-blocking connection that is not registered with any runtime.
pub enum Accepted {
    Tcp(TcpStream, SocketAddr),
    Unix(LocalStream),
}

/// Scope of an error of [`StreamListener::accept`]: one connection, the whole system or the listener.
#[derive(Debug, PartialEq, Eq)]
pub enum AcceptFailure {
    /// Only the new connection failed, for example because the client closed it before it was accepted.
    Connection,
    /// The system is temporarily out of file descriptors or memory.
    System,
    /// The listener cannot accept any more connections.
    Listener,
}

/// Lets a socket bind a port on which connections of an earlier process linger.
pub fn allow_rebinding(socket: &Socket) -> io::Result<()> {
    // Windows allows that anyway. There, the option would let two brokers listen on the same port.
    socket.set_reuse_address(cfg!(unix))
}

#[cfg(unix)]
impl StreamListener {
    /// Registers a listening, non-blocking socket with the current runtime.
    #[expect(
        deprecated,
        reason = "only unsound for types whose descriptor may change"
    )]
    pub fn new(socket: Socket) -> io::Result<Self> {
        let socket =
            tokio::io::unix::AsyncFd::with_interest(socket.into(), tokio::io::Interest::READABLE)?;
        Ok(Self { socket })
    }

    /// Accepts the next connection. Cancel safe.
    pub async fn accept(&self) -> io::Result<Accepted> {
        let accept = |listener: &std::os::fd::OwnedFd| {
            let listener = socket2::SockRef::from(listener);
            cfg_select! {
                target_os = "linux" => listener.accept4(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK),
                target_os = "macos" => {
                    let (socket, address) = listener.accept()?;
                    // An aborted TCP connection can arrive without an address, and would pass for a local one.
                    if address.len() == 0 {
                        return Err(io::Error::from(Errno::CONNABORTED));
                    }
                    socket.set_nonblocking(true)?;
                    Ok((socket, address))
                }
            }
        };
        let (socket, address) = self
            .socket
            .async_io(tokio::io::Interest::READABLE, accept)
            .await?;
        Ok(match address.as_socket() {
            Some(address) => Accepted::Tcp(socket.into(), address),
            None => Accepted::Unix(socket.into()),
        })
    }
}

#[cfg(windows)]
impl StreamListener {
    /// Registers a listening, non-blocking socket with the current runtime.
    pub fn new(socket: Socket) -> io::Result<Self> {
        let socket = tokio::net::TcpListener::from_std(socket.into())?;
        Ok(Self { socket })
    }

    /// Accepts the next connection. Cancel safe.
    pub async fn accept(&self) -> io::Result<Accepted> {
        let (socket, address) = self.socket.accept().await?;
        Ok(Accepted::Tcp(socket.into_std()?, address))
    }
}

impl AcceptFailure {
    pub fn of(error: &io::Error) -> Self {
        match Errno::from_io_error(error) {
            Some(Errno::MFILE | Errno::NOBUFS) => Self::System,
            #[cfg(unix)]
            Some(Errno::NFILE | Errno::NOMEM) => Self::System,
            Some(Errno::BADF | Errno::INVAL | Errno::NOTSOCK) => Self::Listener,
            // accept(2) returns pending network errors of the new connection. EOPNOTSUPP is one of them. It can also
            // mean that a socket doesn't support listening, but then binding would have failed.
            _ => Self::Connection,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_accept_errors_affect_only_the_connection() {
        let of = |code: Errno| AcceptFailure::of(&code.into());
        assert_eq!(of(Errno::MFILE), AcceptFailure::System);
        assert_eq!(of(Errno::NOBUFS), AcceptFailure::System);
        assert_eq!(of(Errno::CONNABORTED), AcceptFailure::Connection);
        #[cfg(unix)]
        assert_eq!(of(Errno::PROTO), AcceptFailure::Connection);
        assert_eq!(of(Errno::OPNOTSUPP), AcceptFailure::Connection);
        assert_eq!(of(Errno::BADF), AcceptFailure::Listener);
    }
}
