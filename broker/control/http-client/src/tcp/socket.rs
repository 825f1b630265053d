//! Non-blocking TCP socket of a connector, whose waits end at a deadline or on cancellation.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_os::socket::{LocalStream, PollFlags, is_connecting, set_keepalive, wait};
use socket2::{Domain, Type};

use super::cancellation::Cancellation;
use super::error::TcpError;
use super::forbidden::check_addresses;

/// Maximum number of addresses to try per connection.
const MAX_ADDRESSES: usize = 16;

/// Silence before keep-alive probes, which keep idle connections open in firewalls and detect lost servers within a minute.
const KEEPALIVE_SILENCE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// Connected socket.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: TcpStream,
    cancellation: Cancellation,
    cancellation_pipe: Arc<LocalStream>,
}

impl Socket {
    /// Connects to the first address that accepts the connection. Each address gets an equal share
    /// of the remaining time.
    ///
    /// All direct connections of connectors start here, so none of them can reach a forbidden address.
    pub(crate) fn connect(
        addresses: &[IpAddr],
        port: u16,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Self, TcpError> {
        check_addresses(addresses)?;
        Self::connect_unchecked(addresses, port, deadline, cancellation)
    }

    /// Like [`connect`](Self::connect), but for addresses that the operator has chosen, which are never forbidden.
    pub(super) fn connect_unchecked(
        addresses: &[IpAddr],
        port: u16,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Self, TcpError> {
        let addresses = &addresses[..addresses.len().min(MAX_ADDRESSES)];
        let mut first_error = None;
        for (index, address) in addresses.iter().enumerate() {
            let now = Instant::now();
            let share = deadline.saturating_duration_since(now) / (addresses.len() - index) as u32;
            let address = SocketAddr::new(*address, port);
            let error = match Self::connect_to(address, now + share, cancellation) {
                Ok(socket) => return Ok(socket),
                Err(TcpError::Failed(why)) => {
                    TcpError::Failed(format!("cannot connect to {address}: {why}"))
                }
                Err(error) => error,
            };
            // The first address is the preferred one, so its error is the most useful.
            first_error.get_or_insert(error);
        }
        Err(first_error.unwrap_or_else(|| TcpError::failed("the host has no address")))
    }

    fn connect_to(
        address: SocketAddr,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Self, TcpError> {
        let cancellation_pipe = cancellation.pipe()?;
        let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.set_tcp_nodelay(true)?;
        set_keepalive(
            &socket,
            KEEPALIVE_SILENCE,
            KEEPALIVE_INTERVAL,
            KEEPALIVE_PROBES,
        )?;
        match socket.connect(&address.into()) {
            Err(error) if !is_connecting(&error) => {
                return Err(error.into());
            }
            _ => {}
        }
        let socket = Self {
            stream: socket.into(),
            cancellation: cancellation.clone(),
            cancellation_pipe,
        };
        socket.wait(PollFlags::OUT, deadline)?;
        if let Some(error) = socket.stream.take_error()? {
            return Err(error.into());
        }
        // While a local server is down, the system may choose its port as the source port. The
        // socket is then connected to itself, and keeps the server from starting.
        if socket.stream.local_addr()? == address {
            socket2::SockRef::from(&socket.stream).set_linger(Some(Duration::ZERO))?;
            return Err(io::Error::from(io::ErrorKind::ConnectionRefused).into());
        }
        Ok(socket)
    }

    /// Waits until the socket is ready for one of the `events` or has failed.
    pub(crate) fn wait(&self, events: PollFlags, deadline: Instant) -> Result<(), TcpError> {
        loop {
            self.check_cancellation()?;
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(TcpError::TimedOut);
            }
            if wait(&self.stream, events, &self.cancellation_pipe, remaining)
                .map_err(TcpError::failed)?
            {
                return Ok(());
            }
        }
    }

    /// Returns an error after cancellation.
    pub(crate) fn check_cancellation(&self) -> Result<(), TcpError> {
        self.cancellation.check()
    }

    /// Reads data that has already arrived. Returns `None` if there is none, and 0 at the end of
    /// the stream.
    pub(crate) fn try_read(&self, buffer: &mut [u8]) -> Result<Option<usize>, TcpError> {
        if_ready((&self.stream).read(buffer))
    }

    /// Writes as much as the system accepts without waiting. Returns `None` if its buffer is full.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> Result<Option<usize>, TcpError> {
        if_ready((&self.stream).write(bytes))
    }

    pub(crate) fn stream(&self) -> &TcpStream {
        &self.stream
    }
}

/// Converts the result of a non-blocking operation. Returns `None` if it has to be repeated.
pub(crate) fn if_ready(result: io::Result<usize>) -> Result<Option<usize>, TcpError> {
    use io::ErrorKind::{Interrupted, WouldBlock};
    match result {
        Ok(count) => Ok(Some(count)),
        Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
