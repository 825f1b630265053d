//! Reads and writes sockets before the tokio runtime has reported that they are ready.

use std::io::{self, IoSlice, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use dunlin_os::socket::AsSocket;
use socket2::{SockRef, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Source of information about whether a socket is readable or writable.
///
/// The tokio runtime polls for readiness events periodically. It doesn't know yet about data that arrived since the
/// last poll, or while the process was stopped. The kernel also reports a socket as writable only when it has plenty of
/// space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadinessSource {
    /// The readiness events of the tokio runtime, as usual.
    #[default]
    Runtime,
    /// The socket itself: reads and writes try it even if the runtime reports that it is not ready. This costs a system
    /// call each time.
    Socket,
}

impl ReadinessSource {
    fn poll_socket<S: AsSocket, T>(
        self,
        socket: &S,
        runtime_result: Poll<io::Result<T>>,
        attempt: impl FnOnce(&Socket) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        if runtime_result.is_ready() || self == ReadinessSource::Runtime {
            return runtime_result;
        }
        match attempt(&SockRef::from(socket)) {
            // The socket really isn't ready. The runtime has already registered the waker and will wake the task.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
            outcome => Poll::Ready(outcome),
        }
    }

    pub(crate) fn poll_read<S: AsyncRead + AsSocket + Unpin>(
        self,
        socket: &mut S,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let runtime_result = Pin::new(&mut *socket).poll_read(cx, buf);
        self.poll_socket(socket, runtime_result, |mut socket| {
            let count = socket.read(buf.initialize_unfilled())?;
            buf.advance(count);
            Ok(())
        })
    }

    pub(crate) fn poll_write<S: AsyncWrite + AsSocket + Unpin>(
        self,
        socket: &mut S,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let runtime_result = Pin::new(&mut *socket).poll_write(cx, bytes);
        self.poll_socket(socket, runtime_result, |mut socket| socket.write(bytes))
    }

    pub(crate) fn poll_write_vectored<S: AsyncWrite + AsSocket + Unpin>(
        self,
        socket: &mut S,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let runtime_result = Pin::new(&mut *socket).poll_write_vectored(cx, slices);
        self.poll_socket(socket, runtime_result, |mut socket| {
            socket.write_vectored(slices)
        })
    }
}
