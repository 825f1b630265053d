//! Byte streams of a link: opens them with a deadline, and accepts those of the peer.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::{Connection, RecvStream, SendStream, VarInt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use crate::endpoints::close_reason::explain_connection_error;
use crate::endpoints::connection::{BULK_CONNECTION, INITIAL_MAX_STREAMS};
use crate::endpoints::quic_runtime::write_and_transmit;
use crate::transport::LinkStream;

/// Maximum number of byte streams that a peer may have open to this node.
const MAX_STREAMS: u32 = 1 << 22;

/// How long to wait until the peer allows another stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Size of the largest write whose packets the writer sends itself. For a larger one, the endpoint's thread encrypts and
/// sends while the writer prepares the next.
const MAX_DIRECT_WRITE_BYTES: usize = 8 << 10;

/// Opens a byte stream on the connection with this number. Fails if the peer's limit for open streams is reached.
pub(crate) async fn open(connection: &Connection, number: u8) -> io::Result<LinkStream> {
    let Ok(opened) = timeout(OPEN_TIMEOUT, connection.open_bi()).await else {
        return Err(io::Error::new(
            io::ErrorKind::QuotaExceeded,
            "the link to the node has reached its limit of open streams (one per relayed client)",
        ));
    };
    let (send, receive) = opened?;
    Ok(join(number, receive, send))
}

/// Passes streams opened by the peer to `opened`. Returns why the connection ended.
///
/// quinn allocates memory for every stream that the peer may open, so the limit on open streams starts at
/// [`INITIAL_MAX_STREAMS`] and doubles when half of it is used. The connection for bulk data is configured with a far
/// lower limit, so it never gets to half of `INITIAL_MAX_STREAMS`, and its limit is never raised.
pub(crate) async fn accept(
    connection: Connection,
    number: u8,
    opened: impl Fn(LinkStream),
) -> String {
    let open_streams = Arc::new(());
    let mut limit = INITIAL_MAX_STREAMS;
    loop {
        let (send, stream) = match connection.accept_bi().await {
            Ok(halves) => halves,
            Err(error) => return explain_connection_error(&error),
        };
        if limit < MAX_STREAMS && Arc::strong_count(&open_streams) > limit as usize / 2 {
            limit *= 2;
            connection.set_max_concurrent_bi_streams(VarInt::from_u32(limit));
        }
        let _count = open_streams.clone();
        let receive = CountedStream { stream, _count };
        opened(join(number, receive, send));
    }
}

/// Combines the halves of a stream of the connection with this number.
fn join(
    number: u8,
    receive: impl AsyncRead + Send + Unpin + 'static,
    send: SendStream,
) -> LinkStream {
    if number == BULK_CONNECTION {
        Box::new(tokio::io::join(receive, DirectSendStream(send)))
    } else {
        // The writes of many relayed clients share packets if the endpoint's thread sends them.
        Box::new(tokio::io::join(receive, send))
    }
}

/// Stream that sends small writes from the writer's thread. Each commit of a replicated log has one in each direction.
struct DirectSendStream(SendStream);

impl AsyncWrite for DirectSendStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let stream = Pin::new(&mut self.0);
        if bytes.len() <= MAX_DIRECT_WRITE_BYTES {
            write_and_transmit(|| AsyncWrite::poll_write(stream, context, bytes))
        } else {
            AsyncWrite::poll_write(stream, context, bytes)
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.0), context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_shutdown(Pin::new(&mut self.0), context)
    }
}

/// Stream that counts as open until it is dropped.
struct CountedStream {
    stream: RecvStream,
    _count: Arc<()>,
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.stream), context, buffer)
    }
}
