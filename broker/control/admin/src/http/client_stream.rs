//! Connection of an HTTP client, as the main thread serves it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use dunlin_net::Stream;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};

/// Stream that reports the end of its input one poll late.
///
/// A client such as `nc` closes its side right after the request. If hyper reads both at once, it drops the request without
/// starting its handler. Its option `half_close` would prevent that, but keep the event streams of lost readers open.
pub struct ClientStream {
    inner: BufReader<Stream>,
    has_ended: bool,
}

impl ClientStream {
    pub fn new(inner: BufReader<Stream>) -> Self {
        ClientStream {
            inner,
            has_ended: false,
        }
    }

    pub fn into_inner(self) -> BufReader<Stream> {
        self.inner
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        // TLS reports a close without its alert as an error. Like the end, it is reported again by the next read.
        if buffer.filled().len() == before && !self.has_ended {
            self.has_ended = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
