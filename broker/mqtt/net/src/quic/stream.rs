//! The stream of a QUIC connection as a [`ByteStream`].

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use quinn::{ConnectionError, ReadError, RecvStream, SendStream, WriteError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::address_watch::AddressWatch;
use super::error::QuicError;
use super::keep_alive::KeepAlive;
use crate::stream::ByteStream;

/// Future that waits until the client has acknowledged the end of the stream.
type Acknowledgement = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

/// The only stream of a QUIC connection. Dropping it closes the connection and discards unacknowledged bytes, so shut
/// it down first.
pub(crate) struct QuicStream {
    send: SendStream,
    receive: RecvStream,
    watch: Arc<AddressWatch>,
    _keep_alive: Option<KeepAlive>,
    /// Set while a shutdown is in progress.
    shutdown: Option<Acknowledgement>,
}

impl QuicStream {
    pub(super) fn new(
        send: SendStream,
        receive: RecvStream,
        watch: Arc<AddressWatch>,
        keep_alive: Option<KeepAlive>,
    ) -> Self {
        Self {
            send,
            receive,
            watch,
            _keep_alive: keep_alive,
            shutdown: None,
        }
    }
}

impl ByteStream for QuicStream {
    fn poll_address_change(&mut self, context: &mut Context<'_>) -> Poll<SocketAddr> {
        self.watch.poll_change(context)
    }
}

impl AsyncRead for QuicStream {
    /// Returns all bytes that have arrived, even if the client has closed the connection since.
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(self.receive.poll_read_buf(context, buffer)) {
            // Many clients close the connection without finishing the stream, so treat a close as the normal end of the
            // stream.
            Ok(()) | Err(ReadError::ConnectionLost(ConnectionError::ApplicationClosed(_))) => {
                Ok(())
            }
            Err(ReadError::ConnectionLost(error)) => Err(QuicError::from(error).into()),
            Err(error) => Err(error.into()),
        })
    }
}

impl AsyncWrite for QuicStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = SendStream::poll_write(Pin::new(&mut self.send), context, bytes);
        written.map_err(|error| match error {
            WriteError::ConnectionLost(error) => QuicError::from(error).into(),
            error => error.into(),
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Ends the stream, and waits until the client has acknowledged all bytes. Unlike with TCP, no kernel retransmits
    /// them after the connection is dropped.
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { send, shutdown, .. } = self.get_mut();
        let acknowledgement = shutdown.get_or_insert_with(|| {
            // This fails only if an earlier shutdown has finished the stream.
            let _ = send.finish();
            let stopped = send.stopped();
            Box::pin(async { stopped.await.map(drop).map_err(io::Error::from) })
        });
        let outcome = ready!(acknowledgement.as_mut().poll(context));
        *shutdown = None;
        Poll::Ready(outcome)
    }
}

impl Drop for QuicStream {
    fn drop(&mut self) {
        self.watch.stop();
    }
}
