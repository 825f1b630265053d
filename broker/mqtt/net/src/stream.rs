//! A single type for the byte streams of all connections: plain sockets, TLS, QUIC and WebSocket.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use dunlin_os::socket::AsyncLocalStream;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, Join, ReadBuf};
use tokio::net::TcpStream;

use crate::readiness::ReadinessSource;
use crate::tls::TlsStream;
use crate::websocket::WebSocket;

/// A bidirectional byte stream, such as a TLS connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Returns the stream below a protocol layer, such as the TCP connection below TLS. `None` for streams that are not
    /// based on another one.
    fn inner_mut(&mut self) -> Option<&mut Stream> {
        None
    }

    /// Returns the client's address if it has changed, which only happens with QUIC. Implements
    /// [`Stream::poll_address_change`] for boxed streams.
    fn poll_address_change(&mut self, _context: &mut Context<'_>) -> Poll<SocketAddr> {
        Poll::Pending
    }
}

impl ByteStream for DuplexStream {}

impl ByteStream for Box<dyn ByteStream> {
    fn inner_mut(&mut self) -> Option<&mut Stream> {
        (**self).inner_mut()
    }

    fn poll_address_change(&mut self, context: &mut Context<'_>) -> Poll<SocketAddr> {
        (**self).poll_address_change(context)
    }
}

impl<R, W> ByteStream for Join<R, W>
where
    R: AsyncRead + Send + Unpin,
    W: AsyncWrite + Send + Unpin,
{
}

impl ByteStream for TlsStream<Stream> {
    fn inner_mut(&mut self) -> Option<&mut Stream> {
        Some(&mut self.stream)
    }
}

impl ByteStream for WebSocket<Stream> {
    fn inner_mut(&mut self) -> Option<&mut Stream> {
        Some(&mut self.stream)
    }
}

/// Byte stream of a connection.
///
/// Most connections use plain sockets. These are not boxed, so that an idle connection needs hardly more memory than
/// its socket.
pub enum Stream {
    /// Plain TCP connection.
    Tcp(TcpStream, ReadinessSource),
    /// Plain unix socket connection, or one within the process.
    Unix(AsyncLocalStream, ReadinessSource),
    /// TLS, QUIC or WebSocket connection, or a stream that is not a socket.
    Boxed(Box<dyn ByteStream>),
}

impl Stream {
    /// Makes the kernel acknowledge received data immediately (TCP_QUICKACK). Otherwise it may wait up to 40 ms for
    /// data to send with the acknowledgement, which delays clients that use Nagle's algorithm (RFC 896). Only affects
    /// TCP connections, including those below TLS and WebSocket.
    pub fn acknowledge_now(&mut self) {
        match self {
            #[cfg(any(target_os = "linux", target_os = "android"))]
            Self::Tcp(stream, _) => {
                // An error is harmless: the kernel then acknowledges the data later.
                let _ = SockRef::from(&*stream).set_tcp_quickack(true);
            }
            Self::Boxed(stream) => {
                if let Some(below) = stream.inner_mut() {
                    below.acknowledge_now();
                }
            }
            _ => {}
        }
    }

    /// Returns whether each write is a system call: the stream is a TCP or unix socket, or a layer on top of one.
    pub fn is_socket(&mut self) -> bool {
        match self {
            Self::Tcp(..) | Self::Unix(..) => true,
            Self::Boxed(stream) => stream.inner_mut().is_some_and(Stream::is_socket),
        }
    }

    /// Returns the client's address if it has changed since the handshake or the last result. Only the address of a
    /// QUIC client can change. The task is woken at the next change, even if this call returns `Ready`.
    pub fn poll_address_change(&mut self, context: &mut Context<'_>) -> Poll<SocketAddr> {
        match self {
            Self::Boxed(stream) => stream.poll_address_change(context),
            _ => Poll::Pending,
        }
    }

    /// Registers the TCP socket with this thread's runtime, so that it no longer depends on the thread that accepted it.
    pub(crate) fn move_to_current_runtime(&mut self) -> io::Result<()> {
        match self {
            Self::Tcp(socket, _) => {
                // The socket can't be taken out of the layers above it, so a duplicate replaces it.
                *socket = TcpStream::from_std(SockRef::from(&*socket).try_clone()?.into())?;
                Ok(())
            }
            Self::Boxed(stream) => stream
                .inner_mut()
                .map_or(Ok(()), Self::move_to_current_runtime),
            Self::Unix(..) => Ok(()),
        }
    }

    /// Waits for received bytes and returns them without consuming them. Returns `None` unless this is a plain TCP
    /// connection.
    pub(crate) async fn peek<'b>(&self, buffer: &'b mut [u8]) -> io::Result<Option<&'b [u8]>> {
        let Self::Tcp(stream, _) = self else {
            return Ok(None);
        };
        let count = stream.peek(buffer).await?;
        Ok(Some(&buffer[..count]))
    }

    /// Sets whether reads and writes rely on the tokio runtime to know if the socket is ready, or try the socket
    /// itself. Use [`ReadinessSource::Socket`] for a last read before an irreversible step, such as disconnecting an
    /// inactive client. Has no effect on streams without a socket.
    pub fn set_readiness_source(&mut self, source: ReadinessSource) {
        match self {
            Self::Tcp(_, readiness) | Self::Unix(_, readiness) => *readiness = source,
            Self::Boxed(stream) => {
                if let Some(below) = stream.inner_mut() {
                    below.set_readiness_source(source);
                }
            }
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream, readiness) => readiness.poll_read(stream, cx, buf),
            Self::Unix(stream, readiness) => readiness.poll_read(stream, cx, buf),
            Self::Boxed(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream, readiness) => readiness.poll_write(stream, cx, bytes),
            Self::Unix(stream, readiness) => readiness.poll_write(stream, cx, bytes),
            Self::Boxed(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream, readiness) => readiness.poll_write_vectored(stream, cx, slices),
            Self::Unix(stream, readiness) => readiness.poll_write_vectored(stream, cx, slices),
            Self::Boxed(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Tcp(stream, _) => stream.is_write_vectored(),
            Self::Unix(stream, _) => stream.is_write_vectored(),
            Self::Boxed(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream, _) => Pin::new(stream).poll_flush(cx),
            Self::Unix(stream, _) => Pin::new(stream).poll_flush(cx),
            Self::Boxed(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream, _) => Pin::new(stream).poll_shutdown(cx),
            Self::Unix(stream, _) => Pin::new(stream).poll_shutdown(cx),
            Self::Boxed(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_connections_need_little_memory() {
        assert!(size_of::<Stream>() <= size_of::<TcpStream>() + size_of::<usize>());
    }
}
