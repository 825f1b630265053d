//! Connections within the process, and waiting for a socket without a runtime.

use std::io;
use std::net::TcpStream;
use std::time::Duration;

pub use rustix::event::PollFlags;
use rustix::event::{PollFd, Timespec, poll};
use rustix::io::Errno;
use socket2::{Socket, TcpKeepalive};

cfg_select! {
    unix => {
        pub use std::os::fd::AsFd as AsSocket;

        /// Connection within this machine: a unix socket.
        pub type LocalStream = std::os::unix::net::UnixStream;
        /// A [`LocalStream`] that is registered with a tokio runtime.
        pub type AsyncLocalStream = tokio::net::UnixStream;
    }
    windows => {
        pub use std::os::windows::io::AsSocket;

        /// Connection within this machine: TCP on the loopback interface.
        pub type LocalStream = TcpStream;
        /// A [`LocalStream`] that is registered with a tokio runtime.
        pub type AsyncLocalStream = tokio::net::TcpStream;
    }
}

/// Returns two blocking sockets that are connected to each other.
pub fn pair() -> io::Result<(LocalStream, LocalStream)> {
    cfg_select! {
        unix => LocalStream::pair(),
        windows => loopback_pair(),
    }
}

/// Registers a socket with the current tokio runtime.
pub fn register(stream: LocalStream) -> io::Result<AsyncLocalStream> {
    stream.set_nonblocking(true)?;
    AsyncLocalStream::from_std(stream)
}

/// Waits until `socket` has one of the `events` or has failed, and returns `true` then. Returns `false` after `timeout`, if
/// the other end of `interrupt` is closed, or without a reason.
pub fn wait(
    socket: &TcpStream,
    events: PollFlags,
    interrupt: &LocalStream,
    timeout: Duration,
) -> io::Result<bool> {
    // Other systems than Linux count whole milliseconds in 31 bits.
    let timeout = timeout.min(Duration::from_millis(i32::MAX as u64));
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    let mut polled = [
        PollFd::new(socket, events),
        PollFd::new(interrupt, PollFlags::IN),
    ];
    match poll(&mut polled, Some(&timeout)) {
        Ok(_) => Ok(!polled[0].revents().is_empty()),
        Err(Errno::INTR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Makes the system probe a connection that has been silent for `silence`, and end it after `probes` unanswered probes that
/// are `interval` apart, but at least a second.
pub fn set_keepalive(
    socket: &Socket,
    silence: Duration,
    interval: Duration,
    probes: u32,
) -> io::Result<()> {
    const MIN_INTERVAL: Duration = Duration::from_secs(1);
    let keepalive = TcpKeepalive::new().with_time(silence);
    let keepalive = cfg_select! {
        unix => keepalive.with_interval(interval.max(MIN_INTERVAL)).with_retries(probes),
        // Windows sends ten probes by default, and not all versions can change that, so they get the same total time.
        windows => keepalive.with_interval((interval * probes / 10).max(MIN_INTERVAL)),
    };
    socket.set_tcp_keepalive(&keepalive)
}

/// Whether binding has failed because the system lacks the address or its whole family, such as IPv6.
pub fn is_address_missing(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL)
    )
}

#[cfg(any(windows, test))]
fn loopback_pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = std::net::TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0))?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    let (far, address) = listener.accept()?;
    // The broker trusts the other end, so another process that has found the port must not get its place.
    if address != near.local_addr()? {
        return Err(io::Error::other(
            "another program has connected to an internal socket",
        ));
    }
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, far))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_wait_ends_with_data_an_interruption_or_the_timeout() {
        let long = Duration::from_secs(3600);
        let (socket, mut peer) = loopback_pair().unwrap();
        let (interrupt, interrupter) = pair().unwrap();
        assert!(!wait(&socket, PollFlags::IN, &interrupt, Duration::from_millis(1)).unwrap());
        drop(interrupter);
        assert!(!wait(&socket, PollFlags::IN, &interrupt, long).unwrap());

        let (interrupt, _interrupter) = pair().unwrap();
        peer.write_all(b"x").unwrap();
        assert!(wait(&socket, PollFlags::IN, &interrupt, long).unwrap());
    }
}
