//! The bidirectional stream of an outgoing QUIC connection as a byte stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quinn::{ConnectionError, ReadError, RecvStream, SendStream, StoppedError, VarInt, WriteError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::failure::io_error;

/// Future that completes when the server has acknowledged all data, or has stopped reading.
type Acknowledged = Pin<Box<dyn Future<Output = Result<Option<VarInt>, StoppedError>> + Send>>;

/// Both directions of a QUIC stream. Dropping the stream closes the connection and discards unsent data.
pub(super) struct QuicStream {
    send: SendStream,
    receive: RecvStream,
    /// Future that waits until the server has acknowledged all sent data. `Some` while a shutdown is in progress.
    acknowledged: Option<Acknowledged>,
}

impl QuicStream {
    pub(super) fn new(send: SendStream, receive: RecvStream) -> QuicStream {
        QuicStream {
            send,
            receive,
            acknowledged: None,
        }
    }
}

impl AsyncRead for QuicStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(self.receive.poll_read_buf(context, buffer)) {
            Ok(()) => Ok(()),
            Err(ReadError::ConnectionLost(error)) if is_normal_close(&error) => Ok(()),
            Err(ReadError::ConnectionLost(error)) => Err(io_error(&error)),
            Err(error) => Err(error.into()),
        })
    }
}

impl AsyncWrite for QuicStream {
    /// Discards the bytes if the server has stopped reading or has closed the connection. The caller then still reads
    /// the server's last packets, such as a DISCONNECT with the reason, followed by the end of the stream.
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(SendStream::poll_write(
            Pin::new(&mut self.send),
            context,
            bytes
        ));
        Poll::Ready(match written {
            Ok(count) => Ok(count),
            Err(
                WriteError::Stopped(_)
                | WriteError::ConnectionLost(ConnectionError::ApplicationClosed(_)),
            ) => Ok(bytes.len()),
            Err(WriteError::ConnectionLost(error)) => Err(io_error(&error)),
            Err(error) => Err(error.into()),
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Ends the stream, and waits until the server has acknowledged all data. Unlike with TCP, the kernel doesn't send
    /// the remaining data after the process has exited.
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let acknowledged = this.acknowledged.get_or_insert_with(|| {
            // Fails only if an earlier shutdown has ended the stream.
            let _ = this.send.finish();
            Box::pin(this.send.stopped())
        });
        let result = ready!(acknowledged.as_mut().poll(context));
        this.acknowledged = None;
        Poll::Ready(match result {
            Ok(_) => Ok(()),
            Err(StoppedError::ConnectionLost(error)) if is_normal_close(&error) => Ok(()),
            Err(StoppedError::ConnectionLost(error)) => Err(io_error(&error)),
            Err(error) => Err(error.into()),
        })
    }
}

/// Returns whether the server has closed the connection without an error code or a reason.
fn is_normal_close(error: &ConnectionError) -> bool {
    matches!(error, ConnectionError::ApplicationClosed(close)
        if close.error_code.into_inner() == 0 && close.reason.is_empty())
}
