//! Non-blocking TCP socket, whose waits end at a deadline or on cancellation.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_os::socket::{LocalStream, PollFlags, is_connecting, set_keepalive, wait};
use socket2::{Domain, Type};

use super::cancellation::Cancellation;
use crate::error::Error;

/// Maximum number of addresses to try per connection.
const MAX_ADDRESSES: usize = 16;

/// Silence before keep-alive probes, which keep idle connections open in firewalls and detect lost servers within a minute.
const KEEPALIVE_SILENCE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// Connected socket.
#[derive(Debug)]
pub struct Socket {
    stream: TcpStream,
    server: SocketAddr,
    cancellation: Cancellation,
    cancellation_pipe: Arc<LocalStream>,
}

impl Socket {
    /// Connects to the first address that accepts the connection. Each address gets an equal share
    /// of the remaining time.
    ///
    /// # Errors
    /// No address accepts the connection.
    pub fn connect(
        addresses: &[SocketAddr],
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Self, Error> {
        let addresses = &addresses[..addresses.len().min(MAX_ADDRESSES)];
        let mut first_error = None;
        for (index, &address) in addresses.iter().enumerate() {
            let now = Instant::now();
            let share = deadline.saturating_duration_since(now) / (addresses.len() - index) as u32;
            let error = match Self::connect_to(address, now + share, cancellation) {
                Ok(socket) => return Ok(socket),
                Err(Error::Io(error)) => Error::Connect(address, error),
                Err(error) => error,
            };
            // The first address is the preferred one, so its error is the most useful.
            first_error.get_or_insert(error);
        }
        Err(first_error.unwrap_or(Error::NoAddress))
    }

    fn connect_to(
        address: SocketAddr,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Self, Error> {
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
            server: address,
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
    pub fn wait(&self, events: PollFlags, deadline: Instant) -> Result<(), Error> {
        loop {
            self.check_cancellation()?;
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(Error::TimedOut);
            }
            if wait(&self.stream, events, &self.cancellation_pipe, remaining)? {
                return Ok(());
            }
        }
    }

    /// Returns an error after cancellation.
    pub fn check_cancellation(&self) -> Result<(), Error> {
        self.cancellation.check()
    }

    /// Reads data that has already arrived. Returns `None` if there is none, and 0 at the end of
    /// the stream.
    pub fn try_read(&self, buffer: &mut [u8]) -> Result<Option<usize>, Error> {
        if_ready((&self.stream).read(buffer))
    }

    /// Writes as much as the system accepts without waiting. Returns `None` if its buffer is full.
    pub fn try_write(&self, bytes: &[u8]) -> Result<Option<usize>, Error> {
        if_ready((&self.stream).write(bytes))
    }

    /// Returns the address to which the socket is connected.
    pub(crate) fn server(&self) -> SocketAddr {
        self.server
    }

    /// Returns the non-blocking stream.
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }
}

/// Converts the result of a non-blocking operation. Returns `None` if it has to be repeated.
pub fn if_ready(result: io::Result<usize>) -> Result<Option<usize>, Error> {
    use io::ErrorKind::{Interrupted, WouldBlock};
    match result {
        Ok(count) => Ok(Some(count)),
        Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
