//! A byte stream with buffers, for a single task that reads and writes.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// A bidirectional byte stream, such as a TCP or TLS connection to a server.
pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for T {}

/// Space reserved in the input buffer for each read.
const READ_BYTES: usize = 64 * 1024;
/// Size from which an empty input buffer is freed, so that one large packet doesn't take memory forever.
const MAX_IDLE_INPUT_BYTES: usize = 4 * READ_BYTES;
/// Number of unsent bytes at which `BufferedStream::has_room` returns `false`, so that callers add no more output.
const MAX_OUTPUT_BYTES: usize = 256 * 1024;
/// Time limit for sending the remaining output and waiting until the peer closes the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A byte stream with buffers for input that is not decoded yet, and for output that is not sent yet.
pub struct BufferedStream {
    stream: Box<dyn ReadWrite>,
    pub input: BytesMut,
    pub output: Vec<u8>,
    /// Number of bytes of `output` that were sent.
    written: usize,
    /// Whether `has_room` has returned `false`, so that `drive` must return once all output is sent.
    waits_for_space: bool,
    /// Whether data was written and the stream has to be flushed. TLS may buffer written data until then.
    needs_flush: bool,
}

impl BufferedStream {
    pub fn new(stream: Box<dyn ReadWrite>) -> Self {
        BufferedStream {
            stream,
            input: BytesMut::new(),
            output: Vec::new(),
            written: 0,
            waits_for_space: false,
            needs_flush: false,
        }
    }

    /// Whether the caller may add more data to `output`. If not, [`BufferedStream::drive`] returns once all output is
    /// sent.
    pub fn has_room(&mut self) -> bool {
        self.waits_for_space = self.output.len() - self.written >= MAX_OUTPUT_BYTES;
        !self.waits_for_space
    }

    /// Sends the output, and reads input if `read` is set. Returns after reading something, or once all output is sent
    /// if [`BufferedStream::has_room`] returned `false` before. Cancel safe.
    ///
    /// # Errors
    /// The connection was closed or has failed.
    pub async fn drive(&mut self, read: bool) -> io::Result<()> {
        poll_fn(|context| {
            if let Poll::Ready(result) = self.poll_write(context) {
                result?;
                if std::mem::take(&mut self.waits_for_space) {
                    return Poll::Ready(Ok(()));
                }
            }
            if read {
                self.poll_read(context)
            } else {
                Poll::Pending
            }
        })
        .await
    }

    /// Sends `output`. Returns `Ready` after everything was sent.
    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.output.len() {
            let rest = &self.output[self.written..];
            match Pin::new(&mut self.stream).poll_write(context, rest) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(count)) => self.written += count,
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
            self.needs_flush = true;
        }
        self.output.clear();
        self.written = 0;
        self.output.shrink_to(MAX_OUTPUT_BYTES);
        if self.needs_flush {
            std::task::ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.input.is_empty() && self.input.try_reclaim(MAX_IDLE_INPUT_BYTES) {
            self.input = BytesMut::new();
        }
        self.input.reserve(READ_BYTES);
        let read = pin!(self.stream.read_buf(&mut self.input)).poll(context);
        read.map(|count| match count? {
            0 => Err(io::Error::new(
                ErrorKind::UnexpectedEof,
                "the broker closed the connection",
            )),
            _ => Ok(()),
        })
    }

    /// Sends the remaining output and closes the connection. Reads until the peer closes it, because closing a socket
    /// with unread input would discard sent data.
    pub async fn close(mut self) {
        let closing = async {
            poll_fn(|context| self.poll_write(context)).await?;
            self.stream.shutdown().await?;
            self.discard_input().await
        };
        // Errors and a timeout are ignored, because the peer may be gone or may never close the connection.
        let _ = timeout(CLOSE_TIMEOUT, closing).await;
    }

    /// Closes the connection like [`BufferedStream::close`], but keeps sending for as long as the peer accepts data.
    ///
    /// # Errors
    /// The connection has failed, or the peer has accepted no data for `stall_timeout` (`ErrorKind::TimedOut`).
    pub async fn finish(mut self, stall_timeout: Duration) -> io::Result<()> {
        while self.written < self.output.len() {
            let write = self.stream.write(&self.output[self.written..]);
            match timeout(stall_timeout, write).await?? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => self.written += count,
            }
        }
        timeout(stall_timeout, self.stream.shutdown()).await??;
        // Errors and a timeout are ignored, because all data was sent.
        let _ = timeout(CLOSE_TIMEOUT, self.discard_input()).await;
        Ok(())
    }

    /// Reads until the peer closes the connection.
    async fn discard_input(&mut self) -> io::Result<()> {
        loop {
            self.input.clear();
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Ok(());
            }
        }
    }
}
