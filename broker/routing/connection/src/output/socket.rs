//! Socket of a client, with its traffic counters.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use dunlin_metrics::{Counter, ListenerTraffic, WorkerCounters};
use dunlin_net::{Protocol, ReadinessSource, Stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout_at};

use crate::close_reason::CloseReason;

/// Maximum time for sending the last bytes to the client and closing the socket.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Like [`CLOSE_TIMEOUT`], for QUIC. It is longer because, unlike with TCP, the kernel doesn't retransmit the last packets
/// after the connection is dropped.
const QUIC_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of received bytes that are discarded while a socket is closed.
const MAX_DISCARDED_BYTES: usize = 64 * 1024;

/// Socket of a client, with the traffic counters of its listener for this worker.
pub(crate) struct Socket {
    pub stream: Stream,
    traffic: Arc<ListenerTraffic>,
}

impl Socket {
    pub fn new(stream: Stream, traffic: Arc<ListenerTraffic>) -> Self {
        Socket { stream, traffic }
    }

    /// Reads once. Returns the number of bytes.
    pub fn read(
        &mut self,
        context: &mut Context<'_>,
        counters: &WorkerCounters,
        scratch: &mut [u8],
    ) -> Poll<Result<usize, CloseReason>> {
        Poll::Ready(
            match ready!(poll_read(&mut self.stream, context, scratch)) {
                Ok(0) => Err(CloseReason::Closed),
                Ok(count) => {
                    counters.add(Counter::BytesReceived, count as u64);
                    self.traffic.received_bytes.add(count as u64);
                    Ok(count)
                }
                Err(error) => Err(CloseReason::Io(error)),
            },
        )
    }

    /// Writes as many bytes as the socket accepts without blocking. Returns their number.
    pub fn write(
        &mut self,
        context: &mut Context<'_>,
        counters: &WorkerCounters,
        bytes: &[u8],
    ) -> Result<usize, CloseReason> {
        let written = write(&mut self.stream, context, bytes)?;
        counters.add(Counter::BytesSent, written as u64);
        self.traffic.sent_bytes.add(written as u64);
        Ok(written)
    }

    /// Like [`Socket::write`], for several parts. Returns the parts that the socket hasn't accepted.
    pub fn write_vectored<'s, 'b>(
        &mut self,
        context: &mut Context<'_>,
        counters: &WorkerCounters,
        mut slices: &'s mut [IoSlice<'b>],
    ) -> Result<&'s [IoSlice<'b>], CloseReason> {
        while !slices.is_empty() {
            match Pin::new(&mut self.stream).poll_write_vectored(context, slices) {
                Poll::Ready(Ok(0)) => return Err(CloseReason::Closed),
                Poll::Ready(Ok(count)) => {
                    counters.add(Counter::BytesSent, count as u64);
                    self.traffic.sent_bytes.add(count as u64);
                    IoSlice::advance_slices(&mut slices, count);
                }
                Poll::Ready(Err(error)) => return Err(CloseReason::Io(error)),
                Poll::Pending => break,
            }
        }
        Ok(slices)
    }

    /// Flushes the buffers of TLS and WebSocket.
    pub fn flush_tls_and_websocket_buffers(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<(), CloseReason> {
        if let Stream::Boxed(stream) = &mut self.stream
            && let Poll::Ready(Err(error)) = Pin::new(stream).poll_flush(context)
        {
            return Err(CloseReason::Io(error));
        }
        Ok(())
    }

    /// Sets whether reads and writes wait until the tokio runtime reports the socket as ready, or always try the socket,
    /// which costs a system call each time.
    pub fn set_readiness_source(&mut self, source: ReadinessSource) {
        self.stream.set_readiness_source(source);
    }
}

/// Reads from the stream once. Returns 0 at the end of the stream.
pub(crate) fn poll_read(
    stream: &mut Stream,
    context: &mut Context<'_>,
    scratch: &mut [u8],
) -> Poll<io::Result<usize>> {
    let mut buffer = ReadBuf::new(scratch);
    Pin::new(stream)
        .poll_read(context, &mut buffer)
        .map_ok(|()| buffer.filled().len())
}

/// Writes as many bytes as the stream accepts without blocking. Returns their number.
pub(crate) fn write(
    stream: &mut Stream,
    context: &mut Context<'_>,
    bytes: &[u8],
) -> Result<usize, CloseReason> {
    let mut written = 0;
    while written < bytes.len() {
        match Pin::new(&mut *stream).poll_write(context, &bytes[written..]) {
            Poll::Ready(Ok(0)) => return Err(CloseReason::Closed),
            Poll::Ready(Ok(count)) => written += count,
            Poll::Ready(Err(error)) => return Err(CloseReason::Io(error)),
            Poll::Pending => break,
        }
    }
    Ok(written)
}

/// Sends the last bytes and closes the socket. Reads remaining input for a limited time: closing a socket with unread
/// data would reset the connection, and the client might not receive the last bytes.
pub(crate) async fn close(
    mut stream: Stream,
    protocol: Protocol,
    last_bytes: impl IntoIterator<Item = &[u8]>,
) {
    let started = Instant::now();
    let send_timeout = match protocol {
        Protocol::Quic => QUIC_CLOSE_TIMEOUT,
        _ => CLOSE_TIMEOUT,
    };
    let send = async {
        for bytes in last_bytes {
            stream.write_all(bytes).await?;
        }
        stream.shutdown().await
    };
    let Ok(Ok(())) = timeout_at(started + send_timeout, send).await else {
        return;
    };
    let discard = async {
        let mut drained = 0;
        let mut sink = [0; 1024];
        while drained < MAX_DISCARDED_BYTES {
            match stream.read(&mut sink).await? {
                0 => break,
                count => drained += count,
            }
        }
        Ok::<_, io::Error>(())
    };
    // Errors and timeouts can be ignored, because the socket is dropped in any case.
    let _ = timeout_at(started + CLOSE_TIMEOUT, discard).await;
}
