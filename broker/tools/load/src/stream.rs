//! Non-blocking stream. Sends all queued output with a single write, and buffers incomplete packets.

use crate::poller::Poller;
use rustix::fd::{AsFd, BorrowedFd};
use std::{
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
};

/// Size of the read buffer, which all streams of a thread share. Packets can't be larger.
pub const READ_BUFFER_BYTES: usize = 256 * 1024;

/// Maximum number of unsent bytes before the connection fails.
const MAX_UNSENT_BYTES: usize = 256 * 1024 * 1024;

/// Non-blocking connection. Its buffers are allocated when they are first used.
#[derive(Debug)]
pub struct Stream<S = TcpStream> {
    socket: S,
    /// Incomplete packet from the previous read.
    unparsed: Vec<u8>,
    outgoing: Vec<u8>,
    /// Number of bytes in `outgoing` that have been sent.
    written: usize,
    queued_to_flush: bool,
    /// Whether the socket can't accept more data until the poller reports it as writable.
    is_blocked: bool,
}

impl Stream {
    /// Creates a stream from a connected socket.
    pub fn new(socket: TcpStream) -> io::Result<Stream> {
        socket.set_nonblocking(true)?;
        socket.set_nodelay(true)?;
        Ok(Stream::with_socket(socket))
    }

    /// Sends the output buffer. If the socket can't accept all data, `poller` later reports `token` as writable. Call
    /// `flush` again then.
    ///
    /// Returns an error if the connection is broken or the peer reads too slowly.
    pub fn flush(&mut self, poller: &Poller, token: usize) -> io::Result<()> {
        self.flush_with(|socket, is_blocked| poller.watch_writes(socket, token, is_blocked))
    }
}

impl<S: Read + Write> Stream<S> {
    /// Creates a stream from a non-blocking socket.
    pub(crate) fn with_socket(socket: S) -> Stream<S> {
        Stream {
            socket,
            unparsed: Vec::new(),
            outgoing: Vec::new(),
            written: 0,
            queued_to_flush: false,
            is_blocked: false,
        }
    }

    /// Reads once and returns the unparsed input, including the incomplete packet from the previous read. Pass the
    /// remaining incomplete packet to [`keep_incomplete`](Self::keep_incomplete).
    ///
    /// `scratch` must have [`READ_BUFFER_BYTES`]. Returns an error if the connection is closed or broken, or if a
    /// packet doesn't fit into `scratch`.
    pub fn receive<'a>(&mut self, scratch: &'a mut [u8]) -> io::Result<&'a [u8]> {
        let kept = self.unparsed.len();
        scratch[..kept].copy_from_slice(&self.unparsed);
        self.unparsed.clear();
        let room = &mut scratch[kept..];
        if room.is_empty() {
            return Err(io::Error::new(
                ErrorKind::OutOfMemory,
                "the packet is too large",
            ));
        }
        let read = match self.socket.read(room) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(read) => read,
            Err(e) if is_retryable(&e) => 0,
            Err(e) => return Err(e),
        };
        Ok(&scratch[..kept + read])
    }

    /// Stores an incomplete packet until the next read.
    pub fn keep_incomplete(&mut self, start: &[u8]) {
        self.unparsed.extend_from_slice(start);
    }

    /// Returns the buffer for output that the next flush sends.
    pub fn outgoing(&mut self) -> &mut Vec<u8> {
        &mut self.outgoing
    }

    /// Returns whether the caller must add the stream to its list of streams to flush. Returns `false` if it is already
    /// in the list or waits for the poller.
    pub fn mark_for_flush(&mut self) -> bool {
        !self.is_blocked && !std::mem::replace(&mut self.queued_to_flush, true)
    }

    /// Sends the output buffer. Calls `watch_writes` with `true` when the socket stops accepting data, and with `false`
    /// when it has accepted the rest.
    pub(crate) fn flush_with(
        &mut self,
        watch_writes: impl FnOnce(&S, bool) -> io::Result<()>,
    ) -> io::Result<()> {
        self.queued_to_flush = false;
        let is_blocked = !self.write()?;
        if is_blocked != self.is_blocked {
            watch_writes(&self.socket, is_blocked)?;
            self.is_blocked = is_blocked;
        }
        Ok(())
    }

    /// Sends as much of the output buffer as the socket accepts. Returns whether all data was sent.
    fn write(&mut self) -> io::Result<bool> {
        while self.written < self.outgoing.len() {
            match self.socket.write(&self.outgoing[self.written..]) {
                Ok(count) => self.written += count,
                Err(e) if is_retryable(&e) => return self.check_backlog(),
                Err(e) => return Err(e),
            }
        }
        self.outgoing.clear();
        self.written = 0;
        // TLS and WebSocket buffer the data that the kernel has not accepted.
        match self.socket.flush() {
            Err(e) if is_retryable(&e) => Ok(false),
            flushed => flushed.map(|()| true),
        }
    }

    fn check_backlog(&mut self) -> io::Result<bool> {
        let unsent = self.outgoing.len() - self.written;
        if unsent > MAX_UNSENT_BYTES {
            return Err(io::Error::new(
                ErrorKind::TimedOut,
                "the peer reads too slowly",
            ));
        }
        // Moves unsent data to the start of the buffer only if it is less than the sent data, to limit copying.
        if self.written > unsent {
            self.outgoing.drain(..self.written);
            self.written = 0;
        }
        Ok(false)
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{net::TcpListener, time::Duration};

    fn pair() -> io::Result<(Stream, TcpStream)> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let client = TcpStream::connect(listener.local_addr()?)?;
        Ok((Stream::new(client)?, listener.accept()?.0))
    }

    #[test]
    fn incomplete_packet_is_buffered() -> io::Result<()> {
        let (mut stream, mut peer) = pair()?;
        let mut scratch = vec![0; READ_BUFFER_BYTES];
        stream.keep_incomplete(b"abc");
        assert_eq!(stream.receive(&mut scratch)?, b"abc", "nothing new yet");
        stream.keep_incomplete(b"bc");
        peer.write_all(b"de")?;
        assert_eq!(stream.receive(&mut scratch)?, b"bcde");
        assert_eq!(stream.receive(&mut scratch)?, b"");
        drop(peer);
        assert!(stream.receive(&mut scratch).is_err(), "closed");
        Ok(())
    }

    #[test]
    fn oversized_packet_is_an_error() -> io::Result<()> {
        let (mut stream, _peer) = pair()?;
        let mut scratch = vec![0; 4];
        stream.keep_incomplete(b"1234");
        assert!(stream.receive(&mut scratch).is_err());
        Ok(())
    }

    #[test]
    fn unsent_bytes_keep_their_order() -> io::Result<()> {
        let (mut stream, mut peer) = pair()?;
        let mut poller = Poller::new()?;
        poller.add(&stream, 7)?;
        let sent: Vec<u8> = (0..8_000_000_u32).map(|i| (i % 251) as u8).collect();
        stream.outgoing().extend_from_slice(&sent);
        assert!(stream.mark_for_flush(), "must be flushed");
        assert!(!stream.mark_for_flush(), "only once");
        stream.flush(&poller, 7)?;
        assert!(stream.is_blocked && !stream.mark_for_flush());

        let mut received = Vec::new();
        let mut chunk = vec![0; 300_000];
        while received.len() < sent.len() {
            let count = peer.read(&mut chunk)?;
            received.extend_from_slice(&chunk[..count]);
            if poller.wait(Some(Duration::ZERO))? > 0 {
                assert!(poller.ready(0).writable && poller.ready(0).token == 7);
                stream.flush(&poller, 7)?;
            }
        }
        assert!(received == sent);
        assert!(!stream.is_blocked && stream.mark_for_flush());
        Ok(())
    }
}
